package core

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// takeOutcome records an outcome that a holder reports.
func (c *Core) takeOutcome(d *downlink, o *Outcome) {
	if d.holdsCores() {
		c.serveSoon() // the next task takes its place
	}
	if d.covers(o.Piece) { // not a late or repeated outcome
		c.given.count(c.near.level(d.peer), d.peer, o)
	}
	if o.Job.Home == c.cfg.ID {
		c.learnOf(d, o)
		c.homeOutcome(d, o)
		c.acknowledge(d, o.Piece)
	} else {
		c.middleOutcome(d, o)
	}
}

// homeOutcome commits an outcome. Success counts from any attempt that was ever granted,
// which the warrant proves; a failure counts only from a live one.
func (c *Core) homeOutcome(d *downlink, o *Outcome) {
	j := c.jobs[o.Job]
	if j == nil || o.Hi > j.n {
		return
	}
	j.leaveCohort() // after a restart, an outcome can arrive for a job that seems never to have started
	onEdge := d.covers(o.Piece)
	if !onEdge && !c.genuine(o.Piece, &o.Warrant) {
		c.stats.ForgedOutcomes++
		return
	}
	c.confirm(o.Piece)
	if !o.unstarted() {
		j.ranAt(o)
	}
	ignored := j.disbanded(o.Lo)
	live := append(c.endHolds(j, d, o.Piece, onEdge), c.unseen(j, o.Piece)...)
	if ignored || j.terms.Gang > 0 && len(live) == 0 { // its gang starts anew
		c.settle(j, o.Span)
		c.stoppedDue(j)
		return
	}
	failed := slices.Grow(j.repeats(o), len(o.Exceptions))
	for _, x := range o.Exceptions {
		one := Span{x.Index, x.Index + 1}
		if x.State != task.Done && o.Lo <= x.Index && x.Index < o.Hi && !slices.Contains(failed, one) {
			failed = append(failed, one)
			c.failed(j, d, o, &x, slices.ContainsFunc(live, func(s Span) bool { return s.Lo <= x.Index && x.Index < s.Hi }))
		}
	}
	slices.SortFunc(failed, func(a, b Span) int { return int(a.Lo) - int(b.Lo) })
	j.recordUsage(o.Ran, o.Len())
	for _, ok := range o.Span.minus(failed) {
		c.succeeded(j, o, ok)
	}
	c.settle(j, o.Span)
	c.stoppedDue(j)
}

// endHolds ends all holds of the attempt, on any channel.
func (c *Core) endHolds(j *job, d *downlink, p Piece, onEdge bool) (live []Span) {
	take := func(d *downlink) {
		for _, part := range d.takeOut(j.id, p.Span, func(h *hold) bool { return h.attempt == p.Attempt }) {
			c.uncount(j, part.Span)
			live = append(live, part.Span)
		}
	}
	take(d)
	if !onEdge {
		for _, other := range c.downList {
			take(other)
		}
	}
	return live
}

// withoutOutcome ends a piece that this process has not run to its end.
func (c *Core) withoutOutcome(j *job, p Piece) {
	c.endHolds(j, c.local, p, true)
	c.settle(j, p.Span)
	c.stoppedDue(j)
}

func (c *Core) succeeded(j *job, o *Outcome, s Span) {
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

// failed decides what one failure means: nothing, another try, or the task's outcome.
func (c *Core) failed(j *job, d *downlink, o *Outcome, x *Exception, live bool) {
	one := Span{x.Index, x.Index + 1}
	st, _ := j.state.Get(x.Index)
	others := c.live(j, x.Index)
	if live && others == 0 && st != taskCommitted {
		j.charge(x.Index, func(n *Note) bool { n.Failed = o.Attempt; return false })
	}
	switch {
	case st == taskCommitted:
		c.stats.DuplicateOutcomes++
	case !live || others > 0: // another attempt may still succeed
		j.tell(entry{Kind: storyFailed, Span: one, Attempt: o.Attempt, Peer: o.Host, Why: "this failure is ignored, because another attempt replaces it: " + x.ended()})
	case j.terms.Gang > 0 && undescribed(x.Reason): // its gang starts anew
	case x.Smell && j.terms.Gang == 0 && c.elsewhere(j, o, x):
		j.charge(x.Index, func(n *Note) bool { n.Smells++; return false })
		j.tell(entry{Kind: storyRefused, Span: one, Attempt: o.Attempt, Peer: o.Host, Why: reasonSmell + ": " + x.ended()})
	default:
		c.countFailure(j, o.failure(j.id, x))
	}
}

// failure returns the failure of one task of an outcome as a commit, for the case that it counts.
func (o *Outcome) failure(id JobID, x *Exception) Commit {
	end := Commit{Piece: Piece{id, Span{x.Index, x.Index + 1}, o.Attempt}, State: task.Failed, Exit: x.Exit, Reason: x.Reason, Host: o.Host, Ran: o.Ran}
	if len(o.Values) == int(o.Len()) { // a command that fails has printed something, too
		end.Values = o.Values[x.Index-o.Lo : x.Index-o.Lo+1]
	}
	return end
}

// countFailure counts a failure against the retries. The last one is the task's outcome, and so is one that a function calls permanent.
func (c *Core) countFailure(j *job, end Commit) {
	permanent := j.terms.Kind == task.KindFunc && end.Exit == task.ExitPermanent
	if j.charge(end.Piece.Lo, func(n *Note) bool { return n.fail(j.terms.Retries) || permanent }) {
		c.commit(j, end)
		return
	}
	if j.terms.Kind == task.KindFunc {
		end.Fails = j.noteAt(end.Piece.Lo).Fails
		c.emit(Retried{end})
	}
	when := "it will be retried"
	if rest := c.rest(j, end.Piece.Lo); rest > 0 {
		when += " after " + rest.Round(time.Millisecond).String()
	}
	j.tell(entry{Kind: storyFailed, Span: end.Piece.Span, Attempt: end.Piece.Attempt, Peer: end.Host, Why: when + ": " + end.ended()})
}

// homeEnded handles the end of a hold without an outcome.
func (c *Core) homeEnded(d *downlink, p Piece, h hold, how EndKind, refused string) {
	j := c.jobs[p.Job]
	if j == nil {
		return
	}
	c.uncount(j, p.Span)
	why := how.String()
	if how == EndLost {
		c.lost(j, d, p, h)
		why += ": the node stopped answering or was restarted"
	} else if refused != "" {
		why += ": " + refused
	}
	if refused != "" {
		j.story.refusals.count(d.peer, refused, p.Len(), c.now)
	}
	switch refused {
	case reasonTaken, reasonScarce:
		j.tookBack(p, d.peer, c.now-h.since, refused)
	case reasonBusyHere:
		c.runsBelow(p, d.peer)
	case reasonLacks: // the peer may have given a former incarnation of ours the reason
		j.missing.insists = j.missing.insists || j.missing.able[d.peer]
		j.blame(d.peer, reasonLacks, p.Lo)
	}
	c.settle(j, p.Span)
	j.tell(entry{Kind: storyEnded, Span: p.Span, Attempt: p.Attempt, Peer: d.peer, Why: why})
	c.stoppedDue(j)
}

// issueWarrant signs that home granted attempt a of span s to holder. The key is
// home's own and is the same for all incarnations of a home with a disk, so that
// a restarted home tells its own grants from forged ones.
func (c *home) issueWarrant(job JobID, s Span, a Attempt, holder PeerID) Warrant {
	w := Warrant{Span: s, Holder: holder}
	w.MAC = c.sign(job, a, &w)
	return w
}

// genuine reports whether a warrant proves that home once granted p.
func (c *home) genuine(p Piece, w *Warrant) bool {
	want := c.sign(p.Job, p.Attempt, w)
	return p.Span.within(w.Span) && hmac.Equal(want[:], w.MAC[:])
}

func (c *home) sign(job JobID, a Attempt, w *Warrant) (mac [16]byte) {
	if c.mac == nil {
		c.mac = hmac.New(sha256.New, c.cfg.Key[:])
	}
	h := c.mac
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
