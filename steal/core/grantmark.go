package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/internal/cause"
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

// A Holder identifies a peer that may hold tasks: one of its processes (Incarnation), until that process gives up on
// its grantor and begins a new Session.
type Holder struct {
	Peer        PeerID
	Incarnation uint64
	Session     uint32
}

const (
	// grantMarkHeadroom sets how far the journaled bound on granted task indices runs ahead: it lies
	// 1/grantMarkHeadroom beyond the requested index, so that a million tasks need about sixty writes.
	grantMarkHeadroom = 4
	// journalWriteTimeout is how long an offer waits for a journal write before it is refused.
	journalWriteTimeout = 2 * time.Second
)

func (d *downlink) holder() Holder {
	return Holder{d.peer, d.helloStamp.incarnation, d.helloStamp.session}
}

// journaledPrefix returns the prefix of s that the journal already allows to be granted to a peer. It starts a journal
// write for the remainder.
func (c *Core) journaledPrefix(j *job, d *downlink, s Span) Span {
	if !j.terms.Durable {
		return s
	}
	known := slices.Contains(j.grantMark.Peers, d.holder()) && !c.journalListsLostHolder(j)
	if !known || s.Hi > j.grantMark.Below {
		c.writeGrantMark(j, d.holder(), s.Hi)
	}
	if !known {
		return Span{s.Lo, s.Lo}
	}
	return Span{s.Lo, max(s.Lo, min(s.Hi, j.grantMark.Below))}
}

// journalListsLostHolder reports whether the journal still lists a holder that this home node has given up on, but that
// may come back with suspended commands. Once their tasks have gone to other peers, these commands must not be mistaken
// for the current attempts after a restart.
func (c *Core) journalListsLostHolder(j *job) bool {
	return j.terms.Sleep && slices.ContainsFunc(j.grantMark.Peers, func(h Holder) bool { return !c.mayStillHold(h) })
}

// isOutdatedHolder reports whether a peer returns with commands that this home node had given up on before it
// restarted. The current attempts at these tasks may be on other nodes.
func (j *job) isOutdatedHolder(d *downlink) bool {
	return j.terms.Sleep && j.inGrace && !slices.ContainsFunc(j.grantMark.Peers, d.isSameProcess)
}

// isSameProcess reports whether the peer is the same process as h, even if it has given up on this grantor and
// reconnected since.
func (d *downlink) isSameProcess(h Holder) bool {
	return h.Peer == d.peer && h.Incarnation == d.helloStamp.incarnation
}

// writeGrantMark starts a journal write that allows the holder to be granted tasks with an index less than below. Only
// one write is in progress at a time; a grant that needs another write asks again afterwards.
func (c *Core) writeGrantMark(j *job, to Holder, below uint64) {
	if j.pendingGrantMark != nil {
		return
	}
	next := &Granted{Below: max(j.grantMark.Below, min(j.taskCount, below+below/grantMarkHeadroom))}
	for _, h := range j.grantMark.Peers {
		if h != to && c.mayStillHold(h) {
			next.Peers = append(next.Peers, h)
		}
	}
	next.Peers = append(next.Peers, to)
	j.pendingGrantMark, j.markWriteAt = next, c.now
	c.emit(Mark{Job: j.id, Granted: *next})
}

// handleGrantMarkWritten completes a journal write and resumes the grants that were waiting for it.
func (c *Core) handleGrantMarkWritten(id JobID) {
	if j := c.jobs[id]; j != nil && j.pendingGrantMark != nil {
		j.grantMark, j.pendingGrantMark = *j.pendingGrantMark, nil
		c.serveOffersSoon()
	}
}

// journalWaitReason returns the reason for denying a peer tasks while a journal write is pending.
func (j *job) journalWaitReason() cause.Cause {
	if end := j.markWriteAt + journalWriteTimeout; j.now < end {
		j.serveOffersAt(end)
		return cause.ProofPending
	}
	return cause.JournalStalled
}

// mayStillHold reports whether h may still hold tasks that this home node granted.
func (c *Core) mayStillHold(h Holder) bool {
	d := c.downlinks[h.Peer]
	switch {
	case d == nil || !d.helloReceived: // the peer has not connected since this home node restarted
		return c.now < c.startTime+LeaseTTL
	case d.isSameProcess(h):
		// The session does not matter, because a holder that gives up on its grantor keeps its started tasks.
		return d.epochOpen || !d.holdsNothing()
	}
	return c.now < d.oldLeaseExpiresAt
}

// noteHolderReconnected records that a peer has reported all pieces that it holds while a restarted home node waits for
// its earlier holders (the grace period). When no awaited peer is left, the grace period ends and unclaimed tasks are
// requeued. A peer that had given up on this home node is still awaited, because tasks that it sub-granted may yet
// finish elsewhere.
func (c *Core) noteHolderReconnected(d *downlink) {
	for _, j := range c.allJobs {
		if !j.inGrace || j.inherited || !slices.Contains(j.awaitedHolders, d.holder()) {
			continue
		}
		j.awaitedHolders = slices.DeleteFunc(j.awaitedHolders, func(h Holder) bool { return h == d.holder() })
		if len(j.awaitedHolders) == 0 {
			c.endJobGrace(j)
			c.requeueOrCancelUnheld(j, Span{0, j.taskCount})
			c.reportCancelProgress(j)
		}
	}
}
