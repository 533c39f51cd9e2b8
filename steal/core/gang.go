package core

import (
	"fmt"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file implements gang scheduling. The tasks of a job with Terms.Gang form gangs of that many consecutive tasks,
// and either all members of a gang start or none does.
//
// A member acquires its cores and other resources like any task and counts as a run, but is not yet passed to the
// engine (activeRun.runAwaitingGang). Its holder sends StartAsk to the home node. While the home node collects these requests,
// the gang is "gathering". Once all members have asked, it sends StartOK to each, so they start within one message
// delay of each other. If some members have not asked in time (gatherTimeout), the home node drops them all and gathers
// no gang for about as long again, so that other tasks and other home nodes' gangs get the cores. The timeout grows
// with the gang's age and is slightly random, and a home node gathers only one gang at a time. Two gangs therefore
// cannot deadlock on each other's resources, and the older gang starts first.
//
// A thief may ask on behalf of other thieves, but gang members are never sub-granted. Offers therefore state how many
// members fit, and the home node invites as many nodes at once as it needs (invite.go).
//
// Only members of the gathering gang may leave the queue. If a member of a started gang returns to the queue for any
// reason, the home node drops the other members, ignores their outcomes, and restarts the gang without charging it. If
// a member already has an outcome, the gang cannot restart as a whole, and the remaining members fail. Members started
// by an earlier incarnation of the home node are dropped too (isGangDisbanded).
//
// A second kind of grant that only reserves cores was rejected. A gated run already holds its cores, memory and
// devices, and ends like any other run.

const (
	// minGatherTimeout is how long the first members of a new gang wait for the rest. Long tasks may hold the cores, so
	// the timeout grows up to maxGatherTimeout. gangRetryDelay is the delay before a disbanded gang collects its
	// members again.
	minGatherTimeout = 3 * time.Second
	maxGatherTimeout = 5 * time.Minute
	gangRetryDelay   = time.Second
	// gangTaskRoomTimeout is how long a member may wait at its holder, for offered cores or for its turn to
	// oversubscribe.
	gangTaskRoomTimeout = 2 * oversubscribeDelay
)

// gangCoresResource is the pseudo-resource in Offer.Free under which a node that runs commands offers cores to gangs.
// Its amount is the node's own free cores plus one thousandth, or 0 if the node sets no limit. Offer.Cores cannot serve
// for this, because it may include other thieves' cores and members are never sub-granted.
const gangCoresResource = "+gang"

// offeredResources returns freeNamedResources plus the cores available to gang members from the given home node. These
// are the free cores, if there are any. Otherwise members start beside the running tasks, and may use all cores except
// the cores of that home node's other members. No cores are offered then while members from another home node wait,
// since their gang may give up.
func (c *machine) offeredResources(home PeerID) []task.Need {
	free := c.freeNamedResources()
	if !slices.Contains(c.cfg.Kinds, task.KindProc) {
		return free
	}
	cores := c.resources[resCores].capacity - c.coresInUse() - c.reservedAmount(resCores)
	if cores <= 0 {
		cores = c.resources[resCores].capacity
		for p, r := range c.runs {
			switch {
			case r.isGangMember && p.Job.Home == home:
				cores -= r.cores
			case r.runAwaitingGang != nil:
				cores = 0
			}
		}
	}
	return append(free, task.Need{Name: gangCoresResource, Amount: 1 + max(0, cores)})
}

// gangCapacity returns how many gang members fit on the offering node. For other tasks there is no limit.
func (o *Offer) gangCapacity(t *Terms) uint64 {
	k := slices.IndexFunc(o.Free, func(f task.Need) bool { return f.Name == gangCoresResource })
	switch {
	case t.Gang > 0 && k < 0:
		return 0
	case t.Gang > 0 && o.Free[k].Amount > 0:
		return uint64((o.Free[k].Amount - 1) / t.Needs.CoresOrOne())
	}
	return 1<<64 - 1
}

// subtractGangCores subtracts the cores of n gang members from the offer.
func (o *Offer) subtractGangCores(t *Terms, n uint64) {
	for k := range o.Free {
		if f := &o.Free[k]; f.Name == gangCoresResource && f.Amount > 0 {
			f.Amount -= t.Needs.CoresOrOne() * task.Amount(n)
		}
	}
}

// gangState is the gang scheduling state of a job.
type gangState struct {
	isGathering         bool   // a gang of the job is collecting its members; only one per home node can (home.gatheringJob)
	gatheringGangNumber uint64 // the index of the gang that is collecting its members
	readyMembers        map[uint64]gangMember
	gatherDeadline      time.Duration // when the gang that is collecting its members stops waiting for them
	nextGatherAt        time.Duration // the earliest time at which a gang of the job may begin to collect its members
	consecutiveTimeouts int           // how many times in a row a gang has failed to collect its members in time
	waitingSince        time.Duration // when the next gang began to wait: at submission, or when its predecessor started
	runningGangs        []uint64      // gangs that have started and not finished
}

// A gangMember is a task of a gang that has acquired its cores and waits for the rest of the gang.
type gangMember struct {
	attempt Attempt
	node    PeerID
}

// gatherTimeout returns how long the first members of a gang wait for the rest: a quarter of the time that the gang has
// waited so far, between minGatherTimeout and maxGatherTimeout. If two gangs each hold part of the capacity, the older
// gang thus tends to keep its part longer and to start first. A jitter of ±10 % breaks ties.
func (c *home) gatherTimeout(g *gangState) time.Duration {
	d := min(max(minGatherTimeout, (c.now-g.waitingSince)/4), maxGatherTimeout)
	return d*9/10 + time.Duration(c.rng.Int64N(int64(d/5)))
}

// gangSpan returns the tasks of a gang.
func (j *job) gangSpan(number uint64) Span {
	n := uint64(j.terms.Gang)
	return Span{number * n, min(j.taskCount, number*n+n)}
}

// nextGang returns the tasks of the gang that is next to leave the queue, even if it may not leave yet.
func (j *job) nextGang() (s Span, ok bool) {
	if j.gang.isGathering {
		return j.gangSpan(j.gang.gatheringGangNumber), true
	}
	for r := range j.queue.Runs() {
		return j.gangSpan(r.Lo / uint64(j.terms.Gang)), true
	}
	return Span{}, false
}

// countQueued returns the number of queued tasks in s.
func (j *job) countQueued(s Span) (n uint64) {
	for _, r := range j.queue.In(s) {
		n += r.Len()
	}
	return n
}

// allowedByGang returns how many of a job's tasks the gang rules allow to leave the queue now.
func (c *home) allowedByGang(j *job) uint64 {
	if j.terms.Gang == 0 {
		return 1<<64 - 1
	}
	g := &j.gang
	s, ok := j.nextGang()
	switch {
	case !ok, j.inGrace, c.gatheringJob != nil && !g.isGathering:
		return 0
	case !g.isGathering && c.now < max(g.nextGatherAt, c.nextGatherAt):
		c.serveOffersAt(max(g.nextGatherAt, c.nextGatherAt))
		return 0
	}
	if n := j.countQueued(s); g.isGathering || n == s.Len() {
		return n
	}
	return 0
}

// wholeGangOrZero returns n, or 0 if n tasks are too few for the whole of a gang that has no member outside the queue
// yet.
func (j *job) wholeGangOrZero(n uint64) uint64 {
	if n == 0 || j.terms.Gang == 0 || j.gang.isGathering {
		return n
	}
	if s, _ := j.nextGang(); n < s.Len() {
		return 0
	}
	return n
}

// beginGathering records that task i has left the queue. The first member of a gang starts the wait for the remaining
// members (gathering), and its timeout.
func (c *home) beginGathering(j *job, i uint64) {
	g := &j.gang
	if j.terms.Gang == 0 || g.isGathering {
		return
	}
	c.gatheringJob = j
	g.isGathering, g.gatheringGangNumber, g.readyMembers = true, i/uint64(j.terms.Gang), make(map[uint64]gangMember)
	g.gatherDeadline = c.now + c.gatherTimeout(g)
	c.wakeAt(g.gatherDeadline)
}

// endGathering ends the wait for the members of the job's gang, so that another gang may collect its members.
func (c *home) endGathering(j *job) {
	j.gang.isGathering, j.gang.readyMembers = false, nil
	c.gatheringJob = nil
	c.serveOffersSoon()
	c.recheckEntitlement()
}

// isFullOfGangMembers reports whether node m already holds as many members of a gang as it has cores for.
func (c *grantor) isFullOfGangMembers(m *Member, s *taskSource) bool {
	d := c.downlinks[m.Peer]
	if s.terms.Gang == 0 || d == nil || m.Cores == 0 { // 0 means that the node has not announced its cores
		return false
	}
	n := uint64(0)
	for _, h := range d.holdsOf(s.jobID()) {
		n += h.Len()
	}
	return n > 0 && task.Amount(n+1)*s.terms.Needs.CoresOrOne() > task.Count(int(m.Cores))
}

// reportGangMemberReady reports to the home node that a gang member has its cores. The member waits until the whole
// gang is ready.
func (c *Core) reportGangMemberReady(e Run) {
	if j := c.jobs[e.Piece.Job]; e.From == "" && j != nil {
		c.handleGangMemberReady(j, e.Piece, c.cfg.ID)
	} else if u := c.uplinks[e.From]; u != nil && u.state == linkOpen {
		u.send(StartAsk{e.Piece})
	}
}

// resendGangStartAsks resends StartAsk for all waiting gang members, in case a request or its answer was lost.
func (u *uplink) resendGangStartAsks() {
	for _, h := range u.jobList {
		if h.terms.Gang == 0 {
			continue
		}
		for k := range h.slots {
			if u.core.isWaitingForGang(h.pieceOf(&h.slots[k])) && !u.core.isHalted(h.pieceOf(&h.slots[k])) {
				u.send(StartAsk{h.pieceOf(&h.slots[k])})
			}
		}
	}
}

// handleGangMemberReady records that a gang member has acquired its cores, and starts the gang if it was the last.
func (c *Core) handleGangMemberReady(j *job, p Piece, at PeerID) {
	g, number := &j.gang, p.Lo/uint64(j.terms.Gang)
	s := j.gangSpan(number)
	if !g.isGathering || g.gatheringGangNumber != number {
		if slices.Contains(g.runningGangs, number) { // the gang has started, so the StartOK for this member was lost
			c.startGangMember(p, at, c.gangHosts(j, s))
		}
		return
	}
	g.readyMembers[p.Lo] = gangMember{p.Attempt, at}
	for i := s.Lo; i < s.Hi; i++ {
		if m, ok := g.readyMembers[i]; !ok || !c.nodeHoldsPiece(m.node, Piece{j.id, Span{i, i + 1}, m.attempt}) {
			return
		}
	}
	ready := g.readyMembers
	g.runningGangs, g.consecutiveTimeouts, g.waitingSince = append(g.runningGangs, number), 0, c.now
	c.endGathering(j)
	hosts := c.gangHosts(j, s)
	for i := s.Lo; i < s.Hi; i++ {
		c.startGangMember(Piece{j.id, Span{i, i + 1}, ready[i].attempt}, ready[i].node, hosts)
	}
}

// startGangMember tells the node at to start a gang member.
func (c *Core) startGangMember(p Piece, at PeerID, hosts []PeerID) {
	if at == c.cfg.ID {
		c.startRunAwaitingGang(p, hosts)
	} else if d := c.downlinks[at]; d != nil && d.epochOpen && !d.disconnected {
		d.send(StartOK{Piece: p, Hosts: hosts})
	}
}

// startHeldGangMember starts a gang member held for another home node. It checks the lease first, because the StartOK
// may have been delayed.
func (c *Core) startHeldGangMember(u *uplink, m *StartOK) {
	h := u.findJob(m.Piece.Job)
	if h == nil || h.terms.Gang == 0 {
		return
	}
	if k := h.searchSlot(m.Piece.Lo); k < len(h.slots) && h.slots[k].attempt == m.Piece.Attempt && c.hasLeaseToStart(h, &h.slots[k]) {
		c.startRunAwaitingGang(m.Piece, m.Hosts)
	}
}

// startRunAwaitingGang passes a gang member that has been waiting for the rest of its gang to the engine.
func (c *machine) startRunAwaitingGang(p Piece, hosts []PeerID) {
	r := c.runs[p]
	if r == nil || r.runAwaitingGang == nil || r.halted || r.preempted {
		return
	}
	e := *r.runAwaitingGang
	e.Hosts, r.runAwaitingGang, r.startedAt = hosts, nil, c.now
	c.emit(e)
}

// nodeHoldsPiece reports whether a node, which may be this node, holds a piece of a local job.
func (c *Core) nodeHoldsPiece(at PeerID, p Piece) bool {
	d := c.downlinks[at]
	if at == c.cfg.ID {
		d = c.localHolds
	}
	return d != nil && d.holdsPiece(p)
}

// gangHosts returns the nodes that hold a gang, in the order of its tasks.
func (c *Core) gangHosts(j *job, s Span) []PeerID {
	hosts := make([]PeerID, s.Len())
	for _, d := range append([]*downlink{c.localHolds}, c.activeDownlinks...) {
		for _, h := range d.holdsOf(j.id) {
			if both, ok := h.intersect(s); ok {
				for i := both.Lo; i < both.Hi; i++ {
					hosts[i-s.Lo] = d.peer
				}
			}
		}
	}
	return hosts
}

// isGangDisbanded reports whether task i belongs to a gang that is neither started nor collecting its members. Holders
// that claim such a task are told to drop it.
func (j *job) isGangDisbanded(i uint64) bool {
	if j.terms.Gang == 0 {
		return false
	}
	number := i / uint64(j.terms.Gang)
	return !slices.Contains(j.gang.runningGangs, number) && !(j.gang.isGathering && j.gang.gatheringGangNumber == number)
}

// checkGangs disbands gangs that have lost a member or timed out.
func (c *Core) checkGangs() {
	if len(c.gangJobs) == 0 {
		return
	}
	c.gangJobs = slices.DeleteFunc(c.gangJobs, func(j *job) bool { return c.jobs[j.id] != j })
	if j := c.gatheringJob; j != nil && (j.done || c.jobs[j.id] != j) {
		c.endGathering(j)
	}
	for _, j := range c.gangJobs {
		if !j.done && !j.inherited && !j.inGrace {
			c.checkJobGangs(j)
		}
	}
}

func (c *Core) checkJobGangs(j *job) {
	g := &j.gang
	for _, number := range slices.Clone(g.runningGangs) {
		s := j.gangSpan(number)
		broken := j.countQueued(s) > 0
		if !broken && j.countCommitted(s) < s.Len() {
			continue
		}
		g.runningGangs = slices.DeleteFunc(g.runningGangs, func(o uint64) bool { return o == number })
		if broken {
			c.disbandGang(j, s)
		}
	}
	if g.isGathering && c.now >= g.gatherDeadline {
		c.nextGatherAt = c.now + c.gatherTimeout(g)
		g.consecutiveTimeouts++
		c.abortGathering(j)
		g.nextGatherAt = c.nextGatherAt + c.jitter(gangRetryDelay)
	} else if g.isGathering {
		c.wakeAt(g.gatherDeadline)
	}
	if s, ok := j.nextGang(); ok && !g.isGathering && j.countCommitted(s) > 0 && j.countQueued(s)+j.countCommitted(s) == s.Len() {
		c.disbandGang(j, s) // the gang was started before this home node restarted
	}
}

// abortGathering disbands the job's gang that is still collecting its members, if there is one.
func (c *Core) abortGathering(j *job) {
	if j.gang.isGathering {
		c.endGathering(j)
		c.disbandGang(j, j.gangSpan(j.gang.gatheringGangNumber))
	}
}

// countCommitted returns the number of committed tasks in s.
func (j *job) countCommitted(s Span) (n uint64) {
	for _, r := range j.state.In(s) {
		if r.Value == taskCommitted {
			n += r.Len()
		}
	}
	return n
}

// disbandGang stops the remaining members of a gang, which restarts once all of them are back in the queue. If a member
// already has an outcome, the remaining members fail instead.
func (c *Core) disbandGang(j *job, s Span) {
	j.gang.nextGatherAt = c.now + c.jitter(gangRetryDelay)
	c.serveOffersAt(j.gang.nextGatherAt)
	if j.countCommitted(s) == 0 {
		j.logEvent(logEntry{Kind: logEnded, Span: s, Peer: c.cfg.ID, Why: "not all tasks of its gang could start, so the whole gang starts again"})
		c.dropHolds(j.id, s)
		return
	}
	for _, r := range j.state.In(s) {
		if r.Value != taskCommitted {
			c.commit(j, Commit{Piece: Piece{Job: j.id, Span: r.Span}, State: task.Failed, Reason: cause.GangBroken})
		}
	}
}

// isWaitingForGang reports whether a task that has left the queue belongs to a gang that has not started.
func (j *job) isWaitingForGang(i uint64) bool {
	return j.terms.Gang > 0 && !slices.Contains(j.gang.runningGangs, i/uint64(j.terms.Gang))
}

// isWaitingForGang reports whether a piece holds its resources and is waiting for the rest of its gang.
func (c *machine) isWaitingForGang(p Piece) bool {
	r := c.runs[p]
	return r != nil && r.runAwaitingGang != nil
}

// gangWaitReason describes why a job's next gang has not started.
func (c *home) gangWaitReason(j *job) string {
	text := fmt.Sprintf("the gang needs room for all %d tasks at once", j.terms.Gang)
	switch g := &j.gang; {
	case g.isGathering:
		text += fmt.Sprintf("; %d have room so far", len(g.readyMembers))
	case c.gatheringJob != nil:
		text += "; another gang is ahead of it"
	case g.consecutiveTimeouts > 0:
		text += fmt.Sprintf("; attempts so far: %d", g.consecutiveTimeouts)
	}
	return text
}

// handBackLateGangMembers hands back gang members that did not find room promptly, because the rest of their gang is
// waiting.
func (c *Core) handBackLateGangMembers() {
	if !c.consumeDeadline(&c.gangCheckAt) {
		return
	}
	holders := c.jobsWaitingForGang()
	for _, u := range c.activeUplinks {
		for _, h := range u.jobList {
			if h.terms.Gang == 0 || h.unstartedCount == 0 {
				continue
			}
			var back []Piece
			held := slices.ContainsFunc(holders, func(id JobID) bool { return id != h.id })
			for _, q := range h.unstartedSlots() {
				if c.now >= q.receivedAt+gangTaskRoomTimeout || held && !c.fits(&h.terms) {
					back = append(back, h.pieceOf(q))
				} else {
					c.gangCheckAt = min(c.gangCheckAt, q.receivedAt+gangTaskRoomTimeout)
				}
			}
			u.handBack(h, back, cause.GangNoRoom)
		}
		u.pruneEmptyJobs()
	}
	if c.gangCheckAt != never {
		c.wakeAt(c.gangCheckAt)
	}
}

// abortRunAwaitingGang ends a gang member that holds its resources but was never passed to the engine. reportAbortedGangRuns
// reports the end later.
func (c *machine) abortRunAwaitingGang(p Piece) {
	c.abortedRuns = append(c.abortedRuns, p)
	c.wakeAt(c.now)
}

// reportAbortedGangRuns reports the gang members that abortRunAwaitingGang has ended as cancelled.
func (c *Core) reportAbortedGangRuns() {
	for p, ok := c.popAbortedRun(); ok; p, ok = c.popAbortedRun() {
		c.handleFinished(Finished{Piece: p, State: task.Cancelled})
	}
}
