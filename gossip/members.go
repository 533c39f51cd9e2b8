package gossip

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/transport"
)

// Member is a snapshot of a member as this node sees it.
type Member struct {
	ID     peer.ID
	Name   string     // from its record; empty until that has been fetched
	State  core.State // alive, suspect, left, failed
	Self   bool       // this node
	Addrs  []string   // multiaddrs under which it can be dialled
	Labels map[string]string
	Level  core.Level       // how far away it is
	Reason core.LevelReason // source of Level
	RTT    time.Duration    // 0 for not measured
	Since  time.Duration    // how long it has been in State
	Record *core.Record     // nil until fetched; shared, not to be changed
	News   core.News        // its load, if Heard
	Heard  bool             // whether there is recent news of it
	Marks  core.Standing    // whether it is cordoned, and has jobs

	Gauge    []byte // what it passed to SetGauge last; nil: none has arrived. Shared, not to be changed
	GaugeAge time.Duration
}

// Members returns every member, this node included, nearest level first.
// Failed members are in it for ReconnectTimeout, left ones for TombstoneTimeout, and expelled ones not at all. It may be
// called concurrently.
func (c *Cluster) Members() []Member {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	known := c.machine.Members()
	all := make([]Member, 0, len(known))
	ring := c.keys.Load().Ring
	for _, m := range known {
		if !ring.Expelled(peer.ID(m.ID)) {
			all = append(all, c.exportMember(now, m))
		}
	}
	slices.SortFunc(all, func(a, b Member) int {
		return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	return all
}

// Uses returns what other members use of amounts that all share, as far as their news say. It may be called concurrently.
func (c *Cluster) Uses() []core.MemberUse {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.machine.Uses(c.now())
}

// Member returns one member. ok is false for an unknown or expelled ID. It may be called concurrently.
func (c *Cluster) Member(id peer.ID) (Member, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	m, ok := c.machine.Member(core.ID(id))
	if !ok || c.keys.Load().Ring.Expelled(id) {
		return Member{}, false
	}
	return c.exportMember(now, m), true
}

// exportMember converts m for callers of this package. c.mu is held.
func (c *Cluster) exportMember(now time.Duration, m core.Member) Member {
	out := Member{
		ID: peer.ID(m.ID), State: m.State, Self: peer.ID(m.ID) == c.id,
		Level: m.Level, Reason: m.Reason, RTT: m.RTT, Since: now - m.Since,
		Record: m.Record, News: m.News, Heard: m.Heard, Marks: m.Marks, Gauge: m.Gauge.Data, GaugeAge: now - m.Gauge.At,
	}
	if m.Record != nil {
		out.Name, out.Addrs, out.Labels = m.Record.Name, m.Record.Addrs, m.Record.Labels
	}
	return out
}

// Change lists the changed parts of a member.
type Change struct {
	ID   peer.ID
	What core.Change
}

// Watch returns a channel of changes from now on. Changes of one member that the receiver
// has not yet received are merged, so a slow receiver misses steps, never the last one. The
// channel is closed when ctx is done or the cluster has stopped. It may be called
// concurrently.
func (c *Cluster) Watch(ctx context.Context) <-chan Change {
	w := &watcher{pending: make(map[core.ID]core.Change), wake: make(chan struct{}, 1)}
	out := make(chan Change)
	c.mu.Lock()
	c.watchers[w] = true
	c.mu.Unlock()
	go func() {
		defer close(out)
		defer c.unwatch(w)
		for {
			select {
			case <-w.wake:
			case <-ctx.Done():
				return
			case <-c.stopped:
				return
			}
			for _, change := range c.takeChanges(w) {
				select {
				case out <- change:
				case <-ctx.Done():
					return
				case <-c.stopped:
					return
				}
			}
		}
	}()
	return out
}

// A watcher is a receiver of changes. Its fields are under Cluster.mu.
type watcher struct {
	pending map[core.ID]core.Change // at most one per member
	order   []core.ID               // of pending
	wake    chan struct{}
}

// notifyWatchers queues a change for every watcher. c.mu is held.
func (c *Cluster) notifyWatchers(e core.Changed) {
	for w := range c.watchers {
		was, ok := w.pending[e.ID]
		if !ok {
			w.order = append(w.order, e.ID)
		}
		w.pending[e.ID] = was | e.What
		select {
		case w.wake <- struct{}{}:
		default:
		}
	}
}

func (c *Cluster) takeChanges(w *watcher) []Change {
	c.mu.Lock()
	defer c.mu.Unlock()
	changes := make([]Change, len(w.order))
	for i, id := range w.order {
		changes[i] = Change{peer.ID(id), w.pending[id]}
	}
	clear(w.pending)
	w.order = w.order[:0]
	return changes
}

func (c *Cluster) unwatch(w *watcher) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.watchers, w)
}

// Stats counts what a Cluster did and refused since it was made.
type Stats struct {
	Core      core.Stats
	Transport transport.Stats

	TagsRefused    uint64 // refused announcements of members
	TagsVerified   uint64 // verified signatures of tags
	NewsUnsent     uint64 // datagrams that the network did not accept
	NewsRefused    uint64 // datagrams that were not sealed with the cluster's key for this node
	RecordsRefused uint64 // records without a certificate of this cluster for their owner

	Suspicions uint64 // members that became suspect, as seen from here
	Failures   uint64 // members that were declared failed
	Rounds     uint64 // how often this node woke up to pass messages about members on

	Present int    // members that are alive or suspect, this node included
	Digest  uint64 // of the membership: equal views have equal digests

	Redials error // why peers that the node remembers could not be joined through, when they were dialled last
}

// counts are the part of Stats that the driver counts, under Cluster.mu.
type counts struct {
	newsUnsent, newsRefused, recordsRefused uint64
	suspicions, failures, rounds            uint64
	redialErr                               error
}

// Stats may be called concurrently.
func (c *Cluster) Stats() Stats {
	var s Stats
	if c.isRunning() {
		s.Transport = c.transport.Stats()
	}
	s.TagsRefused, s.TagsVerified = c.tagVerifier.counts()
	c.mu.Lock()
	defer c.mu.Unlock()
	s.Core = c.machine.Stats()
	s.NewsUnsent, s.NewsRefused, s.RecordsRefused = c.counts.newsUnsent, c.counts.newsRefused, c.counts.recordsRefused
	s.Suspicions, s.Failures, s.Rounds = c.counts.suspicions, c.counts.failures, c.counts.rounds
	s.Redials = c.counts.redialErr
	s.Present, s.Digest = c.machine.Present(), c.machine.Digest()
	return s
}
