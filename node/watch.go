package node

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/internal/apierr"
)

// An Event reports a change in a node's view of the members. The Event constants in package control list the kinds.
type Event = control.Event

// watchHeartbeatInterval is how often a watcher gets an event even if nothing has changed, so that both sides can
// detect a dead connection.
const watchHeartbeatInterval = 15 * time.Second

// Watch yields an event for each current member, then a "synced" event, and then an event for each change. It stops
// when ctx is done or the node stops; in the second case, a final event gives the reason. A slow consumer may miss
// intermediate states of a member, but never its latest state.
func (n *Node) Watch(ctx context.Context) iter.Seq[Event] {
	return func(yield func(Event) bool) {
		if !n.isReady() {
			yield(Event{Kind: control.EventLost, Time: time.Now(), Reason: "the node is not ready yet"})
			return
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		changes := n.changes(ctx) // subscribe before listing the members, so that no change is missed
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

// WaitMembers waits until the node knows at least count members, including itself, that are alive and have announced
// their resources. If ctx is done first, the error wraps its cause and says how many members there are. If the node
// stops first, the error is [ErrEnded]. On a standalone node, a count above 1 fails immediately.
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

// yieldChanges yields changes and heartbeats until ctx is done, the node stops or yield returns false.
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

// changes returns a channel of events for members that change. Each event has the member's state at the time when the
// event is prepared. On a standalone node, the channel never delivers anything.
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
