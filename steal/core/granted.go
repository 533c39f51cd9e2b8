package core

import (
	"slices"
	"time"
)

// This file journals the grants of durable jobs. After a restart of the home node, peers may still hold tasks from the
// previous process, and these must not be granted again until their state is known. A task that was never granted is
// safe at once. All other tasks are safe as soon as every peer that was granted tasks has reported its set.
//
// The journal therefore records a high-water mark of granted indices and the list of holders, before a peer gets a
// task. Each update costs a write, so the mark runs ahead of the grants.

// Granted is an upper bound on the grants of a durable job: which tasks may have been granted, and to which peers.
type Granted struct {
	Below uint64 // no task from this index on was granted
	Peers []Holder
}

// A Holder identifies one session of a peer: one process, until it gives up on its grantor.
type Holder struct {
	Peer        PeerID
	Incarnation uint64
	Session     uint32
}

const (
	// markAhead makes a new mark lie 1/markAhead beyond the requested index, so that a million tasks need about sixty
	// writes.
	markAhead = 4
	// markPatience is how long an offer waits for a journal write before it is refused.
	markPatience = 2 * time.Second
)

const reasonJournal = "the home node cannot write its journal"

func (d *downlink) holder() Holder { return Holder{d.peer, d.at.inc, d.at.session} }

// grantable returns the prefix of s that the journal already allows to be granted to a peer. It starts a journal write
// for the remainder.
func (c *Core) grantable(j *job, d *downlink, s Span) Span {
	if !j.terms.Durable {
		return s
	}
	known := slices.Contains(j.granted.Peers, d.holder()) && !c.namesLost(j)
	if !known || s.Hi > j.granted.Below {
		c.mark(j, d.holder(), s.Hi)
	}
	if !known {
		return Span{s.Lo, s.Lo}
	}
	return Span{s.Lo, max(s.Lo, min(s.Hi, j.granted.Below))}
}

// namesLost reports whether the journal still lists a holder that this home node has given up on, but that may come
// back with suspended commands. Once their tasks have gone to other peers, these commands must not be mistaken for the
// current attempts after a restart.
func (c *Core) namesLost(j *job) bool {
	return j.terms.Sleep && slices.ContainsFunc(j.granted.Peers, func(h Holder) bool { return !c.mayHold(h) })
}

// outdated reports whether a peer returns with commands that the previous incarnation of this home node had given up
// on. The current attempts at these tasks may be on other nodes.
func (j *job) outdated(d *downlink) bool {
	return j.terms.Sleep && j.grace && !slices.ContainsFunc(j.granted.Peers, d.was)
}

// was reports whether the peer is the same process as h, regardless of its session.
func (d *downlink) was(h Holder) bool { return h.Peer == d.peer && h.Incarnation == d.at.inc }

// mark starts a journal write that allows the holder to be granted tasks with an index less than below. Only one write
// is in progress at a time; a grant that needs another write asks again afterwards.
func (c *Core) mark(j *job, to Holder, below uint64) {
	if j.marking != nil {
		return
	}
	next := &Granted{Below: max(j.granted.Below, min(j.n, below+below/markAhead))}
	for _, h := range j.granted.Peers {
		if h != to && c.mayHold(h) {
			next.Peers = append(next.Peers, h)
		}
	}
	next.Peers = append(next.Peers, to)
	j.marking, j.markedAt = next, c.now
	c.emit(Mark{Job: j.id, Granted: *next})
}

// marked completes a journal write and resumes the grants that were waiting for it.
func (c *Core) marked(id JobID) {
	if j := c.jobs[id]; j != nil && j.marking != nil {
		j.granted, j.marking = *j.marking, nil
		c.serveSoon()
	}
}

// unmarked returns the reason for denying a peer tasks while a journal write is pending.
func (j *job) unmarked() string {
	if end := j.markedAt + markPatience; j.now < end {
		j.serveAgain(end)
		return reasonProving
	}
	return reasonJournal
}

// mayHold reports whether h may still hold tasks that this home node granted.
func (c *Core) mayHold(h Holder) bool {
	d := c.downs[h.Peer]
	switch {
	case d == nil || !d.known: // it was a holder of the previous incarnation
		return c.now < c.began+LeaseTTL
	case d.was(h): // in any session, because a holder that gives up keeps its started tasks
		return d.open || !d.empty()
	}
	return c.now < d.oldExpires
}

// greeted records that a peer has reported its full set during the grace period. When no awaited peer is left, the
// grace period ends and unclaimed tasks are requeued. A peer that had given up on this home node is still awaited,
// because tasks that it sub-granted may yet finish elsewhere.
func (c *Core) greeted(d *downlink) {
	for _, j := range c.jobOrder {
		if !j.grace || j.past || !slices.Contains(j.awaited, d.holder()) {
			continue
		}
		j.awaited = slices.DeleteFunc(j.awaited, func(h Holder) bool { return h == d.holder() })
		if len(j.awaited) == 0 {
			c.endGraceOf(j)
			c.settle(j, Span{0, j.n})
			c.stoppedDue(j)
		}
	}
}
