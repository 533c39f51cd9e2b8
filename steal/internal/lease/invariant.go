package lease

import (
	"slices"

	"github.com/filchsched/filch/steal/internal/proto"
)

// assertLinkLists asserts that links which a step skips need no attention.
func (l *Ledger) assertLinkLists() {
	for _, d := range l.downlinks {
		proto.Assertf(len(d.pendingDrops)+len(d.pendingGones)+len(d.pendingRecorded)+len(d.pendingRecalls) == 0, "flush: something for %s was not sent", d.peer)
		proto.Assertf(d.inActiveList || d.isIdle(), "asleep: %s holds something", d.peer)
		proto.Assertf(d.isIdle() || d.isAwaited || l.expiryCheckAt <= d.expiresAt, "expiry: the lease of %s ends at %v, and is checked at %v", d.peer, d.expiresAt, l.expiryCheckAt)
		proto.Assertf(!d.isAwaited || d.HoldsNothing() || l.patienceCheckAt <= d.probeAt, "patience: the wait for %s is not checked by %v", d.peer, d.probeAt)
	}
	for _, u := range l.uplinks {
		proto.Assertf(len(u.pendingReport.Outcomes)+len(u.pendingReport.Ends) == 0 || u.dirty && u.shouldDelayReport() && l.NextTickAt <= u.outcomesSentAt+ReportBatchDelay, "flush: something for %s was not sent", u.peer)
		proto.Assertf(u.inActiveList || u.isIdle(), "asleep: something is held from %s", u.peer)
		for _, lane := range u.laneList {
			proto.Assertf(lane.expiresAt == 0 || u.expiryCheckAt <= lane.expiresAt, "lapse: a lease from %s ends at %v, and is checked at %v", u.peer, lane.expiresAt, u.expiryCheckAt)
		}
	}
}

// assertJob asserts that the task states partition the job, that every held task has a holder and no outcome, and that
// a queued task has neither.
func (l *Ledger) assertJob(j *Job) {
	at := uint64(0)
	for r := range j.state.Runs() {
		proto.Assertf(r.Lo == at, "partition: %v has a hole at %d", j.id, at)
		at = r.Hi
		held := uint64(0)
		for _, h := range j.holdCounts.In(r.Span) {
			held += h.Len()
		}
		proto.Assertf(r.Value != Held || held == r.Len(), "held: %v[%v] is held, and of %d there is no hold", j.id, r.Span, r.Len()-held)
		proto.Assertf(r.Value != Queued && r.Value != NeedsOtherNode || held == 0, "queued: %v[%v] is queued, and peers hold %d of it", j.id, r.Span, held)
	}
	for r := range j.queue.Runs() {
		for _, s := range j.state.In(r.Span) {
			proto.Assertf(s.Value == Queued, "queue: %v[%v] is in the queue, and not queued", j.id, s.Span)
		}
	}
	proto.Assertf(j.queue.Len() == j.state.Count(Queued), "queue: %v: %d are queued, %d are in the queue", j.id, j.state.Count(Queued), j.queue.Len())
	proto.Assertf(at == j.taskCount, "partition: %v ends at %d of %d", j.id, at, j.taskCount)
	proto.Assertf(j.state.Count(Committed) == j.committedCount, "committed: %v counts wrong", j.id)
	var count proto.Spans[uint8]
	add := func(d *Downlink) {
		for _, h := range d.holdsOf(j.id) {
			count.Update(h.Span, func(n uint8) uint8 { return n + 1 })
		}
	}
	add(l.localHolds)
	add(l.graceHolds)
	for _, d := range l.activeDownlinks {
		add(d)
	}
	counted, there := slices.Collect(j.holdCounts.Runs()), slices.Collect(count.Runs())
	proto.Assertf(slices.Equal(counted, there), "holds: %v: %v is counted, %v is there", j.id, counted, there)
}

// assertSlots asserts that the held pieces are sorted and disjoint, and that a piece which was granted on is held by
// exactly the peer that it names.
func (l *Ledger) assertSlots(u *Uplink, h *HeldJob) {
	at, unstarted, asked := uint64(0), uint64(0), 0
	defer func() {
		proto.Assertf(asked == h.pendingStartAsks, "asked: of %v from %s homes were asked for %d, and %d are counted", h.id, u.peer, asked, h.pendingStartAsks)
		proto.Assertf(unstarted == h.unstartedCount, "unstarted: of %v from %s %d wait, and %d are counted", h.id, u.peer, unstarted, h.unstartedCount)
	}()
	for k := range h.slots {
		q := &h.slots[k]
		if q.State == proto.ClaimUnstarted {
			unstarted += q.Len()
			asked += int(q.flags & slotStartAsked)
			proto.Assertf(q.Lo >= h.unstartedIndexFloor, "unstarted: %v from %s waits below %d", h.pieceOf(q), u.peer, h.unstartedIndexFloor)
		}
		proto.Assertf(q.Lo >= at && q.Lo < q.Hi, "slots: %v from %s overlap at %v", h.id, u.peer, q.Span)
		at = q.Hi
		if q.State == proto.ClaimSub {
			d := l.downlinks[q.SubHolder]
			proto.Assertf(d != nil, "sub-granted: %v is with %s, whom we do not know", h.pieceOf(q), q.SubHolder)
			n := uint64(0)
			for _, x := range d.holdsOf(h.id) {
				if both, ok := x.Intersect(q.Span); ok && x.Attempt == q.attempt {
					n += both.Len()
				}
			}
			proto.Assertf(n == q.Len(), "sub-granted: of %v %d are with %s", h.pieceOf(q), n, q.SubHolder)
		}
	}
}

// assertSubGrant asserts that the record of a peer's piece of another home node's job matches the pieces that this node
// has granted on to it.
func (l *Ledger) assertSubGrant(d *Downlink, id proto.JobID, h Hold) {
	n := uint64(0)
	for _, u := range l.activeUplinks {
		held := u.FindJob(id)
		if held == nil {
			continue
		}
		for k := range held.slots {
			q := &held.slots[k]
			if both, ok := q.Intersect(h.Span); ok && q.attempt == h.Attempt && q.State == proto.ClaimSub && q.SubHolder == d.peer {
				n += both.Len()
			}
		}
	}
	proto.Assertf(h.LimboUntil != 0 || n == h.Len(), "sub-granted: %s holds %v of %v for us, and %d of it are lent to it", d.peer, h.Span, id, n)
}

// AssertInvariants panics if an invariant of the ledger does not hold. It is called between steps.
func (l *Ledger) AssertInvariants() {
	l.assertLinkLists()
	for _, j := range l.jobsByAge {
		l.assertJob(j)
	}
	for _, u := range l.activeUplinks {
		for _, h := range u.jobList {
			l.assertSlots(u, h)
		}
	}
	for _, d := range l.activeDownlinks {
		for _, id := range d.jobIDs {
			for k, h := range d.holdsByJob[id] {
				proto.Assertf(d.holdsOverlap || k == 0 || d.holdsByJob[id][k-1].Hi <= h.Lo, "tangled: %s holds %v of %v twice", d.peer, h.Span, id)
				if id.Home != l.Config.ID {
					l.assertSubGrant(d, id, h)
				}
			}
		}
	}
}
