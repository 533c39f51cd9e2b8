package core

import (
	"fmt"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file implements gang scheduling. The tasks of a job with Terms.Gang form gangs of that many consecutive tasks,
// and either all members of a gang start or none does.
//
// A member acquires its cores and other resources like any task and counts as a run, but is not yet passed to the
// engine (running.gate). Its holder sends StartAsk to the home node. While the home node collects these requests, the
// gang is "gathering". Once all members have asked, it sends StartOK to each, so they start within one message delay of
// each other. If some members have not asked in time (patience), the home node drops them all and gathers no gang for
// about as long again, so that other tasks and other home nodes' gangs get the cores. The timeout grows with the gang's
// age and is slightly random, and a home node gathers only one gang at a time. Two gangs therefore cannot deadlock on
// each other's resources, and the older gang starts first.
//
// A thief may ask on behalf of other thieves, but gang members are never sub-granted. Offers therefore state how many
// members fit, and the home node invites as many nodes at once as it needs (invite.go).
//
// Only members of the gathering gang may leave the queue. If a member of a started gang returns to the queue for any
// reason, the home node drops the other members, ignores their outcomes, and restarts the gang without charging it. If
// a member already has an outcome, the gang cannot restart as a whole, and the remaining members fail. Members started
// by an earlier incarnation of the home node are dropped too (disbanded).
//
// A second kind of grant that only reserves cores was rejected. A gated run already holds its cores, memory and
// devices, and ends like any other run.

const (
	// gangPatience is how long the first members of a new gang wait for the rest. Long tasks may hold the cores, so the
	// timeout grows up to maxGangPatience. gangPause is the delay before a disbanded gang gathers again.
	gangPatience    = 3 * time.Second
	maxGangPatience = 5 * time.Minute
	gangPause       = time.Second
	// gangLate is how long a member may wait at its holder, for offered cores or for its turn to oversubscribe.
	gangLate = 2 * entitledAfter
)

// gangsKnown is a pseudo-resource in Offer.Free that marks a node which runs commands and supports gangs. Its amount is
// the node's own free cores plus one thousandth. Offer.Cores cannot serve for this, because it may include other
// thieves' cores and members are never sub-granted. An amount of 0 comes from an earlier release and means unknown.
const gangsKnown = "+gang"

// freeForGangs returns freeNamed plus the cores available to gang members from the given home node. These are the free
// cores, if there are any. Otherwise members oversubscribe, and may use all cores except the cores of that home node's
// other members. No cores are offered then while members from another home node wait, since their gang may give up.
func (c *machine) freeForGangs(home PeerID) []task.Need {
	free := c.freeNamed()
	if !slices.Contains(c.cfg.Kinds, task.KindProc) {
		return free
	}
	cores := c.stock[ofCores].has - c.inUse() - c.keptOf(ofCores)
	if cores <= 0 {
		cores = c.stock[ofCores].has
		for p, r := range c.runs {
			switch {
			case r.gang && p.Job.Home == home:
				cores -= r.cores
			case r.gate != nil:
				cores = 0
			}
		}
	}
	return append(free, task.Need{Name: gangsKnown, Amount: 1 + max(0, cores)})
}

// takesOfGang returns how many gang members fit on the offering node. For other tasks there is no limit.
func (o *Offer) takesOfGang(t *Terms) uint64 {
	for _, f := range o.Free {
		if f.Name == gangsKnown && f.Amount > 0 && t.Gang > 0 {
			return uint64((f.Amount - 1) / t.Needs.CoresOrOne())
		}
	}
	return 1<<64 - 1
}

// fillWithGang subtracts the cores of n gang members from the offer.
func (o *Offer) fillWithGang(t *Terms, n uint64) {
	for k := range o.Free {
		if f := &o.Free[k]; f.Name == gangsKnown && f.Amount > 0 {
			f.Amount -= t.Needs.CoresOrOne() * task.Amount(n)
		}
	}
}

// gangs is the gang scheduling state of a job.
type gangs struct {
	gathers bool   // a gang is gathering; at most one per home node, see Core.gathering
	number  uint64 // index of the gathering gang
	ready   map[uint64]member
	until   time.Duration // when the gathering times out
	pause   time.Duration // no gang gathers before then
	tries   int           // consecutive timeouts
	since   time.Duration // when the next gang began to wait: at submission, or when its predecessor started
	started []uint64      // gangs that have started and not finished
}

// A member is a task of the gathering gang that has acquired its cores.
type member struct {
	attempt Attempt
	at      PeerID
}

// patience returns how long the first members wait for the rest: a quarter of the time that the gang has waited so far.
// If two gangs each hold part of the capacity, the older gang thus keeps its part longer and starts first. Jitter
// breaks ties between gangs of equal age.
func (c *home) patience(g *gangs) time.Duration {
	d := min(max(gangPatience, (c.now-g.since)/4), maxGangPatience)
	return d*9/10 + time.Duration(c.rng.Int64N(int64(d/5)))
}

// gangSpan returns the tasks of a gang.
func (j *job) gangSpan(number uint64) Span {
	n := uint64(j.terms.Gang)
	return Span{number * n, min(j.n, number*n+n)}
}

// nextGang returns the tasks of the gang that is next to leave the queue, even if it may not leave yet.
func (j *job) nextGang() (s Span, ok bool) {
	if j.gangs.gathers {
		return j.gangSpan(j.gangs.number), true
	}
	for r := range j.queue.Runs() {
		return j.gangSpan(r.Lo / uint64(j.terms.Gang)), true
	}
	return Span{}, false
}

// queuedIn returns the number of queued tasks in s.
func (j *job) queuedIn(s Span) (n uint64) {
	for _, r := range j.queue.In(s) {
		n += r.Len()
	}
	return n
}

// gangSpare returns how many of a job's tasks the gang rules allow to leave the queue now.
func (c *home) gangSpare(j *job) uint64 {
	if j.terms.Gang == 0 {
		return 1<<64 - 1
	}
	g := &j.gangs
	s, ok := j.nextGang()
	switch {
	case !ok, j.grace, c.gathering != nil && !g.gathers:
		return 0
	case !g.gathers && c.now < max(g.pause, c.gangRest):
		c.serveAgain(max(g.pause, c.gangRest))
		return 0
	}
	if n := j.queuedIn(s); g.gathers || n == s.Len() {
		return n
	}
	return 0
}

// wholeGang returns n, or 0 if n tasks are too few for the whole of a gang that has yet to begin gathering.
func (j *job) wholeGang(n uint64) uint64 {
	if n == 0 || j.terms.Gang == 0 || j.gangs.gathers {
		return n
	}
	if s, _ := j.nextGang(); n < s.Len() {
		return 0
	}
	return n
}

// gather records that task i has left the queue. The first member of a gang starts the gathering and its timeout.
func (c *home) gather(j *job, i uint64) {
	g := &j.gangs
	if j.terms.Gang == 0 || g.gathers {
		return
	}
	c.gathering = j
	g.gathers, g.number, g.ready = true, i/uint64(j.terms.Gang), make(map[uint64]member)
	g.until = c.now + c.patience(g)
	c.alarm(g.until)
}

// endGathering lets another gang gather.
func (c *home) endGathering(j *job) {
	j.gangs.gathers, j.gangs.ready = false, nil
	c.gathering = nil
	c.serveSoon()
	c.stir()
}

// fullOfGang reports whether node m already holds as many members of a gang as it has cores for.
func (c *grantor) fullOfGang(m *Member, s *source) bool {
	d := c.downs[m.Peer]
	if s.terms.Gang == 0 || d == nil || m.Cores == 0 { // 0 means that the node has not announced its cores
		return false
	}
	n := uint64(0)
	for _, h := range d.held(s.id()) {
		n += h.Len()
	}
	return n > 0 && task.Amount(n+1)*s.terms.Needs.CoresOrOne() > task.Count(int(m.Cores))
}

// gate reports to the home node that a gang member has its cores. The run waits until the whole gang is ready.
func (c *Core) gate(e Run) {
	if j := c.jobs[e.Piece.Job]; e.From == "" && j != nil {
		c.memberReady(j, e.Piece, c.cfg.ID)
	} else if u := c.ups[e.From]; u != nil && u.state == linkOpen {
		u.send(StartAsk{e.Piece})
	}
}

// askForGangs resends StartAsk for all waiting gang members, in case a request or its answer was lost.
func (u *uplink) askForGangs() {
	for _, h := range u.order {
		if h.terms.Gang == 0 {
			continue
		}
		for k := range h.slots {
			if u.core.waitsAtGate(h.piece(&h.slots[k])) && !u.core.halted(h.piece(&h.slots[k])) {
				u.send(StartAsk{h.piece(&h.slots[k])})
			}
		}
	}
}

// memberReady records that a gang member has acquired its cores, and starts the gang if it was the last.
func (c *Core) memberReady(j *job, p Piece, at PeerID) {
	g, number := &j.gangs, p.Lo/uint64(j.terms.Gang)
	s := j.gangSpan(number)
	if !g.gathers || g.number != number {
		if slices.Contains(g.started, number) { // the answer was lost
			c.start(p, at, c.hostsOf(j, s))
		}
		return
	}
	g.ready[p.Lo] = member{p.Attempt, at}
	for i := s.Lo; i < s.Hi; i++ {
		if m, ok := g.ready[i]; !ok || !c.holds(m.at, Piece{j.id, Span{i, i + 1}, m.attempt}) {
			return
		}
	}
	ready := g.ready
	g.started, g.tries, g.since = append(g.started, number), 0, c.now
	c.endGathering(j)
	hosts := c.hostsOf(j, s)
	for i := s.Lo; i < s.Hi; i++ {
		c.start(Piece{j.id, Span{i, i + 1}, ready[i].attempt}, ready[i].at, hosts)
	}
}

// start tells the node at to start a gang member.
func (c *Core) start(p Piece, at PeerID, hosts []PeerID) {
	if at == c.cfg.ID {
		c.openGate(p, hosts)
	} else if d := c.downs[at]; d != nil && d.open && !d.cut {
		d.send(StartOK{Piece: p, Hosts: hosts})
	}
}

// openHeld starts a gang member held for another home node. It checks the lease first, because the StartOK may have
// been delayed.
func (c *Core) openHeld(u *uplink, m *StartOK) {
	h := u.held(m.Piece.Job)
	if h == nil || h.terms.Gang == 0 {
		return
	}
	if k := h.find(m.Piece.Lo); k < len(h.slots) && h.slots[k].attempt == m.Piece.Attempt && c.leased(h, &h.slots[k]) {
		c.openGate(m.Piece, m.Hosts)
	}
}

// openGate passes a gang member's run to the engine.
func (c *machine) openGate(p Piece, hosts []PeerID) {
	r := c.runs[p]
	if r == nil || r.gate == nil || r.halted || r.taken {
		return
	}
	e := *r.gate
	e.Hosts, r.gate, r.since = hosts, nil, c.now
	c.emit(e)
}

// holds reports whether a node, which may be this node, holds a piece of a local job.
func (c *Core) holds(at PeerID, p Piece) bool {
	d := c.downs[at]
	if at == c.cfg.ID {
		d = c.local
	}
	return d != nil && d.covers(p)
}

// hostsOf returns the nodes that hold a gang, in the order of its tasks.
func (c *Core) hostsOf(j *job, s Span) []PeerID {
	hosts := make([]PeerID, s.Len())
	for _, d := range append([]*downlink{c.local}, c.downList...) {
		for _, h := range d.held(j.id) {
			if both, ok := h.meet(s); ok {
				for i := both.Lo; i < both.Hi; i++ {
					hosts[i-s.Lo] = d.peer
				}
			}
		}
	}
	return hosts
}

// disbanded reports whether task i belongs to a gang that is neither started nor gathering. Holders that claim such a
// task are told to drop it.
func (j *job) disbanded(i uint64) bool {
	if j.terms.Gang == 0 {
		return false
	}
	number := i / uint64(j.terms.Gang)
	return !slices.Contains(j.gangs.started, number) && !(j.gangs.gathers && j.gangs.number == number)
}

// steerGangs disbands gangs that have lost a member or timed out.
func (c *Core) steerGangs() {
	if len(c.ganged) == 0 {
		return
	}
	c.ganged = slices.DeleteFunc(c.ganged, func(j *job) bool { return c.jobs[j.id] != j })
	if j := c.gathering; j != nil && (j.done || c.jobs[j.id] != j) {
		c.endGathering(j)
	}
	for _, j := range c.ganged {
		if !j.done && !j.past && !j.grace {
			c.steerGangsOf(j)
		}
	}
}

func (c *Core) steerGangsOf(j *job) {
	g := &j.gangs
	for _, number := range slices.Clone(g.started) {
		s := j.gangSpan(number)
		broken := j.queuedIn(s) > 0
		if !broken && j.committedIn(s) < s.Len() {
			continue
		}
		g.started = slices.DeleteFunc(g.started, func(o uint64) bool { return o == number })
		if broken {
			c.disband(j, s)
		}
	}
	if g.gathers && c.now >= g.until {
		c.gangRest = c.now + c.patience(g)
		g.tries++
		c.breakUp(j)
		g.pause = c.gangRest + c.jitter(gangPause)
	} else if g.gathers {
		c.alarm(g.until)
	}
	if s, ok := j.nextGang(); ok && !g.gathers && j.committedIn(s) > 0 && j.queuedIn(s)+j.committedIn(s) == s.Len() {
		c.disband(j, s) // the gang was started by an earlier incarnation
	}
}

// breakUp disbands the job's gathering gang, if there is one.
func (c *Core) breakUp(j *job) {
	if j.gangs.gathers {
		c.endGathering(j)
		c.disband(j, j.gangSpan(j.gangs.number))
	}
}

// committedIn returns the number of committed tasks in s.
func (j *job) committedIn(s Span) (n uint64) {
	for _, r := range j.state.In(s) {
		if r.Value == taskCommitted {
			n += r.Len()
		}
	}
	return n
}

// disband stops the remaining members of a gang, which restarts once all of them are back in the queue. If a member
// already has an outcome, the remaining members fail instead.
func (c *Core) disband(j *job, s Span) {
	j.gangs.pause = c.now + c.jitter(gangPause)
	c.serveAgain(j.gangs.pause)
	if j.committedIn(s) == 0 {
		j.tell(entry{Kind: storyEnded, Span: s, Peer: c.cfg.ID, Why: "not all tasks of its gang could start, so the whole gang starts again"})
		c.dropHolds(j.id, s)
		return
	}
	for _, r := range j.state.In(s) {
		if r.Value != taskCommitted {
			c.commit(j, Commit{Piece: Piece{Job: j.id, Span: r.Span}, State: task.Failed, Reason: reasonGangBroken})
		}
	}
}

const (
	reasonGangBroken = "a task of its gang was lost after another had finished, so the gang cannot be restarted"
	reasonGang       = "only the home node can assign the tasks of a gang"
	reasonGangLate   = "the node has no room for a task of the gang"
)

// waitsForOthers reports whether a task that has left the queue belongs to a gang that has not started.
func (j *job) waitsForOthers(i uint64) bool {
	return j.terms.Gang > 0 && !slices.Contains(j.gangs.started, i/uint64(j.terms.Gang))
}

// waitsAtGate reports whether a run holds its resources and is waiting for the rest of its gang.
func (c *machine) waitsAtGate(p Piece) bool {
	r := c.runs[p]
	return r != nil && r.gate != nil
}

// waitsForGang describes why a job's next gang has not started.
func (c *home) waitsForGang(j *job) string {
	text := fmt.Sprintf("the gang needs room for all %d tasks at once", j.terms.Gang)
	switch g := &j.gangs; {
	case g.gathers:
		text += fmt.Sprintf("; %d have room so far", len(g.ready))
	case c.gathering != nil:
		text += "; another gang is ahead of it"
	case g.tries > 0:
		text += fmt.Sprintf("; attempts so far: %d", g.tries)
	}
	return text
}

// returnGangs hands back gang members that did not find room promptly, because the rest of their gang is waiting.
func (c *Core) returnGangs() {
	if !c.comes(&c.gangsAt) {
		return
	}
	holders := c.gated()
	for _, u := range c.upOrder {
		for _, h := range u.order {
			if h.terms.Gang == 0 || h.unstarted == 0 {
				continue
			}
			var back []Piece
			held := slices.ContainsFunc(holders, func(id JobID) bool { return id != h.id })
			for _, q := range h.waiting() {
				if c.now >= q.born+gangLate || held && !c.fits(&h.terms) {
					back = append(back, h.piece(q))
				} else {
					c.gangsAt = min(c.gangsAt, q.born+gangLate)
				}
			}
			u.handBack(h, back, reasonGangLate)
		}
		u.tidy()
	}
	if c.gangsAt != never {
		c.alarm(c.gangsAt)
	}
}

// shut ends a run that was never passed to the engine. endShut reports the end later.
func (c *machine) shut(p Piece) {
	c.shuts = append(c.shuts, p)
	c.alarm(c.now)
}

// endShut reports the runs that shut has ended as cancelled.
func (c *Core) endShut() {
	for p, ok := c.nextShut(); ok; p, ok = c.nextShut() {
		c.finished(Finished{Piece: p, State: task.Cancelled})
	}
}
