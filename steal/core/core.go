package core

import (
	"hash"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
)

// Config is what a Core is told at its start and never changes.
type Config struct {
	ID          PeerID
	Incarnation uint64   // counted by the driver, on disk before a port is open; from 1
	Key         [32]byte // signs warrants; kept on disk with the identity
	Seed        uint64   // of everything random
	Cores       int
	Guests      func(PeerID) bool // tells homes that are reached by way of their node alone, by their names: runs beside nodes of the first release; nil: there are none
	Kinds       []task.Kind       // that this process runs for others
	PeersNice   int               // −20..19: of all work for peers together, beside the owner's own
	Shares      []task.Share      // of tenants here; one of task.PeersTenant replaces PeersNice
	Labels      []string
	Memory      int64                               // bytes for tasks; 0 means unlimited
	Has         []task.Supply                       // other resources for tasks, each name once
	Crowd       int                                 // members from which on thieves ask by way of near ones; 0 means 64
	GiveUp      time.Duration                       // how long work outlives a silent home; 0 means 10 min
	Restored    []Restored                          // durable jobs, from the journal
	Story       int                                 // lines remembered of a job of ours, if more than a thousand
	Loose       bool                                // outcomes go on the data stream
	Check       bool                                // assert all invariants after every step: costs time in the number of spans
	Log         func(at time.Duration, line string) // for people; may be nil
	Warn        func(line string)                   // is told once of each setting that this process cannot keep; may be nil
}

// Restored is a durable job as the journal knows it after a restart.
type Restored struct {
	Job       JobID
	Terms     Terms
	N         uint64
	Committed []Span
	Withheld  []Span          // that wait for a Release
	Cancelled bool            // by a user; if tasks are open, the home ended while it wrote the cancel, which is completed
	Granted   Granted         // as the last Mark said
	Notes     []Stretch[Note] // as the last Noted of each task said
	Held      string          // why it comes back paused, until a PauseJob; empty: it does not
}

// Core is the part of a node that decides about tasks between nodes: as home, as
// grantor, as holder, as thief and as victim. It is a state machine: its owner
// calls Step with what happened and carries the effects out. It is not safe
// for concurrent use.
type Core struct {
	*moment // the step, the settings, and what has been learnt of run times
	machine // what this process has for tasks, and who may use it
	home    // the jobs of this process, and how many of their tasks may be out
	holder  // what is held of other homes
	grantor // what peers hold from here, and which of them offer room
	scout   // which peers there are, and whom to ask for work
	counts  // what is only told: metrics, and stories of other homes' jobs

	reclaimer reclaimer // gets cores for jobs that are far below their share
	families  families  // the cores that descendants of calls hold

	hedgeAt    time.Duration // when tasks that take long are looked for; never
	receiptsAt time.Duration // when an acknowledgement has waited for its job's owner for too long; never
	wanted     bool          // the owner knows that peers wait for work
	appetiteAt time.Duration // when that is looked at next
}

// A home has the jobs of this process.
type home struct {
	*moment
	mac hash.Hash // of sign: keyed once

	jobLists
	jobs     map[JobID]*job
	jobCount uint64
	local    *downlink     // what was granted to the process's own cores
	grace    *downlink     // what earlier incarnations may have granted, to any peer
	graces   bool          // there are jobs of which it has something
	began    time.Duration // this process; later by the time that it was frozen

	accounts       map[string]*account // by top-level tenant
	contestedUntil time.Duration       // until then its jobs count as competing with others for thieves
	declared       []*account          // of the tenants in Config.Shares

	children  []*job        // that runs may wait for
	ganged    []*job        // whose tasks start in gangs
	gathering *job          // that has a gang waiting for its members; nil: none
	gangRest  time.Duration // before, no gang gathers
	ceilings  []*ceiling    // of tenants over the whole cluster
	rests     rests         // of tasks that have failed
}

// A holder has what was granted to this process, by channels.
type holder struct {
	*moment
	ups        map[PeerID]*uplink
	upOrder    []*uplink // those that are not asleep
	touchedUps []*uplink // that have something to send at the end of the step
	above      stamp     // of what was forgotten of uplinks: new ones begin above
	leashes    uint64
	gangsAt    time.Duration // when members of other homes' gangs have waited for too long here; never
	startables []startable   // jobs of others, the latest last
}

// A grantor has what peers hold from this process, by channels.
type grantor struct {
	*moment
	downs               map[PeerID]*downlink
	downList            []*downlink   // those that are not asleep
	touchedDowns        []*downlink   // that have something to send at the end of the step
	offering            []*downlink   // that have offers here
	expireAt, limboEnds time.Duration // before then no lease of a holder and no limbo ends
	levelAt             time.Duration // when tasks that wait elsewhere are looked for; never
	forgetAt            time.Duration // when links, of both kinds, are looked at for those to forget
	lanes               uint32
	events              uint64 // News sent
}

// A scout knows the members, and chooses whom to ask.
type scout struct {
	*moment
	near    near
	thief   thief
	inviter inviter
}

// Counts are what this process tells of its dealings with others.
type counts struct {
	*moment
	steals  steals
	given   given
	passing passing
	asks    map[uint8]Histogram // by level
	handed  map[uint8]uint64    // tasks, by level
}

// Stats counts what happened, for metrics. The names are those of the metrics.
type Stats struct {
	DuplicateOutcomes, ForgedOutcomes, LeasesExpired, FrozenSteps, SuspectedSelf uint64
	Granted, Stolen, HandedBack                                                  uint64
}

// Stats returns the counts so far.
func (c *moment) Stats() Stats { return c.stats }

// never is a time that does not come.
const never = time.Duration(1<<63 - 1)

// New makes a Core. Its first step should be a Tick.
func New(cfg Config, now time.Duration) *Core {
	if cfg.GiveUp == 0 {
		cfg.GiveUp = giveUpAfter
	}
	m := newMoment(cfg, now)
	c := &Core{
		moment:  m,
		home:    home{moment: m, jobs: make(map[JobID]*job), accounts: make(map[string]*account), local: newDownlink(cfg.ID), grace: newDownlink(""), began: now},
		holder:  holder{moment: m, ups: make(map[PeerID]*uplink), gangsAt: never},
		grantor: grantor{moment: m, downs: make(map[PeerID]*downlink), expireAt: never, limboEnds: never, levelAt: never},
		scout:   scout{moment: m},
		counts:  counts{moment: m, asks: make(map[uint8]Histogram), handed: make(map[uint8]uint64)},
		hedgeAt: never, receiptsAt: never,
	}
	c.cohorts = make(map[cohortKey][]*cohort)
	c.machine = newMachine(m, c)
	c.reclaimer.c, c.families.c = c, c
	c.thief.init()
	c.initCeilings()
	c.declareAccounts()
	c.restore(cfg.Restored)
	return c
}

// Next is when Step wants a Tick, at the latest; ok is false when it waits for nothing.
func (c *moment) Next() (at time.Duration, ok bool) { return c.due, c.due != never }

// Step takes in one event and returns what is to be done about it, in order. The
// slice is good until the next Step. now must not go backwards; it counts while
// the machine is suspended.
func (c *Core) Step(now time.Duration, ev Event) []Effect {
	c.out = c.out[:0]
	c.awake(now)
	switch ev := ev.(type) {
	case Tick:
		c.tick(c.beatIsDue())
	case Received:
		c.receive(ev)
		c.tickWithBeats(ev.Frame.Msg)
	case Broken:
		c.broken(ev)
	case Finished:
		c.finished(ev)
	case Curtailed:
		c.curtailed(ev)
	case Submit:
		c.submit(ev)
	case Extend:
		c.extend(ev)
	case Withhold:
		c.withhold(ev)
	case Release:
		c.letStart(ev)
	case Adopt:
		c.inherit(ev)
	case CancelJob:
		c.cancel(ev.Job)
	case CancelTasks:
		c.cancelTasks(ev)
	case Slack:
		c.setSlack(ev.Cores)
	case Spawning:
		c.families.measured(ev)
	case RecallJob:
		c.recall(ev.Job, ev.Span)
	case HedgeTask:
		c.hedge(ev)
	case Inputs:
		c.inputs(ev)
	case Kept:
		c.ownerHas(ev)
	case Rerun:
		c.rerun(ev)
	case Marked:
		c.marked(ev.Job)
	case Forget:
		c.forget(ev.Job)
	case Candidates:
		c.thief.believe(c.now, ev.List)
	case UsedElsewhere:
		c.usedElsewhere(ev.List)
	case Members:
		c.meet(ev.List)
		c.lookElsewhere()
	case SettlingMembers:
		c.meetSettling(ev.List)
		c.lookElsewhere()
	case Resize:
		c.resize(ev.Cores)
		c.lookElsewhere()
	case Drain:
		c.drain()
	case Backlog:
		c.setBacklog(ev.On)
	case Scarce:
		c.memoryShort()
	case Cordon:
		c.cordon(ev.On)
	case Evict:
		c.evict()
	case Left:
		c.left(ev.Peer)
	case Unkept:
		if d := c.downs[ev.Peer]; d != nil && ev.Piece.Job.Home != c.cfg.ID {
			d.sendUp(ev.Piece)
		}
	case Down:
		c.down(ev)
	case PauseJob:
		c.pause(ev)
	case Restore:
		c.restoreLate(ev)
	case Functions:
		c.learnFunctions(ev.Hashes)
	case Proved:
		c.proved(ev)
	case Moved:
		c.moved(ev)
	case Supply:
		c.supply(ev.Job)
	}
	c.endShut()
	c.steerGangs()
	c.reconsider()
	c.dispatch()
	c.formCohorts()
	c.serve()
	for c.endReservation() { // a peer has it, or it cannot start since the last dispatch
		c.dispatch()
	}
	c.reclaimer.step()
	c.want()
	c.hunt()
	c.flush()
	if c.cfg.Check {
		c.mustHold()
	}
	return c.out
}

// tick does what time brings. Each part sets its own next alarm. beats: this node is awake for a heartbeat; see tickWithBeats.
func (c *Core) tick(beats bool) {
	c.due = never
	if c.now >= c.offers.at { // what keeps a task from peers may keep it from this machine, too
		c.stir()
	}
	c.expireHolders()
	c.endLimbo()
	c.endGrace()
	c.answerHellos()
	for _, u := range slices.Clone(c.upOrder) {
		c.lapseDue(u)
		c.giveUpDue(u)
		c.linkDue(u, beats)
		u.probeDue()
		u.returnReclaimed()
	}
	c.upOrder = slices.DeleteFunc(c.upOrder, func(u *uplink) bool { u.listed = !u.asleep(); return !u.listed })
	c.thiefDue()
	c.inviteDue()
	c.families.due()
	c.hedgeDue()
	c.curtailDue()
	c.returnGangs()
	c.returnTimed()
	c.levelDue()
	c.returnUnlent()
	c.receiptsDue()
	c.calmDue()
	c.endRests()
	for _, j := range slices.Clone(c.stopping) {
		if c.stoppedDue(j); j.stopped {
			c.stopping.remove(j)
		}
	}
}

func (c *Core) receive(ev Received) {
	if m, ok := ev.Frame.Msg.(Invite); ok && m.Reclaim != nil {
		c.reclaimer.invited(ev.From, m.Reclaim)
		return
	} else if ok && m.Service > 0 {
		c.invitedToCatchUp(ev.From, m)
		return
	} else if ok {
		c.invited(ev.From, m.Surplus)
		return
	}
	if ev.Up {
		c.grantorGets(ev.From, &ev.Frame)
	} else {
		c.holderGets(ev.From, &ev.Frame)
	}
}

// running is a piece that the engine has.
type running struct {
	cores     task.Amount
	holds     []holding // of other resources
	price     float64   // of a second, in cores
	function  bool
	halted    bool
	lent      bool // its cores count as free
	place     place
	turn      fair.Turn     // paid ahead; of no job when dispatch did not start it, or while it is frozen or ends for others
	tenant    *tenant       // of that turn; nil: dispatch did not start it
	paid      time.Duration // run time that former turns were settled for
	yield     task.Yield
	frozen    time.Duration // since when; 0: it runs
	frozenFor *tenant       // that has its cores then
	slept     time.Duration // it was frozen
	class     class         // of its memory
	taken     bool          // it ends, and its task starts anew
	why       string        // that is so
	safe      time.Duration // it runs before it may be taken back
	gate      *Run          // it waits for the others of its gang, and the engine does not have it; nil: it does
	gang      bool
	since     time.Duration
	lasts     time.Duration // as it was expected to
	times     *KindTimes    // of its kind
	curtailAt time.Duration // when those of several that have not begun are asked for; 0: not
}

// run starts a piece that came at a time.
func (c *Core) run(e Run, came time.Duration) {
	gated := c.occupy(e, came)
	if gated {
		c.gate(e)
		return
	}
	c.emit(e)
}

// use counts cores that a run takes, or those that it returns.
func (c *machine) use(r *running, cores task.Amount) {
	c.stock[ofCores].used += cores
	c.entitled.extra[r.place] += cores
}

// endRun takes a run away; false when it is over already, since the engine may tell twice. stopped: it did
// not come to its end.
func (c *machine) endRun(p Piece, ran time.Duration, stopped bool) bool {
	r := c.runs[p]
	if r == nil {
		return false
	}
	delete(c.runs, p)
	c.stir() // others may be entitled to more now
	if !r.lent {
		c.use(r, -r.cores)
	}
	if r.function {
		c.functionCores -= r.cores
	}
	c.unhold(r)
	c.limitSlack()
	if ran <= 0 {
		ran = c.now - r.since
	}
	if !stopped {
		r.times.Runs.observe(ran/time.Duration(p.Len()), p.Len())
	}
	c.endTurn(r, ran)
	c.quit(p, r)
	if r.yield > task.YieldBeside {
		c.yielding.runs--
	}
	return true
}

func (c *machine) halt(p Piece) {
	if r := c.runs[p]; r != nil && !r.halted {
		r.halted = true
		if r.gate != nil {
			c.shut(p)
			return
		}
		c.emit(Halt{p})
	}
}

// finished passes the end of a run from the engine to the holder of the piece.
func (c *Core) finished(ev Finished) {
	r := c.runOf(ev.Piece)
	if r != nil && ev.Ran > 0 {
		ev.Ran = max(1, ev.Ran-r.asleep(c.now))
	}
	if ev.Owner {
		c.ranByOwner(ev)
		return
	}
	if !c.endRun(ev.Piece, ev.Ran, ev.State == task.Cancelled) {
		return
	}
	o := Outcome{Piece: ev.Piece, Values: ev.Values, Exceptions: ev.Exceptions, Ran: ev.Ran, Host: c.cfg.ID}
	if ev.State == task.Failed {
		for i := ev.Piece.Lo; i < ev.Piece.Hi; i++ {
			if !slices.ContainsFunc(ev.Exceptions, func(x Exception) bool { return x.Index == i }) {
				o.Exceptions = append(o.Exceptions, Exception{Index: i, State: task.Failed, Exit: ev.Exit, Smell: ev.Smell, Reason: ev.Reason})
			}
		}
	}
	if ev.Piece.Job.Home == c.cfg.ID {
		c.ranAtHome(ev, o, r)
	} else {
		c.ranHere(ev, o, r)
	}
}

// flush sends what was collected during the step.
func (c *Core) flush() {
	for _, d := range c.touchedDowns {
		d.touched = false
		d.flush()
	}
	c.touchedDowns = c.touchedDowns[:0]
	gathering := c.touchedUps[:0]
	for _, u := range c.touchedUps {
		if u.gathers() {
			gathering = append(gathering, u)
			continue
		}
		u.touched = false
		u.flush()
	}
	c.touchedUps = gathering
}
