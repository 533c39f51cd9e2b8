package core

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// handleOutcome records an outcome that a holder reports.
func (c *Core) handleOutcome(d *downlink, o *Outcome) {
	if d.hasBusyOffer() {
		c.serveOffersSoon() // the next task takes its place
	}
	if d.holdsPiece(o.Piece) { // not a late or repeated outcome
		c.outcomes.record(c.cluster.levelOf(d.peer), d.peer, o)
	}
	if o.Job.Home == c.cfg.ID {
		c.learnFromOutcome(d, o)
		c.handleOutcomeAtHome(d, o)
		c.ackOutcome(d, o.Piece)
	} else {
		c.handleOutcomeAtMiddle(d, o)
	}
}

// handleOutcomeAtHome commits an outcome. Success counts from any attempt that was ever granted,
// which the warrant proves; a failure counts only from a live one.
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
	c.confirmAttemptEnded(o.Piece)
	if !o.noneStarted() {
		j.recordSuccessfulStart(o)
	}
	ignored := j.isGangDisbanded(o.Lo)
	live := append(c.endAttemptHolds(j, d, o.Piece, onEdge), c.unclaimedGraceSpans(j, o.Piece)...)
	if ignored || j.terms.Gang > 0 && len(live) == 0 { // its gang starts anew
		c.settleUnheld(j, o.Span)
		c.checkStopped(j)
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
	slices.SortFunc(failed, func(a, b Span) int { return int(a.Lo) - int(b.Lo) })
	j.recordUsage(o.Ran, o.Len())
	for _, ok := range o.Span.subtract(failed) {
		c.commitSuccess(j, o, ok)
	}
	c.settleUnheld(j, o.Span)
	c.checkStopped(j)
}

// endAttemptHolds ends all holds of the attempt, on any channel.
func (c *Core) endAttemptHolds(j *job, d *downlink, p Piece, onEdge bool) (live []Span) {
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

// requeueLocalPiece ends a piece that this process has not run to its end.
func (c *Core) requeueLocalPiece(j *job, p Piece) {
	c.endAttemptHolds(j, c.localHolds, p, true)
	c.settleUnheld(j, p.Span)
	c.checkStopped(j)
}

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

// handleTaskFailure decides what one failure means: nothing, another try, or the task's outcome.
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
		j.logEvent(logEntry{Kind: logFailed, Span: one, Attempt: o.Attempt, Peer: o.Host, Why: "this failure is ignored, because another attempt replaces it: " + x.resultText()})
	case j.terms.Gang > 0 && isFetchFailure(x.Reason): // its gang starts anew
	case x.Smell && j.terms.Gang == 0 && c.retryOnOtherNode(j, o, x):
		j.updateNote(x.Index, func(n *Note) bool { n.Smells++; return false })
		j.logEvent(logEntry{Kind: logRefused, Span: one, Attempt: o.Attempt, Peer: o.Host, Why: reasonStartFailed + ": " + x.resultText()})
	default:
		c.countFailure(j, o.failureCommit(j.id, x))
	}
}

// failureCommit returns the failure of one task of an outcome as a commit, for the case that it counts.
func (o *Outcome) failureCommit(id JobID, x *Exception) Commit {
	end := Commit{Piece: Piece{id, Span{x.Index, x.Index + 1}, o.Attempt}, State: task.Failed, Exit: x.Exit, Reason: x.Reason, Host: o.Host, Ran: o.Ran}
	if len(o.Values) == int(o.Len()) { // a command that fails has printed something, too
		end.Values = o.Values[x.Index-o.Lo : x.Index-o.Lo+1]
	}
	return end
}

// countFailure counts a failure against the retries. The last one is the task's outcome, and so is one that a function calls permanent.
func (c *Core) countFailure(j *job, end Commit) {
	permanent := j.terms.Kind == task.KindFunc && end.Exit == task.ExitPermanent
	if j.updateNote(end.Piece.Lo, func(n *Note) bool { return n.countFailure(j.terms.Retries) || permanent }) {
		c.commit(j, end)
		return
	}
	when := "it will be retried"
	if rest := c.startRetryDelay(j, end.Piece.Lo); rest > 0 {
		when += " after " + rest.Round(time.Millisecond).String()
	}
	j.logEvent(logEntry{Kind: logFailed, Span: end.Piece.Span, Attempt: end.Piece.Attempt, Peer: end.Host, Why: when + ": " + end.resultText()})
}

// handleEndAtHome handles the end of a hold without an outcome.
func (c *Core) handleEndAtHome(d *downlink, p Piece, h hold, how EndKind, refused string) {
	j := c.jobs[p.Job]
	if j == nil {
		return
	}
	c.uncountHold(j, p.Span)
	why := how.String()
	if how == EndLost {
		c.handleLostAttempt(j, d, p, h)
		why += ": the node stopped answering or was restarted"
	} else if refused != "" {
		why += ": " + refused
	}
	if refused != "" {
		j.log.refusals.record(d.peer, refused, p.Len(), c.now)
	}
	switch refused {
	case reasonPreempted, reasonLowMemory:
		j.recordPreemption(p, d.peer, c.now-h.grantedAt, refused)
	case reasonOtherAttempt:
		c.recordSubHolder(p, d.peer)
	case reasonCannotStartJob: // the peer may have given a former incarnation of ours the reason
		j.failures.forceStart = j.failures.forceStart || j.failures.capableNodes[d.peer]
		j.recordStartFailure(d.peer, reasonCannotStartJob, p.Lo)
	}
	c.settleUnheld(j, p.Span)
	j.logEvent(logEntry{Kind: logEnded, Span: p.Span, Attempt: p.Attempt, Peer: d.peer, Why: why})
	c.checkStopped(j)
}

// issueWarrant signs that home granted attempt a of span s to holder. The key is
// home's own and is the same for all incarnations of a home with a disk, so that
// a restarted home tells its own grants from forged ones.
func (c *home) issueWarrant(job JobID, s Span, a Attempt, holder PeerID) Warrant {
	w := Warrant{Span: s, Holder: holder}
	w.MAC = c.warrantMAC(job, a, &w)
	return w
}

// verifyWarrant reports whether a warrant proves that home once granted p.
func (c *home) verifyWarrant(p Piece, w *Warrant) bool {
	want := c.warrantMAC(p.Job, p.Attempt, w)
	return p.Span.isWithin(w.Span) && hmac.Equal(want[:], w.MAC[:])
}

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
	h.Write([]byte{0}) // between two names of any length
	h.Write([]byte(w.Holder))
	var sum [sha256.Size]byte
	copy(mac[:], h.Sum(sum[:0]))
	return mac
}
