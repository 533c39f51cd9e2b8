package core

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// handleOutcome records an outcome that a holder reports.
func (c *Core) handleOutcome(d *downlink, o *Outcome) {
	if d.hasBusyOffer() {
		c.serveOffersSoon() // the peer is busy, but its next task can replace the task that has finished
	}
	if d.holdsPiece(o.Piece) { // do not count late or duplicate outcomes
		c.outcomes.record(c.cluster.levelOf(d.peer), d.peer, o)
		d.recordEnd()
		delete(c.speeds.invitedAt, d.peer) // it may have ignored an invitation only because it was busy
	}
	if o.Job.Home == c.cfg.ID {
		c.learnFromOutcome(d, o)
		c.handleOutcomeAtHome(d, o)
		c.ackOutcome(d, o.Piece)
	} else {
		c.handleOutcomeAtMiddle(d, o)
	}
}

// handleOutcomeAtHome processes an outcome of a local job. A success counts from any attempt that was ever granted, as
// proved by the home node's signature (Warrant). A failure counts only if its attempt is still live.
func (c *Core) handleOutcomeAtHome(d *downlink, o *Outcome) {
	j := c.jobs[o.Job]
	if j == nil || o.Hi > j.taskCount {
		return
	}
	j.leaveCohort() // after a restart, an outcome can arrive for a job that seems never to have started
	onEdge := d.holdsPiece(o.Piece)
	if !onEdge && !c.verifyWarrant(o.Piece, &o.Warrant) {
		c.stats.ForgedOutcomes++
		return
	}
	c.forgetLostPiece(o.Piece)
	if !o.noneStarted() {
		j.recordSuccessfulStart(o)
	}
	ignored := j.isGangDisbanded(o.Lo)
	live := append(c.removeAttemptHolds(j, d, o.Piece, onEdge), c.unclaimedGraceSpans(j, o.Piece)...)
	if ignored || j.terms.Gang > 0 && len(live) == 0 { // ignore the outcome, because the task's whole gang restarts
		c.requeueOrCancelUnheld(j, o.Span)
		c.reportCancelProgress(j)
		return
	}
	failed := slices.Grow(j.discardedSpans(o), len(o.Exceptions))
	for _, x := range o.Exceptions {
		one := Span{x.Index, x.Index + 1}
		if x.State != task.Done && o.Lo <= x.Index && x.Index < o.Hi && !slices.Contains(failed, one) {
			failed = append(failed, one)
			c.handleTaskFailure(j, d, o, &x, slices.ContainsFunc(live, func(s Span) bool { return s.Lo <= x.Index && x.Index < s.Hi }))
		}
	}
	slices.SortFunc(failed, func(a, b Span) int { return cmp.Compare(a.Lo, b.Lo) })
	j.recordUsage(o.Ran, o.Len())
	if onEdge && uint64(len(failed)) < o.Len() { // a batch of short calls counts even if some of them have failed
		c.learnSpeed(j, o.Host, o.Span, o.Ran)
		j.recordWarmPeer(o.Host)
	}
	for _, ok := range o.Span.subtract(failed) {
		c.recordPlatformSuccess(j, c.hostOf(o))
		c.commitSuccess(j, o, ok)
	}
	c.requeueOrCancelUnheld(j, o.Span)
	c.reportCancelProgress(j)
}

// removeAttemptHolds removes the records (holds) of the nodes that have p's attempt, and returns the spans that they
// covered. If onEdge is set, d is known to hold all of p. Otherwise all other channels are searched too.
func (c *Core) removeAttemptHolds(j *job, d *downlink, p Piece, onEdge bool) (live []Span) {
	take := func(d *downlink) {
		for _, part := range d.removeHolds(j.id, p.Span, func(h *hold) bool { return h.attempt == p.Attempt }) {
			c.uncountHold(j, part.Span)
			live = append(live, part.Span)
		}
	}
	take(d)
	if !onEdge {
		for _, other := range c.activeDownlinks {
			take(other)
		}
	}
	return live
}

// requeueLocalPiece requeues a piece that ended on this node without an outcome.
func (c *Core) requeueLocalPiece(j *job, p Piece) {
	c.removeAttemptHolds(j, c.localHolds, p, true)
	c.requeueOrCancelUnheld(j, p.Span)
	c.reportCancelProgress(j)
}

// commitSuccess commits the tasks in s as done. Tasks that already have an outcome are counted as duplicates.
func (c *Core) commitSuccess(j *job, o *Outcome, s Span) {
	for _, r := range j.state.In(s) {
		if r.Value == taskCommitted {
			c.stats.DuplicateOutcomes += r.Len()
			continue
		}
		done := Commit{Piece: Piece{j.id, r.Span, o.Attempt}, State: task.Done, Host: o.Host, Ran: o.Ran}
		if len(o.Values) == int(o.Len()) {
			done.Values = o.Values[r.Lo-o.Lo : r.Hi-o.Lo]
		}
		c.commit(j, done)
	}
}

// handleTaskFailure decides whether one task's failure is ignored, leads to a retry, or becomes the task's outcome.
// live reports whether the failed attempt was still recorded as held by a node.
func (c *Core) handleTaskFailure(j *job, d *downlink, o *Outcome, x *Exception, live bool) {
	one := Span{x.Index, x.Index + 1}
	st, _ := j.state.Get(x.Index)
	others := c.liveAttempts(j, x.Index)
	if live && others == 0 && st != taskCommitted {
		j.updateNote(x.Index, func(n *Note) bool { n.Failed = o.Attempt; return false })
	}
	switch {
	case st == taskCommitted:
		c.stats.DuplicateOutcomes++
	case !live || others > 0: // another attempt may still succeed
		if live {
			j.failedInRace.Set(one, true)
		}
		j.logEvent(logEntry{Kind: logFailed, Span: one, Attempt: o.Attempt, Peer: o.Host, Why: "this failure is ignored, because another attempt replaces it: " + x.resultText()})
	case j.terms.Gang > 0 && x.Reason.Is(cause.Undescribed): // count no failure, because the task's whole gang restarts
	case x.Smell && j.terms.Gang == 0 && c.retryOnOtherNode(j, o, x):
		j.updateNote(x.Index, func(n *Note) bool { n.Smells++; return false })
		j.logEvent(logEntry{Kind: logRefused, Span: one, Attempt: o.Attempt, Peer: o.Host, Why: "it could not start there: " + x.resultText()})
	default:
		c.recordPlatformFailure(j, c.hostOf(o))
		c.countFailure(j, o.failureCommit(j.id, x))
	}
}

// failureCommit returns the Commit to record if the failure x of one task becomes that task's outcome.
func (o *Outcome) failureCommit(id JobID, x *Exception) Commit {
	end := Commit{Piece: Piece{id, Span{x.Index, x.Index + 1}, o.Attempt}, State: task.Failed, Exit: x.Exit, Reason: x.Reason, Host: o.Host, Ran: o.Ran}
	if len(o.Values) == int(o.Len()) { // a failed command has output too
		end.Values = o.Values[x.Index-o.Lo : x.Index-o.Lo+1]
	}
	return end
}

// countFailure charges a failure to the task's retries. It commits the failure if the retries are used up, or if a
// function has declared the failure permanent. Otherwise it starts the retry delay, if there is one.
func (c *Core) countFailure(j *job, end Commit) {
	permanent := j.terms.Kind == task.KindFunc && end.Exit == task.ExitPermanent
	if j.updateNote(end.Piece.Lo, func(n *Note) bool { return n.countFailure(j.terms.Retries) || permanent }) {
		c.commit(j, end)
		return
	}
	if j.terms.Kind == task.KindFunc {
		end.Fails = j.noteAt(end.Piece.Lo).Fails
		c.emit(Retried{end})
	}
	when := "it will be retried"
	if rest := c.startRetryDelay(j, end.Piece.Lo); rest > 0 {
		when += " after " + rest.Round(time.Millisecond).String()
	}
	j.logEvent(logEntry{Kind: logFailed, Span: end.Piece.Span, Attempt: end.Piece.Attempt, Peer: end.Host, Why: when + ": " + end.resultText()})
}

// handleEndAtHome handles a granted piece of a local job that has ended without an outcome. refused is the holder's
// reason for handing the piece back, if it gave one.
func (c *Core) handleEndAtHome(d *downlink, p Piece, h hold, how EndKind, refused cause.Cause) {
	j := c.jobs[p.Job]
	if j == nil {
		return
	}
	c.uncountHold(j, p.Span)
	why := how.String()
	if how == EndLost {
		c.handleLostAttempt(j, d, p, h)
		why += ": the node stopped answering or was restarted"
	} else if refused != cause.None {
		why += ": " + refused.String()
	}
	if refused != cause.None {
		j.log.refusals.record(d.peer, refused, p.Len(), c.now)
	}
	switch refused {
	case cause.Preempted, cause.LowMemory:
		j.recordPreemption(p, d.peer, c.now-h.grantedAt, refused)
	case cause.OtherAttempt:
		c.recordSubHolder(p, d.peer)
	case cause.CannotStartJob: // the peer may have reported the actual failure before this home node restarted
		j.failures.forceStart = j.failures.forceStart || j.failures.capableNodes[d.peer]
		j.recordStartFailure(d.peer, cause.CannotStartJob, p.Lo)
	}
	c.requeueOrCancelUnheld(j, p.Span)
	j.logEvent(logEntry{Kind: logEnded, Span: p.Span, Attempt: p.Attempt, Peer: d.peer, Why: why})
	c.reportCancelProgress(j)
}

// issueWarrant returns a signed statement that this home node granted attempt a at span s to holder. A node with a data
// directory keeps its key across restarts, so it can still distinguish its own earlier grants from forged ones.
func (c *home) issueWarrant(job JobID, s Span, a Attempt, holder PeerID) Warrant {
	w := Warrant{Span: s, Holder: holder}
	w.MAC = c.warrantMAC(job, a, &w)
	return w
}

// verifyWarrant reports whether w proves that this home node once granted p.
func (c *home) verifyWarrant(p Piece, w *Warrant) bool {
	want := c.warrantMAC(p.Job, p.Attempt, w)
	return p.Span.isWithin(w.Span) && hmac.Equal(want[:], w.MAC[:])
}

// warrantMAC returns the signature over a job, an attempt, and the span and holder in w.
func (c *home) warrantMAC(job JobID, a Attempt, w *Warrant) (mac [16]byte) {
	if c.warrantHMAC == nil {
		c.warrantHMAC = hmac.New(sha256.New, c.cfg.Key[:])
	}
	h := c.warrantHMAC
	h.Reset()
	var b [5 * 8]byte
	for k, v := range [...]uint64{job.Seq, a.Incarnation, uint64(a.N), w.Lo, w.Hi} {
		binary.BigEndian.PutUint64(b[8*k:], v)
	}
	h.Write(b[:])
	h.Write([]byte(job.Home))
	h.Write([]byte{0}) // separates the two variable-length names
	h.Write([]byte(w.Holder))
	var sum [sha256.Size]byte
	copy(mac[:], h.Sum(sum[:0]))
	return mac
}
