package lease

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/steal/internal/proto"
	"github.com/filchsched/filch/steal/internal/report"
)

// This file takes over jobs from earlier incarnations of this home node. Durable jobs come from the journal
// (Job.Restore). For other jobs an owner, a `filch run` that has outlived its node, knows which tasks still lack an
// outcome (Job.Inherit).
//
// Holders may keep tasks from an earlier incarnation for one lease period after this process starts. During this grace
// period the tasks are recorded as held by the pseudo-downlink Ledger.graceHolds. A holder that connects in time reports
// its tasks and keeps them. For a durable job, the journal lists the peers that were granted tasks, and the grace
// period ends as soon as all of them have connected (grantmark.go).

// ownerReconnectTimeout is how long after its start a home node waits for the owners of unknown jobs that holders
// claim. It is shorter than a holder's wait for an acknowledgement (AckTimeout), and leaves half of the holder's lease.
const ownerReconnectTimeout = 2500 * time.Millisecond

// IsFromEarlierIncarnation reports whether a job belongs to an earlier process (incarnation) of this home node.
func (l *Ledger) IsFromEarlierIncarnation(id proto.JobID) bool {
	return id.Home == l.Config.ID && id.Seq>>32 < l.Config.Incarnation
}

// beginJobGrace starts a job's grace period, in which a restarted home node waits for earlier holders to reconnect. It
// records the queued tasks with an index less than below as held by l.graceHolds. A finished job needs no grace period,
// unless outcomesMayRun says that tasks may have got their outcomes while they were running.
func (l *Ledger) beginJobGrace(j *Job, below uint64, outcomesMayRun bool) {
	j.committedCount = j.state.Count(Committed)
	j.done = j.committedCount == j.taskCount
	j.hasUnknownHolders = !j.terms.NeedsFencing() && below > 0
	if below == 0 || j.done && !outcomesMayRun {
		return
	}
	for _, r := range j.state.In(proto.Span{Lo: 0, Hi: below}) {
		if r.Value == Queued {
			l.addHold(j, l.graceHolds, Hold{Span: r.Span})
		}
	}
	j.inGrace, l.inGracePeriod = true, true
	l.WakeAt(l.startTime + proto.LeaseTTL)
}

// LiveAttempts returns how many attempts at task i are known to be started or granted and have not ended. The
// placeholder for grants from before a restart (graceHolds) does not count.
func (j *Job) LiveAttempts(i uint64) int {
	n, _ := j.holdCounts.Get(i)
	if j.MayHaveEarlierHolder(i) {
		n--
	}
	return int(n)
}

// unclaimedGraceSpans returns the parts of p that this home node may have granted before it restarted, and that no
// holder has claimed since. A failure in these parts counts, because no later attempt is known and ignoring it would
// only run the task again.
func (l *Ledger) unclaimedGraceSpans(j *Job, p proto.Piece) (parts []proto.Span) {
	if j.hasCountedFailure(p) {
		return nil
	}
	for _, h := range l.graceHolds.holdsOf(j.id) {
		if both, ok := h.Intersect(p.Span); ok {
			parts = append(parts, both)
		}
	}
	return parts
}

func (l *Ledger) checkGracePeriod() {
	if !l.inGracePeriod {
		return
	}
	if end := l.startTime + proto.LeaseTTL; l.Now < end {
		l.WakeAt(end)
		return
	}
	l.inGracePeriod = false
	for _, j := range l.jobsByAge {
		if j.inGrace {
			l.endJobGrace(j)
			l.requeueOrCancelUnheld(j, j.AllTasks())
		}
	}
}

// endJobGrace ends a restarted home node's wait for the earlier holders of a job, and removes the placeholders for
// grants that it may have made before the restart.
func (l *Ledger) endJobGrace(j *Job) {
	j.inGrace = false
	j.awaitedHolders = nil
	for _, g := range l.graceHolds.removeHolds(j.id, j.AllTasks(), func(*Hold) bool { return true }) {
		l.uncountHold(j, g.Span)
	}
	for _, claim := range j.endedClaims {
		l.adoptEndedClaim(j, claim)
	}
	j.endedClaims = nil
}

// An endedClaim is a holder's claim that it has the outcome of a piece from before the home node's restart. An outcome with
// large outputs arrives long after its claim.
type endedClaim struct {
	holder     *Downlink
	connection epochStamp
	piece      proto.Piece
}

// noteEndedClaim remembers an endedClaim until the grace period is over. Adopting it at once would displace a newer attempt
// whose holder has yet to reconnect.
func (l *Ledger) noteEndedClaim(j *Job, d *Downlink, q *proto.Claim) {
	if !j.inGrace || !l.acceptsWarrant(d.peer, q.Piece, &q.Warrant) {
		return
	}
	j.forgetEndedClaims(q.Piece)
	j.endedClaims = append(j.endedClaims, endedClaim{d, d.helloStamp, q.Piece})
}

// forgetEndedClaims forgets the claims of exactly the piece p.
func (j *Job) forgetEndedClaims(p proto.Piece) {
	j.endedClaims = slices.DeleteFunc(j.endedClaims, func(c endedClaim) bool { return c.piece == p })
}

// adoptEndedClaim records the peer of a claim as the holder of its tasks that would otherwise run again. As with any hold,
// the tasks return to the queue if the peer is lost or no longer lists them.
func (l *Ledger) adoptEndedClaim(j *Job, c endedClaim) {
	d := c.holder
	if !d.epochOpen || d.helloStamp != c.connection || j.terms.Gang > 0 || j.hasCountedFailure(c.piece) {
		return
	}
	for _, r := range j.state.In(c.piece.Span) {
		if r.Value != Held {
			continue
		}
		var held []proto.Span
		for _, h := range j.holdCounts.In(r.Span) {
			held = append(held, h.Span)
		}
		for _, free := range r.Span.Subtract(held) {
			l.addHold(j, d, Hold{Span: free, Attempt: c.piece.Attempt, epoch: d.epoch, KnownStarted: true, fenced: j.terms.NeedsFencing()})
			j.LogEvent(report.Entry{Kind: report.Adopted, Span: free, Attempt: c.piece.Attempt, Peer: d.peer, Why: "the node reconnected and had finished the task"})
		}
	}
}

// cancelUnheldTasks commits the tasks in s that have no holder as cancelled. j must be a job that was taken over from
// before a restart (Job.Inherit).
func (l *Ledger) cancelUnheldTasks(j *Job, s proto.Span) {
	for _, r := range j.state.In(s) {
		if r.Value == Queued || r.Value == NeedsOtherNode {
			l.commit(j, proto.Commit{Piece: proto.Piece{Job: j.id, Span: r.Span}, State: task.Cancelled, Reason: cause.NoHolder})
		}
	}
}

// mustAwaitOwner reports whether the list of held pieces in a holder's Hello names an unknown job from before a
// restart, and the job's owner may still reconnect. Until then the list is neither processed nor acknowledged, because
// processing it would stop tasks that the owner still wants.
func (l *Ledger) mustAwaitOwner(d *Downlink) bool {
	if _, hello := d.claimsFirstMessage.(proto.Hello); !hello || l.Now >= l.startTime+ownerReconnectTimeout {
		return false
	}
	return slices.ContainsFunc(d.receivedClaims, func(q proto.Claim) bool { return l.jobsByID[q.Job] == nil && l.IsFromEarlierIncarnation(q.Job) })
}

// ResumeDeferredClaimLists processes the holders' lists of pieces that mustAwaitOwner has put off, if the jobs' owners have
// reconnected or the wait is over.
func (l *Ledger) ResumeDeferredClaimLists() {
	for _, d := range l.activeDownlinks {
		if d.awaitsOwner {
			l.reconcileClaims(d)
		}
	}
}

// Restore gives a new job the tasks and outcomes that the journal has recorded.
func (j *Job) Restore(r *proto.Restored) {
	proto.Assertf(j.taskCount == 0, "a job that has tasks is restored")
	j.taskCount = r.N
	j.setState(proto.Span{Lo: 0, Hi: r.N}, Queued)
	for _, s := range r.Committed {
		j.setState(s, Committed)
	}
	for _, n := range r.Notes {
		j.notes.Set(n.Span, n.Value)
	}
	for _, s := range r.Withheld {
		j.setState(s, Withheld)
	}
	j.cancelled = r.Cancelled && j.state.Count(Committed) == j.taskCount
	j.cancelInterrupted = r.Cancelled && !j.cancelled
	if r.Cancelled {
		j.ledger.stoppingJobs.add(j)
	}
	j.grantMark, j.awaitedHolders = r.Granted, slices.Clone(r.Granted.Peers)
	j.ledger.beginJobGrace(j, r.Granted.Below, r.Cancelled || r.HasCancelledTasks)
}

// Inherit gives a new job the tasks for which its owner still lacks outcomes. None of them starts again.
func (j *Job) Inherit(ev *proto.Adopt) {
	proto.Assertf(j.taskCount == 0, "a job that has tasks is inherited")
	j.taskCount, j.inherited = ev.Tasks, true
	j.setState(j.AllTasks(), Committed)
	for _, s := range ev.Out {
		if s, ok := s.Intersect(j.AllTasks()); ok {
			j.setState(s, Queued)
		}
	}
	j.ledger.beginJobGrace(j, j.taskCount, true)
	if j.done {
		j.Emit(proto.JobDone{Job: j.id})
	}
	j.ledger.ResumeDeferredClaimLists()
}

// MayHaveEarlierHolder reports whether an unknown peer may still hold task i from before a restart.
func (j *Job) MayHaveEarlierHolder(i uint64) bool {
	return j.ledger.graceHolds.HoldsPiece(proto.Piece{Job: j.id, Span: proto.Single(i)})
}
