package plantedfaults

// leaseWorlds is the simulator: clusters of steal/core in virtual time, broken by
// seed. The comment beside a fault's test is the first seed that found it.
var leaseWorlds = check{folder: "testbed/sim", run: "^TestSimulation$"}

// keptSeeds runs the worlds that are kept because they find faults which few others find.
var keptSeeds = check{folder: "testbed/sim", run: "^TestKeptSeeds$"}

// leaseTheme is the simulator with one kind of trouble.
func leaseTheme(name string) check {
	return check{folder: "testbed/sim", run: "^TestThemes$/^" + name + "$"}
}

// coreTest is one test of the state machine by itself.
func coreTest(name string) check {
	return check{folder: "steal/core", run: "^" + name + "$"}
}

// leaseTest is one test of the lease protocol.
func leaseTest(name string) check {
	return check{folder: "steal/internal/lease", run: "^" + name + "$"}
}

// chaosLeases is one round; its seed says whether a node is lost (even) or cut off.
func chaosLeases(seed string) check {
	return check{folder: "testbed/tests/chaos", run: "TestChaosLeases", root: true, env: []string{"FILCH_CHAOS=1", "FILCH_CHAOS_SEED=" + seed}}
}

// leaseFaults make a task run twice, lose its outcome, or let it outlive its lease or its cancellation.
var leaseFaults = []fault{
	{
		name: "an outcome commits without its ticket",
		file: "steal/internal/lease/outcome.go",
		old:  `if !onEdge && !l.acceptsWarrant(d.peer, o.Piece, &o.Warrant) {`,
		new:  `if false {`,
		test: leaseTheme("lies"), // seed 1
		says: "forged:",
	},
	{
		name: "a failure counts whatever else is live",
		file: "steal/internal/lease/outcome.go",
		old:  `case !live || others > 0:`,
		new:  `case !live && others > 99:`,
		test: leaseWorlds, // seed 38
		says: "has failed",
	},
	{
		name: "a task is committed twice",
		file: "steal/internal/lease/outcome.go",
		old:  "l.Stats.DuplicateOutcomes += r.Len()\n\t\t\tcontinue",
		new:  `l.Stats.DuplicateOutcomes += r.Len()`,
		test: leaseWorlds, // seed 6
		says: "is committed twice",
	},
	{
		name: "a silent lease is forgotten",
		file: "steal/internal/lease/expire.go",
		old:  "\t\tl.expireHolder(d)\n",
		new:  "\t\td.epochOpen = false\n",
		test: leaseWorlds, // seed 1
		says: "expiry:",
	},
	{
		name: "a task is queued again while somebody has it",
		file: "steal/internal/lease/job.go",
		old:  `range r.Span.Subtract(out) {`,
		new:  `range r.Span.Subtract(out[:0]) {`,
		test: leaseWorlds, // seed 38
		says: "queued:",
	},
	{
		name: "a late step does not shift the leases of others",
		file: "steal/core/core.go",
		old:  "\t\tc.leases.PostponeDeadlines(late)\n",
		new:  ``,
		test: leaseTest("TestAFrozenGrantorBlamesItself"),
		says: "it takes back what its thief still runs",
	},
	{
		name: "a set is read as if no grant were in flight",
		file: "steal/internal/lease/downlink.go",
		old:  "\tif d.isGrantInFlight(&h, d.lastAppliedGrant) {\n\t\treturn\n",
		new:  "\tif false {\n\t\treturn\n",
		test: leaseTheme("frames"), // seed 15
		says: "taken:",
	},
	{
		name: "no look at the deadline before a start",
		file: "steal/internal/lease/holder.go",
		old:  `return q.lane.isValidAt(h.uplink.Now + left)`,
		new:  `return left >= 0`,
		test: leaseTest("TestNothingStartsAfterItsLease"),
		says: "another starts after the lease",
	},
	{
		name: "a restarted home grants at once what may be held",
		file: "steal/internal/lease/adopt.go",
		old:  `if end := l.startTime + proto.LeaseTTL; l.Now < end {`,
		new:  `if end := l.startTime; l.Now < end {`,
		test: leaseTest("TestARestartedHomeWaitsForWhatItDoesNotKnow"),
		says: "it is started at",
	},
	{
		name: "a restarted home takes an old attempt for the only one",
		file: "steal/internal/lease/homeclaims.go",
		old:  `if j.terms.ForbidsDuplicates() {`,
		new:  `if false {`,
		test: leaseTest("TestARestartedHomeKeepsWaitingForWhatItAdopts"),
		says: "run elsewhere",
	},
	{
		name: "what a middle lent on starts under its next lease",
		file: "steal/internal/lease/lanes.go",
		old:  `if q.lane == lane && q.State == proto.ClaimSub {`,
		new:  `if false {`,
		test: leaseTest("TestWhatAMiddleLentOnEndsWithItsLease"),
		says: "run elsewhere",
	},
	{
		name: "a middle counts what is left of its lease from the grant",
		file: "steal/internal/lease/lanes.go",
		old:  `l.expiresAt-d.ackedBeatAt)`,
		new:  `l.expiresAt-d.Now)`,
		test: leaseTest("TestALeaseIsLentOnWhole"),
		says: "the middle's lease ends in",
	},
	{
		name: "commands of a dead incarnation are granted at once",
		file: "steal/internal/lease/downlink.go",
		old:  `if h.fenced { // its commands`,
		new:  `if false { // its commands`,
		test: keptSeeds, // seed 113
		says: "copies:",
	},
	{
		name: "deadlines do not nest",
		file: "steal/internal/lease/lanes.go",
		old:  `return min(proto.HolderTTL, l.expiresAt-d.ackedBeatAt)`,
		new:  `return proto.HolderTTL`,
		test: leaseTest("TestDeadlinesNest"),
		says: "outlives the middle's",
	},
	{
		name: "Stopped is said while somebody still holds",
		file: "steal/internal/lease/cancel.go",
		old:  "if l.hasHolders(j.id) {\n\t\treturn",
		new:  "if false {\n\t\treturn",
		test: leaseWorlds, // seed 3
		says: "stopped:",
	},
	{
		name: "a loss is charged that was never started",
		file: "steal/internal/lease/retrybudget.go",
		old:  `if !h.StartRecorded {`,
		new:  `if false {`,
		test: leaseTest("TestOnlyWhatBeganIsCharged"),
		says: "is charged 1 losses",
	},
	{
		name: "a suspect starts unasked",
		file: "steal/internal/lease/slots.go",
		old:  `return s.suspect && s.flags&slotStartAllowed == 0`,
		new:  `return false`,
		test: leaseWorlds, // seed 11
		says: "without a record",
	},
	{
		name: "leashes are not extended",
		file: "steal/internal/lease/lanes.go",
		old:  "\tif l.leashKey != 0 {\n\t\tu.Emit(",
		new:  "\tif false {\n\t\tu.Emit(",
		test: leaseTest("TestCommandsRunOnWhenTheirHomeHasEnded"),
		says: "half a minute later its lease ends at",
	},
	{
		name: "who gave up comes back as if nothing had been",
		file: "steal/internal/lease/abandon.go",
		old:  "\tu.session++\n",
		new:  ``,
		test: leaseTest("TestAHolderThatGaveUpComesBackAsNew"),
		says: "granted again before the old lease is over",
	},
	{
		name: "a lease counts from when its acknowledgement comes",
		file: "steal/internal/lease/lanes.go",
		old:  `u.extendLanes(m.Lanes, sent)`,
		new:  `u.extendLanes(m.Lanes, l.Now)`,
		test: leaseTest("TestALeaseCountsFromItsHeartbeat"),
		says: "the lease ends",
	},
	{
		name: "ends do not name the attempt",
		file: "steal/internal/lease/downlink.go",
		old:  "\tparts := d.removeHolds(e.Job, e.Span, func(h *Hold) bool { return h.Attempt == e.Attempt && h.LimboUntil == 0 })\n",
		new:  "\tparts := d.removeHolds(e.Job, e.Span, func(h *Hold) bool { return h.LimboUntil == 0 })\n",
		test: leaseTheme("lies"), // seed 1
		says: "copies:",
	},
	{
		name: "the holder reads older epochs",
		file: "steal/internal/lease/uplink.go",
		old:  ` || f.Epoch != u.epoch {`,
		new:  ` {`,
		test: leaseTest("TestAGrantOfAnOlderEpochStartsNothing"),
		says: "a grant of an older epoch starts a task",
	},
	{
		name: "the holder does not notice that a frame is missing",
		file: "steal/internal/lease/uplink.go",
		old:  `f.Seq != u.lastReceivedSeq+1 && !over {`,
		new:  `false && !over {`,
		test: leaseTest("TestAGrantOfAnOlderEpochStartsNothing"),
		says: "goes on in an epoch of which it lacks a frame",
	},
	{
		name: "a set is acknowledged before its drops",
		file: "steal/internal/lease/downlink.go",
		old:  "\td.flush()\n\tjobs, service :=",
		new:  `	jobs, service :=`,
		test: leaseTest("TestAnAckFollowsTheDropsOfItsSet"),
		says: "acknowledged before what it shows",
	},
	{
		name: "a holder begins no new epoch after its deadline",
		file: "steal/internal/lease/lanes.go",
		old:  "\tif any {\n\t\tl.closeLink(u)\n\t}\n",
		new:  ``,
		test: leaseTest("TestALapsedHolderBeginsANewEpoch"),
		says: "after its lease it sends",
	},
	{
		name: "a holder does not report the tasks that it has killed",
		file: "steal/internal/lease/holder.go",
		old:  "\t\tq.State = proto.ClaimKilled // stays in the set until its end is acknowledged\n\t\treturn true\n",
		new:  "\t\treturn false\n",
		test: leaseTest("TestWhatWasKilledIsShownUntilItIsRecorded"),
		says: "what was killed is not shown",
	},
	{
		name: "a drop erases an outcome",
		file: "steal/internal/lease/cancel.go",
		old:  `return true // an outcome or an end on its way stays until it is recorded`,
		new:  `return q.State == proto.ClaimRunning || q.State == proto.ClaimSub`,
		test: leaseTest("TestADropKeepsWhatIsNotRecorded"),
		says: "is forgotten for a drop",
	},
	{
		name: "claims of an earlier incarnation are dropped",
		file: "steal/internal/lease/homeclaims.go",
		old:  `forged := !l.acceptsWarrant(d.peer, q.Piece, &q.Warrant)`,
		new:  `forged := q.Attempt.Incarnation != l.Config.Incarnation || !l.acceptsWarrant(d.peer, q.Piece, &q.Warrant)`,
		test: leaseTest("TestARestartedHomeTakesWhatItGrantedBefore"),
		says: "what runs is not adopted",
	},
	{
		name: "a new incarnation extends what the old one lent on",
		file: "steal/internal/lease/orphan.go",
		old:  `if was == 0 || was == inc {`,
		new:  `if was != inc {`,
		test: leaseTest("TestANewMiddleDoesNotExtendWhatTheOldLent"),
		says: "is extended by",
	},
	{
		name: "a middle is not shown what went up",
		file: "steal/internal/lease/lanes.go",
		old:  `l.redirectLaneToHome(u, lane, true)`,
		new:  `l.redirectLaneToHome(u, lane, false)`,
		test: keptSeeds,
		says: "attempt:",
	},
	{
		name: "hedges may be of what must not run twice",
		file: "steal/internal/lease/grant.go",
		old:  `return j.terms.MayRunTwice() && len(j.terms.Each) == 0 && j.StateOf(i) == Held`,
		new:  `return j.StateOf(i) == Held`,
		test: leaseWorlds,
		says: "hedge:",
	},
	{
		name: "a lease that has ended goes on when the home has ended, too",
		file: "steal/internal/lease/suspend.go",
		old:  `lane != nil && ev.Since < lane.expiresAt`,
		new:  `lane != nil`,
		test: leaseTest("TestCommandsRunOnWhenTheirHomeHasEnded"),
		says: "without an acknowledgement",
	},
	{
		name: "a restarted home takes what another peer has got since",
		file: "steal/internal/lease/homeclaims.go",
		old:  `forged || j.isOutdatedHolder(d)`,
		new:  `forged`,
		test: leaseTest("TestARestartedHomeTakesNoOutdatedCommand"),
		says: "the outdated command goes on",
	},
	{
		name: "a holder takes its lease for longer than it is",
		file: "steal/internal/proto/types.go",
		old:  `HolderTTL = 7 * time.Second`,
		new:  `HolderTTL = 70 * time.Second`,
		test: chaosLeases("1"),
		says: "ran twice",
	},
	{
		name: "a restarted home node resumes any suspended command",
		file: "steal/internal/lease/suspend.go",
		old:  `return !j.inGrace && !mayHaveMoved`,
		new:  `return !mayHaveMoved`,
		test: leaseTest("TestARestartedHomeResumesNoReplacedCommand"),
		says: "the replaced command resumes",
	},
	{
		name: "a home node without a quorum resumes a command",
		file: "steal/internal/lease/suspend.go",
		old:  `return !j.inGrace && !mayHaveMoved`,
		new:  `return !j.inGrace || mayHaveMoved`,
		test: leaseTest("TestOnlyAHomeWithAQuorumResumesACommand"),
		says: "the command resumes: true",
	},
	{
		name: "the journal vouches for an awaited holder",
		file: "steal/internal/lease/grantmark.go",
		old:  `!d.HoldsNothing() && !d.isAwaited`,
		new:  `!d.HoldsNothing()`,
		test: leaseTest("TestTheJournalDoesNotVouchForAnAwaitedHolder"),
		says: "the replaced command resumes: true",
	},
	{
		name: "every returning command races with its replacement",
		file: "steal/internal/lease/homeclaims.go",
		old:  `return j.terms.MayRace() && q.State`,
		new:  `return q.State`,
		test: leaseTheme("flaps"),
		says: "goes on at",
	},
}
