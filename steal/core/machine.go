package core

import (
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
)

// A machine is the local scheduler. It tracks this node's resources and runs, decides which tenant is next, and
// reserves or reclaims resources for it. It knows nothing about jobs, leases or peers: it sees waiting work through
// claimant, and the rest of the Core through board.
type machine struct {
	*moment
	board board // the rest of Core

	runs  map[Piece]*running // pieces that have started and not ended
	shuts []Piece            // runs that ended before they reached the engine
	times map[task.Kind]*KindTimes

	functions []uint32 // FunctionHash of each registered function; empty means any
	draining  bool
	backlog   bool // accept no work from peers
	cordoned  bool // start no tasks

	stock         []resource // capacity and usage of each resource
	cores         int
	freed         bool          // a run has released a named resource since the last call of returned
	curtailAt     time.Duration // when to check for overdue batches, or never
	slack         task.Amount   // cores that functions hold but leave idle
	functionCores task.Amount   // cores that functions hold

	tenants  tenants
	paying   *tenant // the tenant to charge for the task that is being started
	entitled entitled
	yielding yielding
	coming   []*tenant // tenants of jobs with a scheduled start (ahead.go), earliest first
	begun    []*tenant // tenants that have reached their scheduled start
}

// A claimant is the waiting work behind a tenant: a local job, or the held tasks of another home node's job.
type claimant interface {
	pending() bool  // reports whether it has waiting tasks
	ready() bool    // reports whether a task could start if there were room
	most() uint64   // returns how many tasks may run locally at once, ignoring room; 0 unless the job is local
	start() bool    // starts the next task if there is room
	blocked() bool  // reports, after start has failed, whether it is waiting for room
	asked() int     // returns the number of suspects for which StartAsk was sent
	answered() bool // reports whether one of these suspects may start
	reserved()      // notifies it that it is about to get a reservation
}

// A board gives the machine access to the waiting work in the rest of the Core.
type board interface {
	allWaiting() []*tenant // returns the tenants that wait for room, least served first
	startChild() bool      // starts a child task of a local job
	startHeldChild() bool  // starts a child task held for a peer
	startOwedCall() bool   // starts a held call that has waited for its share of the cores
	startOver()            // starts local tasks that may exceed the number of cores

	visitClaims(visit func(*tenant) (tried bool)) // visits allWaiting, skipping visits that would do nothing
	engineDivides(JobID, *Terms) bool             // reports whether calls share workers with another job's children
}

// occupy records a new run and allocates its resources. It reports whether the run must wait for its gang.
func (c *machine) occupy(e Run, came time.Duration) (gated bool) {
	n := c.coresOf(&e.Terms)
	r := &running{cores: n, function: e.Terms.Kind == task.KindFunc, yield: e.Terms.Yield, class: classOf(&e.Terms.Needs), safe: e.Safe, since: c.now, lasts: c.lasts(&e.Terms) * time.Duration(e.Piece.Len()), times: c.timesOf(e.Terms.Kind)}
	r.times.Waits.observe(c.now-came, e.Piece.Len())
	c.pay(r, e.Piece, &e.Terms)
	c.runs[e.Piece] = r
	r.place = c.placeFor(n)
	c.use(r, n)
	c.stir()
	if r.function {
		c.functionCores += n
	}
	c.hold(r, &e.Terms)
	if r.yield > task.YieldBeside {
		c.yielding.runs++
	}
	c.watchRun(e.Piece, r)
	if r.gang = e.Terms.Gang > 0; r.gang {
		gate := e // copy, so that e does not escape to the heap on every start
		r.gate = &gate
	}
	return r.gang
}

func newMachine(m *moment, b board) machine {
	c := machine{moment: m, board: b, runs: make(map[Piece]*running), times: make(map[task.Kind]*KindTimes), curtailAt: never}
	c.equip()
	c.initTenants()
	return c
}

// runOf returns the run of a piece, or nil.
func (c *machine) runOf(p Piece) *running { return c.runs[p] }

// has reports whether a piece is running on this machine.
func (c *machine) has(p Piece) bool { return c.runs[p] != nil }

// halted reports whether a run has been told to stop.
func (c *machine) halted(p Piece) bool { r := c.runs[p]; return r != nil && r.halted }

// startedAt returns when a run started.
func (c *machine) startedAt(p Piece) time.Duration { return c.runs[p].since }

// cutRun shrinks the run of p to part, and returns when the run started.
func (c *machine) cutRun(p, part Piece) (since time.Duration) {
	r := c.runs[p]
	delete(c.runs, p)
	c.runs[part] = r
	return r.since
}

// takenFor returns the reason why the run was stopped in order to requeue its task, or "" if it was not.
func (r *running) takenFor() string { return r.why }

// gated returns the jobs of the gang members that hold resources on this machine while they wait, perhaps for a long
// time, for the rest of their gang.
func (c *machine) gated() (jobs []JobID) {
	for p, r := range c.runs {
		if r.gate != nil {
			jobs = append(jobs, p.Job)
		}
	}
	return jobs
}

// nextShut removes and returns the next run that ended before it reached the engine.
func (c *machine) nextShut() (p Piece, ok bool) {
	if len(c.shuts) == 0 {
		return p, false
	}
	p, c.shuts = c.shuts[0], c.shuts[1:]
	return p, true
}

// lendPiece makes the cores of a run count as free if on is set, and as used otherwise.
func (c *machine) lendPiece(p Piece, on bool) {
	if r := c.runs[p]; r != nil {
		c.lendRun(r, on)
	}
}

// startBeyond starts tasks of a tenant until over cores are in use, even if the machine has fewer.
func (c *machine) startBeyond(x *tenant, over task.Amount) {
	c.entitled.over = over
	for started := true; started; {
		started, _ = c.startOf(x)
	}
	c.entitled.over = 0
}

// unused returns the cores that no run is using. unheld returns the cores that no run holds, which excludes slack.
func (c *machine) unused() task.Amount { return c.stock[ofCores].has - c.inUse() }
func (c *machine) unheld() task.Amount { return c.stock[ofCores].has - c.busy() }

// heldSince returns when a task last started on a free core.
func (c *machine) heldSince() time.Duration { return c.entitled.since }

// keepsCores reports whether cores are reserved for a tenant.
func (c *machine) keepsCores(x *tenant) bool { return c.stock[ofCores].kept == x }

// calmDue sets an alarm for the end of the current memory shortage.
func (c *machine) calmDue() {
	if c.scarce() {
		c.alarm(c.yielding.calmAt)
	}
}

func (x *tenant) want()               { x.leaf.SetWant(true) }
func (x *tenant) capped() *fair.Group { return x.leaf.Capped() }

// returned reports whether a run has released a named resource since the previous call.
func (c *machine) returned() (yes bool) {
	yes, c.freed = c.freed, false
	return yes
}
