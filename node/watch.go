package node

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/internal/apierr"
)

// Event is a change of what a node knows of its members; see the constants of control
// for the kinds.
type Event = control.Event

// watchHeartbeatInterval is how often a watcher gets an event although nothing has happened, so that
// both sides notice a dead connection.
const watchHeartbeatInterval = 15 * time.Second

// Watch yields an event for each member there is, then "synced", then what changes, until
// ctx is done or the node ends; the last event says why it is the last. A consumer that
// is slow misses steps of a member, never its newest state.
func (n *Node) Watch(ctx context.Context) iter.Seq[Event] {
	return func(yield func(Event) bool) {
		if !n.isReady() {
			yield(Event{Kind: control.EventLost, Time: time.Now(), Reason: "the node is not ready yet"})
			return
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		changes := n.changes(ctx) // before the members are listed, so that nothing falls between
		for _, m := range n.Members() {
			if !yield(Event{Kind: control.EventPresent, Time: time.Now(), Node: &m}) {
				return
			}
		}
		if !yield(Event{Kind: control.EventSynced, Time: time.Now()}) {
			return
		}
		n.yieldChanges(ctx, changes, yield)
	}
}

// WaitMembers returns when the node knows count members that are alive and have said what they have, itself among them. If ctx is done before, the error
// says how many there are; it wraps the cause of ctx. A node that ends before returns ErrEnded, and one without a network fails at once for a count above 1.
func (n *Node) WaitMembers(ctx context.Context, count int) error {
	there := 0
	enough := func() bool {
		there = 0
		for _, m := range n.Members() {
			if m.State == control.StateAlive && m.Cores > 0 {
				there++
			}
		}
		return there >= count
	}
	switch {
	case !n.isReady():
		return errNotReady
	case n.hasEnded():
		return ErrEnded
	case n.network == nil && count > 1:
		return fmt.Errorf("cannot wait for %d nodes: %w: set Config.Listen or Config.Join", count, apierr.ErrStandalone)
	}
	for e := range n.Watch(ctx) {
		if e.Kind != control.EventPresent && e.Kind != control.EventLost && enough() {
			return nil
		}
	}
	if err := context.Cause(ctx); err != nil {
		return fmt.Errorf("only %d of %d nodes have joined: %w", there, count, err)
	}
	return ErrEnded
}

// yieldChanges yields changes until there can be no more.
func (n *Node) yieldChanges(ctx context.Context, changes <-chan Event, yield func(Event) bool) {
	beat := time.NewTicker(watchHeartbeatInterval)
	defer beat.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.ended:
			yield(Event{Kind: control.EventLost, Time: time.Now(), Reason: "the node is shutting down"})
			return
		case e, more := <-changes:
			if !more {
				yield(Event{Kind: control.EventLost, Time: time.Now(), Reason: "the node is shutting down"})
				return
			}
			if !yield(e) {
				return
			}
		case <-beat.C:
			if !yield(Event{Kind: control.EventBeat, Time: time.Now()}) {
				return
			}
		}
	}
}

// changes returns the members that change, as they are when they are taken. A node on its
// own has none.
func (n *Node) changes(ctx context.Context) <-chan Event {
	if n.network == nil {
		return make(chan Event)
	}
	out := make(chan Event)
	in := n.network.cluster.Watch(ctx)
	go func() {
		defer close(out)
		for c := range in {
			e := Event{Kind: control.EventGone, Time: time.Now(), Node: forgottenMember(c.ID)}
			if m, ok := n.network.cluster.Member(c.ID); ok {
				v := n.viewMember(m)
				e.Kind, e.Node = control.EventChanged, &v
			}
			select {
			case out <- e:
			case <-ctx.Done():
				return
			}
		}
	}()
	return out
}

// Watch implements control.Backend.
func (a api) Watch(ctx context.Context) iter.Seq[control.Event] { return a.node.Watch(ctx) }
