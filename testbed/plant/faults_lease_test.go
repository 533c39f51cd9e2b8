package plant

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

// chaosLeases is one round; its seed says whether a node is lost (even) or cut off.
func chaosLeases(seed string) check {
	return check{folder: "testbed/chaos", run: "TestChaosLeases", root: true, env: []string{"FILCH_CHAOS=1", "FILCH_CHAOS_SEED=" + seed}}
}

// leaseFaults make a task run twice, lose its outcome, or let it outlive its lease or its cancellation.
var leaseFaults = []fault{
	{
		name: "an outcome commits without its ticket",
		file: "steal/core/attempt.go",
		old:  `if !onEdge && !c.verifyWarrant(o.Piece, &o.Warrant) {`,
		new:  `if false {`,
		test: leaseTheme("lies"), // seed 1
		says: "forged:",
	},
	{
		name: "a failure counts whatever else is live",
		file: "steal/core/attempt.go",
		old:  `case !live || others > 0:`,
		new:  `case !live && others > 99:`,
		test: leaseWorlds, // seed 38
		says: "has failed",
	},
	{
		name: "a task is committed twice",
		file: "steal/core/attempt.go",
		old:  "c.stats.DuplicateOutcomes += r.Len()\n\t\t\tcontinue",
		new:  "c.stats.DuplicateOutcomes += r.Len()",
		test: leaseWorlds, // seed 6
		says: "is committed twice",
	},
	{
		name: "a silent lease is forgotten",
		file: "steal/core/expire.go",
		old:  "\t\tc.expireHolder(d)\n",
		new:  "\t\td.epochOpen = false\n",
		test: leaseWorlds, // seed 1
		says: "expiry:",
	},
	{
		name: "a task is queued again while somebody has it",
		file: "steal/core/home.go",
		old:  `range r.Span.subtract(out) {`,
		new:  `range r.Span.subtract(out[:0]) {`,
		test: leaseWorlds, // seed 38
		says: "queued:",
	},
	{
		name: "a late step does not shift the leases of others",
		file: "steal/core/lag.go",
		old:  "\t\tc.postponeDeadlines(late)\n",
		new:  "",
		test: coreTest("TestAFrozenGrantorBlamesItself"),
		says: "it takes back what its thief still runs",
	},
	{
		name: "a set is read as if no grant were in flight",
		file: "steal/core/grantor.go",
		old:  "\tif d.isGrantInFlight(&h, d.lastAppliedGrant) {\n\t\treturn\n",
		new:  "\tif false {\n\t\treturn\n",
		test: leaseTheme("frames"), // seed 15
		says: "taken:",
	},
	{
		name: "no look at the deadline before a start",
		file: "steal/core/holder.go",
		old:  `return q.lane.isValidAt(c.now + left)`,
		new:  `return left >= 0`,
		test: coreTest("TestNothingStartsAfterItsLease"),
		says: "another starts after the lease",
	},
	{
		name: "a restarted home grants at once what may be held",
		file: "steal/core/adopt.go",
		old:  `if end := c.startTime + LeaseTTL; c.now < end {`,
		new:  `if end := c.startTime; c.now < end {`,
		test: coreTest("TestARestartedHomeWaitsForWhatItDoesNotKnow"),
		says: "it is started at",
	},
	{
		name: "a restarted home takes an old attempt for the only one",
		file: "steal/core/homeclaims.go",
		old:  `if j.terms.forbidsDuplicates() {`,
		new:  `if false {`,
		test: coreTest("TestARestartedHomeKeepsWaitingForWhatItAdopts"),
		says: "run elsewhere",
	},
	{
		name: "what a middle lent on starts under its next lease",
		file: "steal/core/lease.go",
		old:  `if q.lane == l && q.state == ClaimSub {`,
		new:  `if false {`,
		test: coreTest("TestWhatAMiddleLentOnEndsWithItsLease"),
		says: "run elsewhere",
	},
	{
		name: "a middle counts what is left of its lease from the grant",
		file: "steal/core/lease.go",
		old:  `l.expiresAt-d.ackedBeatAt)`,
		new:  `l.expiresAt-d.core.now)`,
		test: coreTest("TestALeaseIsLentOnWhole"),
		says: "the middle's lease ends in",
	},
	{
		name: "commands of a dead incarnation are granted at once",
		file: "steal/core/grantor.go",
		old:  `if h.fenced { // its commands`,
		new:  `if false { // its commands`,
		test: keptSeeds, // seed 113
		says: "copies:",
	},
	{
		name: "deadlines do not nest",
		file: "steal/core/lease.go",
		old:  `return min(HolderTTL, l.expiresAt-d.ackedBeatAt)`,
		new:  `return HolderTTL`,
		test: coreTest("TestDeadlinesNest"),
		says: "outlives the middle's",
	},
	{
		name: "Stopped is said while somebody still holds",
		file: "steal/core/cancel.go",
		old:  "if c.hasHolders(j.id) {\n\t\treturn",
		new:  "if false {\n\t\treturn",
		test: leaseWorlds, // seed 3
		says: "stopped:",
	},
	{
		name: "a loss is charged that was never started",
		file: "steal/core/retrybudget.go",
		old:  `if !h.startRecorded {`,
		new:  `if false {`,
		test: coreTest("TestOnlyWhatBeganIsCharged"),
		says: "is charged 1 losses",
	},
	{
		name: "a suspect starts unasked",
		file: "steal/core/holder.go",
		old:  `if q.suspect && q.flags&slotStartAllowed == 0 {`,
		new:  `if false {`,
		test: leaseWorlds, // seed 11
		says: "without a record",
	},
	{
		name: "leashes are not extended",
		file: "steal/core/lease.go",
		old:  "\tif l.leashKey != 0 {\n\t\tu.emit(",
		new:  "\tif false {\n\t\tu.emit(",
		test: coreTest("TestCommandsRunOnWhenTheirHomeHasEnded"),
		says: "half a minute later its lease ends at",
	},
	{
		name: "who gave up comes back as if nothing had been",
		file: "steal/core/abandon.go",
		old:  "\tu.session++\n",
		new:  "",
		test: coreTest("TestAHolderThatGaveUpComesBackAsNew"),
		says: "granted again before the old lease is over",
	},
	{
		name: "a lease counts from when its acknowledgement comes",
		file: "steal/core/lease.go",
		old:  `u.extendLanes(m.Lanes, sent)`,
		new:  `u.extendLanes(m.Lanes, c.now)`,
		test: coreTest("TestALeaseCountsFromItsHeartbeat"),
		says: "the lease ends",
	},
	{
		name: "ends do not name the attempt",
		file: "steal/core/grantor.go",
		old:  "\tparts := d.removeHolds(e.Job, e.Span, func(h *hold) bool { return h.attempt == e.Attempt && h.limboUntil == 0 })\n",
		new:  "\tparts := d.removeHolds(e.Job, e.Span, func(h *hold) bool { return h.limboUntil == 0 })\n",
		test: leaseTheme("lies"), // seed 1
		says: "copies:",
	},
	{
		name: "the holder reads older epochs",
		file: "steal/core/uplink.go",
		old:  ` || f.Epoch != u.epoch {`,
		new:  ` {`,
		test: coreTest("TestAGrantOfAnOlderEpochStartsNothing"),
		says: "a grant of an older epoch starts a task",
	},
	{
		name: "the holder does not notice that a frame is missing",
		file: "steal/core/uplink.go",
		old:  `f.Seq != u.lastReceivedSeq+1 && !over {`,
		new:  `false && !over {`,
		test: coreTest("TestAGrantOfAnOlderEpochStartsNothing"),
		says: "goes on in an epoch of which it lacks a frame",
	},
	{
		name: "a set is acknowledged before its drops",
		file: "steal/core/grantor.go",
		old:  "\td.flush()\n\td.send(Ack{",
		new:  "\td.send(Ack{",
		test: coreTest("TestAnAckFollowsTheDropsOfItsSet"),
		says: "acknowledged before what it shows",
	},
	{
		name: "a holder begins no new epoch after its deadline",
		file: "steal/core/lease.go",
		old:  "\tif any {\n\t\tc.closeLink(u)\n\t}\n",
		new:  "",
		test: coreTest("TestALapsedHolderBeginsANewEpoch"),
		says: "after its lease it sends",
	},
	{
		name: "a holder does not report the tasks that it has killed",
		file: "steal/core/holder.go",
		old:  "\t\t\tq.state = ClaimKilled // stays in the set until its end is acknowledged\n\t\t\treturn true\n",
		new:  "\t\t\treturn false\n",
		test: coreTest("TestWhatWasKilledIsShownUntilItIsRecorded"),
		says: "what was killed is not shown",
	},
	{
		name: "a drop erases an outcome",
		file: "steal/core/cancel.go",
		old:  `return true // an outcome or an end on its way stays until it is recorded`,
		new:  `return q.state == ClaimRunning || q.state == ClaimSub`,
		test: coreTest("TestADropKeepsWhatIsNotRecorded"),
		says: "is forgotten for a drop",
	},
	{
		name: "claims of an earlier incarnation are dropped",
		file: "steal/core/homeclaims.go",
		old:  `forged := !c.verifyWarrant(q.Piece, &q.Warrant)`,
		new:  `forged := q.Attempt.Incarnation != c.cfg.Incarnation || !c.verifyWarrant(q.Piece, &q.Warrant)`,
		test: coreTest("TestARestartedHomeTakesWhatItGrantedBefore"),
		says: "what runs is not adopted",
	},
	{
		name: "a new incarnation extends what the old one lent on",
		file: "steal/core/orphan.go",
		old:  `if was == 0 || was == inc {`,
		new:  `if was != inc {`,
		test: coreTest("TestANewMiddleDoesNotExtendWhatTheOldLent"),
		says: "is extended by",
	},
	{
		name: "a middle is not shown what went up",
		file: "steal/core/lease.go",
		old:  `c.redirectLaneToHome(u, l, true)`,
		new:  `c.redirectLaneToHome(u, l, false)`,
		test: keptSeeds,
		says: "attempt:",
	},
	{
		name: "hedges may be of what must not run twice",
		file: "steal/core/hedge.go",
		old:  `isRunning && j.terms.mayRunTwice() &&`,
		new:  `isRunning &&`,
		test: leaseWorlds,
		says: "hedge:",
	},
	{
		name: "a lease that has ended goes on when the home has ended, too",
		file: "steal/core/suspend.go",
		old:  `l != nil && ev.Since < l.expiresAt`,
		new:  `l != nil`,
		test: coreTest("TestCommandsRunOnWhenTheirHomeHasEnded"),
		says: "without an acknowledgement",
	},
	{
		name: "a restarted home takes what another peer has got since",
		file: "steal/core/homeclaims.go",
		old:  `forged || j.isOutdatedHolder(d)`,
		new:  `forged`,
		test: coreTest("TestARestartedHomeTakesNoOutdatedCommand"),
		says: "the outdated command goes on",
	},
	{
		name: "a holder takes its lease for longer than it is",
		file: "steal/core/types.go",
		old:  `HolderTTL = 7 * time.Second`,
		new:  `HolderTTL = 70 * time.Second`,
		test: chaosLeases("1"),
		says: "ran twice",
	},
}
