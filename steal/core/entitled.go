package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file shares cores that are held by long-running tasks. Commands are not normally preempted, so even the next job
// in line could wait hours for a core. A tenant that is entitled to a core and has had none for entitledAfter therefore
// starts its share of tasks "beside" the running tasks: it oversubscribes the cores, and the kernel divides the CPU
// time.
//
// A tenant's entitlement follows from the weights at each level of the tenant tree (tenants.go): local work against
// peers' work, peers' home nodes against each other, and the jobs of one home node. It is rounded, so that a hundred
// small jobs do not all start at once. Tenants that are entitled to less than half a run take turns, with one
// oversubscribing task at a time. Memory limits and reservations still apply: while cores are reserved for a task, only
// that task may oversubscribe them.
//
// Functions share the engine's workers. A function oversubscribes only while commands hold cores, so that a worker is
// idle, or while the calls of another job spawn children, so that the engine can switch between the jobs at each join.
//
// These rules apply to tasks that are already on this node. A job may also be waiting elsewhere for this particular
// node, for example because of Where.On. Its grantor then invites this node (invite.go), which responds with a standing
// offer marked coresHeld. The grantor answers with a few tasks of each job that has no tasks out on other nodes. A job
// that is far below its share of the cluster reaches this node in the same way (reclaim.go).

const (
	// entitledAfter is how long a tenant waits for a core before its tasks oversubscribe the cores.
	entitledAfter = time.Second
	// entitledEvery is the interval between checks for such tenants while all cores are in use.
	entitledEvery = 100 * time.Millisecond
	// maxBeside limits the cores used by oversubscribing tasks, as a multiple of the machine's cores.
	maxBeside = 3
	// heldFor is how long all cores must have been busy before peers get a coresHeld offer. Short tasks end sooner.
	heldFor = 250 * time.Millisecond
	// invitationLasts is how long a coresHeld offer stays at a peer that grants no tasks.
	invitationLasts = 10 * time.Second
	// coresHeld is the value of Offer.Cores when long-running tasks hold all of the thief's cores.
	coresHeld = -1
)

// entitled is the machine's state for oversubscription.
type entitled struct {
	lookAt time.Duration       // earliest time of the next check for entitled tenants
	beside bool                // the task now being started may oversubscribe the cores
	over   task.Amount         // during startBeyond, the cores that may be in use, if more than the machine has
	since  time.Duration       // when a task last started on a free core
	passes time.Duration       // until then, the next task may replace a finished oversubscribing task at once
	extra  [places]task.Amount // cores used by runs, by place
}

// A place is the reason why a task was allowed to start.
type place uint8

const (
	placeFree   place = iota // a core was free
	placeBeside              // its tenant was entitled to a core
	placeOver                // its job may use more cores than the machine has; see startOver
	places
)

// placeFor returns the place of a task that starts now and needs n cores.
func (c *machine) placeFor(n task.Amount) place {
	switch e := &c.entitled; {
	case c.inUse()+n <= c.stock[ofCores].has:
		e.since = c.now
		return placeFree
	case e.beside:
		return placeBeside
	case e.over > 0:
		return placeOver
	}
	return placeFree
}

// most returns how many cores may be in use once the current task has started.
func (c *machine) most() task.Amount {
	if c.entitled.beside {
		return task.Count(c.cores*(1+maxBeside)) + c.entitled.extra[placeOver]
	}
	return max(c.stock[ofCores].has, c.entitled.over)
}

// startEntitled oversubscribes the cores with tasks of tenants that have waited long enough for their share.
func (c *machine) startEntitled() {
	e := &c.entitled
	if !c.full() || c.cores == 0 || c.settled {
		return
	}
	if c.now < e.lookAt {
		c.alarm(e.lookAt)
		return
	}
	e.lookAt, c.settled = c.now+entitledEvery, true
	c.visitWaiting(func(x *tenant) (tried bool) {
		x.came = cmp.Or(x.came, c.now)
		may := c.hasTurn
		if c.owed(x) {
			may = c.owed
			x.waits = cmp.Or(x.waits, c.now)
		} else {
			x.waits = 0
		}
		if !may(x) {
			return false
		}
		c.stir()
		c.alarm(e.lookAt)
		held := c.now-e.since >= entitledAfter && (c.now < e.passes || c.now-x.came >= entitledAfter)
		if held || x.waits > 0 && (c.board.engineDivides(x.id, x.terms) || c.now < x.beside || c.now-x.waits >= entitledAfter) {
			c.startBeside(x, may)
			return true
		}
		return false
	})
}

// hasTurn reports whether a tenant that is entitled to less than one run may start one anyway. It may if its job has no
// run and no other task is oversubscribing the cores.
func (c *machine) hasTurn(x *tenant) bool {
	return c.entitled.extra[placeBeside] == 0 && x.leaf.TurnsOut() == 0 && c.runsOf(x.id) == 0
}

// startBeside oversubscribes the cores with tasks of x for as long as may(x) holds.
func (c *machine) startBeside(x *tenant, may func(*tenant) bool) {
	x.beside = never
	c.entitled.beside = true
	defer func() { c.entitled.beside = false }()
	for first := true; may(x) && c.hasWorker(x) && (first || x.hasTasks()); first = false {
		c.freezeFor(x)
		if started, _ := c.startOf(x); !started {
			if first { // x may need a resource of a command that was just frozen for it
				c.thawFor(x)
			}
			return
		}
		if x.asked() == 0 {
			c.release(x)
		}
	}
}

// visitWaiting calls visit for the tenants that wait for room, as board.visitClaims does. While cores are reserved for
// a tenant, it visits only that tenant.
func (c *machine) visitWaiting(visit func(*tenant) (tried bool)) {
	if x := c.stock[ofCores].kept; x == nil || c.keptOf(ofCores) <= 0 {
		c.board.visitClaims(visit)
	} else if c.waitsForRoom(x) {
		visit(x)
	}
}

// waitsForRoom reports whether a tenant has a task that could start if there were room.
func (c *machine) waitsForRoom(x *tenant) bool { return c.hasWorker(x) && c.wantsRoom(x) }

// hasWorker reports whether the engine has a worker for a task of the tenant. Commands need no worker.
func (c *machine) hasWorker(x *tenant) bool {
	return x.terms.Kind != task.KindFunc || c.functionCores < c.stock[ofCores].has || c.board.engineDivides(x.id, x.terms)
}

// startsBeside reports whether the task that is starting now is entitled to its core and has not found a free one.
func (c *machine) startsBeside() bool { return c.entitled.beside }

// skipWait lets a tenant oversubscribe the cores at once, because its job has already waited on another node.
func (c *machine) skipWait(x *tenant) {
	x.waits, c.entitled.lookAt = max(1, c.now-entitledAfter), 0
	c.stir()
}

// coresOfJob returns the cores that a job's runs hold on this machine.
func (c *machine) coresOfJob(id JobID) (n task.Amount) {
	for p, r := range c.runs {
		if p.Job == id {
			n += r.cores
		}
	}
	return n
}

// owed reports whether a tenant is entitled to another run. It is if the tenant, or a group that contains it, is at
// least half a run below its weighted share relative to its siblings, or holds less than its guaranteed minimum. A gang
// may need more than its share in order to start at all, so one gang at a time is owed all that it needs, and the
// kernel divides the CPU time. No job is entitled to more cores than the machine has.
func (c *machine) owed(x *tenant) bool {
	x.leaf.SetWant(true) // the tenant may have been set aside, but must count when shares are computed
	wide, same := float64(c.coresOf(x.terms))/float64(task.One), c.runsOf(x.id)
	if c.board.engineDivides(x.id, x.terms) {
		return float64(same+1)*wide <= float64(callsPerWorker*c.cores)
	}
	if float64(same+1)*wide > float64(c.cores) {
		return false
	}
	gang := x.terms.Gang > 0
	if x.leaf.Lacks() != nil || gang && !c.gangBeside(x.id) {
		return true
	}
	inner := x.grouped
	// A tenant may match other tenants' runs beyond its share of the real cores only if one of their runs has outlasted
	// its own last run. Otherwise two jobs that once ran beside each other would keep the machine oversubscribed
	// forever.
	outlasted := x.lastRunStart == 0
	for p, r := range c.runs {
		outlasted = outlasted || p.Job != x.id && r.since < x.lastRunStart
	}
	for share, out := range x.leaf.Levels() {
		if inner {
			inner = false
			continue // the parts of one job do not compete with each other
		}
		has, others := out[0], out[1]
		if same >= 0 { // at the job's level, count all its runs: each grantor's part has its own tenant
			has, others, same = same, has+others-same, -1
			if gang {
				continue // gangs arrive one by one, and each would get only a fraction of its predecessors' runs
			}
		}
		if others > 0 && share < 1 && float64(has)*wide+0.5 <= share/(1-share)*float64(others) && (outlasted || float64(has)*wide+0.5 <= float64(c.cores)*share) {
			return true
		}
	}
	return false
}

// gangBeside reports whether gang members of a job other than id are oversubscribing the cores.
func (c *machine) gangBeside(id JobID) bool {
	for p, r := range c.runs {
		if r.gang && r.place == placeBeside && p.Job != id {
			return true
		}
	}
	return false
}

// runsOf returns the number of a job's runs on this machine.
func (c *machine) runsOf(id JobID) (n int) {
	for p := range c.runs {
		if p.Job == id {
			n++
		}
	}
	return n
}

// endBeside lets the next task of a tenant replace a finished task at once, if the tenant has already waited for its
// share.
func (c *machine) endBeside(x *tenant) {
	if x.beside == 0 {
		return
	}
	if x.leaf.TurnsOut() == 0 {
		x.beside = c.now + entitledEvery
	}
	c.entitled.lookAt, c.entitled.passes = 0, c.now+entitledEvery
	c.stir()
}

// offerBeside leaves a coresHeld offer at a peer that has invited this node, once all cores have been busy for heldFor.
// It withdraws the offer when a core is free, or when the invitation has expired and no tasks are held from the peer.
func (c *Core) offerBeside(u *uplink) {
	if u.offerOccupied(); u.invited == 0 {
		return
	}
	full, at := c.cores > 0 && c.full(), c.heldSince()+heldFor
	over := c.now-u.invited >= invitationLasts && u.empty()
	switch {
	case !full || over:
		if u.offer.tasks > 0 {
			u.takeUp()
		}
		if over {
			u.invited = 0
		}
	case u.offer.n != 0 || u.unstarted() >= maxUnasked: // peers of the first release grant more than requested
	case c.now < at:
		c.alarm(at)
	case len(c.kindsBeside()) > 0:
		c.layAt(u, uint32(2*c.cores)) // one task to run on each core, and one to wait
	}
}

// layAt leaves a standing coresHeld offer for the given number of tasks at one peer.
func (c *Core) layAt(u *uplink, tasks uint32) {
	c.thief.offers++
	u.offer = ask{n: c.thief.offers, standing: true, tasks: tasks}
	if u.state == linkOpen {
		c.sendOffer(u)
	} else {
		c.alarm(max(c.now, u.redialAt))
	}
}

// laidOffer returns the Offer message for an offer made by layAt.
func (c *Core) laidOffer(u *uplink) Offer {
	kinds := c.kindsBeside()
	if len(u.reclaim.occupants) > 0 && u.reclaim.job.Spawns {
		kinds = c.cfg.Kinds // a child may also wait for a brief call to end
	}
	return Offer{N: u.offer.n, Standing: true, Cores: coresHeld, Tasks: u.offer.tasks, Time: maxOfferTime, Occupants: u.reclaim.occupants,
		Memory: c.cfg.Memory, Kinds: kinds, Labels: c.cfg.Labels, Functions: c.functions, Free: c.freeForGangs(u.peer)}
}

// maxOfferTime is an Offer.Time that means no limit, but is small enough not to overflow in sums.
const maxOfferTime = 1 << 60 * time.Nanosecond

// kindsBeside returns the kinds of tasks that could start by oversubscribing the cores.
func (c *machine) kindsBeside() []task.Kind {
	if c.functionCores < c.stock[ofCores].has || c.board.engineDivides(JobID{}, &Terms{Kind: task.KindFunc}) {
		return c.cfg.Kinds
	}
	return slices.DeleteFunc(slices.Clone(c.cfg.Kinds), func(k task.Kind) bool { return k == task.KindFunc })
}

// takeUp withdraws the offer that layAt has left. If that offer had replaced the standing offer at a lifeline, takeUp
// restores the standing offer.
func (u *uplink) takeUp() {
	if u.offer.sent {
		u.send(Withdraw{u.offer.n})
	}
	u.offer = ask{}
	u.core.thief.layAgain(u.core, u)
}

// holdsCores reports whether the peer's pending offer is a coresHeld offer.
func (d *downlink) holdsCores() bool { return len(d.offers) > 0 && d.offers[0].Cores == coresHeld }

// beside returns how many tasks of a source to grant to a peer that has no free core. Tasks qualify if their job is far
// below its share, or if they wait for this peer alone. Peers with free cores first get a little over two round trips
// to take them.
func (s *share) beside(src *source) uint64 {
	c, id, out, has := s.c, src.id(), uint64(0), uint64(0)
	for _, h := range s.d.held(id) {
		has += h.Len()
	}
	for k := range s.parts {
		if s.parts[k].Job == id {
			has += s.parts[k].Len()
		}
	}
	if n := s.reclaimed(src, has); n > 0 || src.stays && c.cores > 0 {
		return n
	}
	since := src.since
	if src.job != nil {
		out, since = src.job.out, src.job.grew
	} else {
		for k := range src.held.slots {
			if q := &src.held.slots[k]; q.state == ClaimRunning || q.state == ClaimSub {
				out += q.Len()
			}
		}
	}
	if src.terms.Gang > 0 {
		out, has = 0, 0 // the offer already excludes the cores of the gang's members at the peer
	}
	// A task that failed to start somewhere may move even if other tasks of its job are running elsewhere.
	elsewhere := out > has && src.tried == nil
	if elsewhere || has >= uint64(s.o.Tasks) {
		return 0
	}
	if at := since + 2*c.rtt(s.d.peer) + waitSlack; c.now < at {
		c.serveAgain(at)
		return 0
	}
	return uint64(s.o.Tasks) - has
}
