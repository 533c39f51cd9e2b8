package core

import (
	"hash"
	"slices"
	"time"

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
	*stepContext // the step, the settings, and what has been learnt of run times
	machine      // what this process has for tasks, and who may use it
	home         // the jobs of this process, and how many of their tasks may be out
	holder       // what is held of other homes
	grantor      // what peers hold from here, and which of them offer room
	peerSelector // which peers there are, and whom to ask for work
	peerMetrics  // what is only told: metrics, and stories of other homes' jobs

	reclaimer   reclaimer         // gets cores for jobs that are far below their share
	descendants descendantTracker // the cores that descendants of calls hold

	hedgeCheckAt        time.Duration // when tasks that take long are looked for; never
	deferredAckDeadline time.Duration // when an acknowledgement has waited for its job's owner for too long; never
	wantedEmitted       bool          // the owner knows that peers wait for work
	appetiteCheckAt     time.Duration // when that is looked at next
}

// A home has the jobs of this process.
type home struct {
	*stepContext
	warrantHMAC hash.Hash // of sign: keyed once

	jobLists
	jobs          map[JobID]*job
	jobCount      uint64
	localHolds    *downlink     // what was granted to the process's own cores
	graceHolds    *downlink     // what earlier incarnations may have granted, to any peer
	inGracePeriod bool          // there are jobs of which it has something
	startTime     time.Duration // this process; later by the time that it was frozen

	accounts         map[string]*tenantAccount // by top-level tenant
	competingUntil   time.Duration             // until then its jobs count as competing with others for thieves
	declaredAccounts []*tenantAccount          // of the tenants in Config.Shares

	childJobs    []*job        // that runs may wait for
	gangJobs     []*job        // whose tasks start in gangs
	gatheringJob *job          // that has a gang waiting for its members; nil: none
	nextGatherAt time.Duration // before, no gang gathers
	ceilings     []*ceiling    // of tenants over the whole cluster
	retryDelays  retryHeap     // of tasks that have failed
}

// A holder has what was granted to this process, by channels.
type holder struct {
	*stepContext
	uplinks       map[PeerID]*uplink
	activeUplinks []*uplink  // those that are not asleep
	dirtyUplinks  []*uplink  // that have something to send at the end of the step
	minNewStamp   epochStamp // of what was forgotten of uplinks: new ones begin above
	lastLeashKey  uint64
	gangCheckAt   time.Duration // when members of other homes' gangs have waited for too long here; never
	startRecords  []startRecord // jobs of others, the latest last
}

// A grantor has what peers hold from this process, by channels.
type grantor struct {
	*stepContext
	downlinks                   map[PeerID]*downlink
	activeDownlinks             []*downlink   // those that are not asleep
	dirtyDownlinks              []*downlink   // that have something to send at the end of the step
	offeringPeers               []*downlink   // that have offers here
	expiryCheckAt, limboCheckAt time.Duration // before then no lease of a holder and no limbo ends
	rebalanceAt                 time.Duration // when tasks that wait elsewhere are looked for; never
	pruneLinksAt                time.Duration // when links, of both kinds, are looked at for those to forget
	lastLaneNumber              uint32
	newsCount                   uint64 // News sent
}

// A scout knows the members, and chooses whom to ask.
type peerSelector struct {
	*stepContext
	cluster memberIndex
	thief   thief
	inviter inviter
}

// Counts are what this process tells of its dealings with others.
type peerMetrics struct {
	*stepContext
	steals         stealCounts
	outcomes       outcomeCounts
	transit        transitLogs
	stealLatencies map[uint8]Histogram // by level
	grantedByLevel map[uint8]uint64    // tasks, by level
}

// Stats counts what happened, for metrics. The names are those of the metrics.
type Stats struct {
	DuplicateOutcomes, ForgedOutcomes, LeasesExpired, FrozenSteps, SuspectedSelf uint64
	Granted, Stolen, HandedBack                                                  uint64
}

// Stats returns the counts so far.
func (c *stepContext) Stats() Stats { return c.stats }

// never is a time that does not come.
const never = time.Duration(1<<63 - 1)

// New makes a Core. Its first step should be a Tick.
func New(cfg Config, now time.Duration) *Core {
	if cfg.GiveUp == 0 {
		cfg.GiveUp = defaultGiveUpTimeout
	}
	m := newStepContext(cfg, now)
	c := &Core{
		stepContext:  m,
		home:         home{stepContext: m, jobs: make(map[JobID]*job), accounts: make(map[string]*tenantAccount), localHolds: newDownlink(cfg.ID), graceHolds: newDownlink(""), startTime: now},
		holder:       holder{stepContext: m, uplinks: make(map[PeerID]*uplink), gangCheckAt: never},
		grantor:      grantor{stepContext: m, downlinks: make(map[PeerID]*downlink), expiryCheckAt: never, limboCheckAt: never, rebalanceAt: never},
		peerSelector: peerSelector{stepContext: m},
		peerMetrics:  peerMetrics{stepContext: m, stealLatencies: make(map[uint8]Histogram), grantedByLevel: make(map[uint8]uint64)},
		hedgeCheckAt: never, deferredAckDeadline: never,
	}
	c.cohorts = make(map[cohortKey][]*cohort)
	c.machine = newMachine(m, c)
	c.reclaimer.core, c.descendants.core = c, c
	c.thief.init()
	c.initCeilings()
	c.declareAccounts()
	c.restoreJobs(cfg.Restored)
	return c
}

// Next is when Step wants a Tick, at the latest; ok is false when it waits for nothing.
func (c *stepContext) Next() (at time.Duration, ok bool) { return c.nextTickAt, c.nextTickAt != never }

// Step takes in one event and returns what is to be done about it, in order. The
// slice is good until the next Step. now must not go backwards; it counts while
// the machine is suspended.
func (c *Core) Step(now time.Duration, ev Event) []Effect {
	c.effects = c.effects[:0]
	c.advanceClock(now)
	switch ev := ev.(type) {
	case Tick:
		c.tick(c.isHeartbeatDue())
	case Received:
		c.handleFrame(ev)
		c.coalesceHeartbeats(ev.Frame.Msg)
	case Broken:
		c.handleBrokenLink(ev)
	case Finished:
		c.handleFinished(ev)
	case Curtailed:
		c.handleCurtailed(ev)
	case Submit:
		c.submitJob(ev)
	case Extend:
		c.extendJob(ev)
	case Withhold:
		c.handleWithhold(ev)
	case Release:
		c.releaseWithheld(ev)
	case Adopt:
		c.inheritJob(ev)
	case CancelJob:
		c.cancelJob(ev.Job)
	case CancelTasks:
		c.cancelTasks(ev)
	case Slack:
		c.setBlockedCores(ev.Cores)
	case Spawning:
		c.descendants.handleSpawning(ev)
	case RecallJob:
		c.recallSpan(ev.Job, ev.Span)
	case HedgeTask:
		c.handleHedgeTask(ev)
	case Inputs:
		c.handleInputs(ev)
	case Kept:
		c.handleOwnerReceipt(ev)
	case Rerun:
		c.handleRerun(ev)
	case Marked:
		c.handleGrantMarkWritten(ev.Job)
	case Forget:
		c.forgetJob(ev.Job)
	case Candidates:
		c.thief.updateVictims(c.now, ev.List)
	case UsedElsewhere:
		c.setRemoteUse(ev.List)
	case Members:
		c.setMembers(ev.List)
		c.recheckPlacement()
	case SettlingMembers:
		c.setSettlingMembers(ev.List)
		c.recheckPlacement()
	case Resize:
		c.resize(ev.Cores)
		c.recheckPlacement()
	case Drain:
		c.drain()
	case Backlog:
		c.setBacklog(ev.On)
	case Scarce:
		c.handleLowMemory()
	case Cordon:
		c.setCordon(ev.On)
	case Evict:
		c.evictCommands()
	case Left:
		c.handlePeerLeft(ev.Peer)
	case Unkept:
		if d := c.downlinks[ev.Peer]; d != nil && ev.Piece.Job.Home != c.cfg.ID {
			d.redirectOutcomeToHome(ev.Piece)
		}
	case Down:
		c.handleHomeDown(ev)
	case PauseJob:
		c.handlePause(ev)
	case Restore:
		c.handleRestore(ev)
	case Functions:
		c.setFunctions(ev.Hashes)
	case Proved:
		c.handleProved(ev)
	case Moved:
		c.recordTransfer(ev)
	case Supply:
		c.handleOriginReachable(ev.Job)
	}
	c.finishAbortedRuns()
	c.checkGangs()
	c.recheckStartFailures()
	c.dispatch()
	c.formCohorts()
	c.serveOffers()
	for c.releaseStaleReservations() { // a peer has it, or it cannot start since the last dispatch
		c.dispatch()
	}
	c.reclaimer.runRoundIfDue()
	c.signalPeerDemand()
	c.seekWork()
	c.flushLinks()
	if c.cfg.Check {
		c.assertInvariants()
	}
	return c.effects
}

// tick does what time brings. Each part sets its own next alarm. beats: this node is awake for a heartbeat; see coalesceHeartbeats.
func (c *Core) tick(beats bool) {
	c.nextTickAt = never
	if c.now >= c.offerRecheck.dueAt { // what keeps a task from peers may keep it from this machine, too
		c.recheckEntitlement()
	}
	c.expireHolders()
	c.expireLimboHolds()
	c.checkGracePeriod()
	c.resumeDeferredSets()
	for _, u := range slices.Clone(c.activeUplinks) {
		c.checkLeaseExpiry(u)
		c.checkSilentGrantor(u)
		c.maintainLink(u, beats)
		u.probeHomeIfDue()
		u.returnReclaimed()
	}
	c.activeUplinks = slices.DeleteFunc(c.activeUplinks, func(u *uplink) bool { u.inActiveList = !u.isIdle(); return !u.inActiveList })
	c.checkStealTimeout()
	c.checkInvitations()
	c.descendants.checkExpiry()
	c.checkStragglers()
	c.checkOverdueBatches()
	c.returnLateGangMembers()
	c.returnBlockedBySchedule()
	c.checkRebalance()
	c.returnUntakenTasks()
	c.checkDeferredAcks()
	c.schedulePressureEnd()
	c.releaseDueRetries()
	for _, j := range slices.Clone(c.stoppingJobs) {
		if c.checkStopped(j); j.stopConfirmed {
			c.stoppingJobs.remove(j)
		}
	}
}

func (c *Core) handleFrame(ev Received) {
	if m, ok := ev.Frame.Msg.(Invite); ok && m.Reclaim != nil {
		c.reclaimer.handleInvite(ev.From, m.Reclaim)
		return
	} else if ok && m.Service > 0 {
		c.handleCatchUpInvite(ev.From, m)
		return
	} else if ok {
		c.handleInvite(ev.From, m.Surplus)
		return
	}
	if ev.Up {
		c.handleHolderFrame(ev.From, &ev.Frame)
	} else {
		c.handleGrantorFrame(ev.From, &ev.Frame)
	}
}

// flushLinks sends what was collected during the step.
func (c *Core) flushLinks() {
	for _, d := range c.dirtyDownlinks {
		d.dirty = false
		d.flush()
	}
	c.dirtyDownlinks = c.dirtyDownlinks[:0]
	gathering := c.dirtyUplinks[:0]
	for _, u := range c.dirtyUplinks {
		if u.shouldDelayReport() {
			gathering = append(gathering, u)
			continue
		}
		u.dirty = false
		u.flush()
	}
	c.dirtyUplinks = gathering
}
