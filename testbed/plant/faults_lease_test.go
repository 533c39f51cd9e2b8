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

var leaseFaults = []fault{
	{
		name: "a thief believes that its offer stands where a question has taken its place",
		file: "steal/core/thief.go",
		old:  "\t\tu.offer = ownOffer{}\n\t\tt.withdrawLifelineOffers(c)\n",
		new:  "\t\tu.offer = ownOffer{}\n",
		test: coreTest("TestAnAnsweredQuestionLeavesTheThiefAwake"),
		says: "does not lie at home",
	},
	{
		name: "functions that take longer than expected keep those behind them",
		file: "steal/core/curtail.go",
		old:  `c.emit(Curtail{p})`,
		new:  `_ = p`,
		test: coreTest("TestWhatIsCurtailedMayBeDroppedAlready"),
		says: "is not asked for what has not begun",
	},
	{
		name: "what waits where nobody may get it is not asked for",
		file: "steal/core/rebalance.go",
		old:  `l.queuePiece(&l.pendingRecalls,`,
		new:  `_ = append(l.pendingRecalls,`,
		test: coreTest("TestWhatWaitsElsewhereIsAskedFor"),
		says: "idle beside",
	},
	{
		name: "nobody is invited while others offer room",
		file: "steal/core/offers.go",
		old:  "\t}\n\tc.sendInvitations()\n",
		new:  "\t} else {\n\t\tc.sendInvitations()\n\t}\n",
		test: coreTest("TestTheOneSuitableMemberIsInvited"),
		says: "does not run where it can",
	},
	{
		name: "the answer to a recall is taken for an end",
		file: "steal/core/grantor.go",
		old:  "\t\tc.markStarted(d, e.Piece)\n",
		new:  "\t\tc.markStarted(d, e.Piece)\n\t\td.queuePiece(&d.pendingRecorded, e.Piece)\n",
		test: coreTest("TestAnOutcomeOutlivesTheAnswerToARecall"),
		says: "has forgotten the outcome",
	},
	{
		name: "an offer that waits for a channel is forgotten",
		file: "steal/core/uplink.go",
		old:  "return // an offer that waits for the next epoch still does\n",
		new:  "u.offer = ownOffer{}\n\t\treturn\n",
		test: leaseWorlds,
		says: "does not lie at",
	},
	{
		name: "a channel that is thought to be cut is acknowledged",
		file: "steal/core/grantor.go",
		old:  "\tif d.disconnected {\n",
		new:  "\tif false {\n",
		test: coreTest("TestTheLateEndOfAnOldConnectionIsOvercome"),
		says: "nothing is answered",
	},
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
		name: "a suspect is sub-granted",
		file: "steal/core/victim.go",
		old:  `case src.grant.suspect:`,
		new:  `case false:`,
		test: leaseWorlds, // seed 14
		says: "which is not its home",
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
		test: leaseTheme("restarts"), // seed 20
		says: "copies:",
	},
	{
		name: "a middle runs again what its thief lost",
		file: "steal/core/middle.go",
		old:  "\t\t\tq.state = ClaimLost\n\t\t\tu.queueEnd(end)\n\t\t\treturn true\n",
		new:  "\t\t\tq.state, q.subHolder, q.flags = ClaimUnstarted, \"\", 0\n\t\t\treturn true\n",
		test: leaseWorlds, // seed 14
		says: "attempt:",
	},
	{
		name: "what has ended is not in the set",
		file: "steal/core/uplink.go",
		old:  "\t\t\tq := &h.slots[k]\n\t\t\tall = append(",
		new:  "\t\t\tq := &h.slots[k]\n\t\t\tif q.state == ClaimEnded {\n\t\t\t\tcontinue\n\t\t\t}\n\t\t\tall = append(",
		test: leaseWorlds, // seed 16
		says: "taken:",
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
		name: "a cancelled job's queue stays grantable",
		file: "steal/core/cancel.go",
		old:  "if r.Value != taskCommitted {\n\t\t\t\tc.recordOutcome",
		new:  "if r.Value == taskHeld {\n\t\t\t\tc.recordOutcome",
		test: leaseWorlds, // seed 3
		says: "cancel:",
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
		name: "Stopped forgets those who vanished",
		file: "steal/core/retrybudget.go",
		old:  `if !j.terms.needsFencing() && (!h.suspect || h.startRecorded) {`,
		new:  `if false {`,
		test: coreTest("TestUnconfirmedCancelNamesTheNode"),
		says: "no peer is named",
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
		name: "what waits for a dead middle keeps others from the task",
		file: "steal/core/holder.go",
		old:  `u.state == linkOpen || q.isLive()`,
		new:  `true`,
		test: coreTest("TestEndsThatWaitForADeadMiddleDoNotBlockTheTask"),
		says: "after two minutes the thief holds",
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
		name: "a suspect is granted with others",
		file: "steal/core/victim.go",
		old:  "\t\ts.hasSuspect = suspect\n",
		new:  "",
		test: leaseWorlds, // seed 16
		says: "is not granted alone",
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
		name: "a middle confirms a drop before its thief does",
		file: "steal/core/cancel.go",
		old:  "\t\t\t\tc.forwardDrop(h.pieceOf(q), q)\n\t\t\t}\n\t\t}\n\t\treturn true",
		new:  "\t\t\t\tc.abandonSubGrant(h.pieceOf(q), q)\n\t\t\t\tu.queueEnd(End{Piece: h.pieceOf(q), Kind: EndDropped, Warrant: q.warrant})\n\t\t\t\treturn false\n\t\t\t}\n\t\t}\n\t\treturn true",
		test: keptSeeds,
		says: "stopped:",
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
		name: "an end counts from whoever tells it",
		file: "steal/core/grantor.go",
		old:  "\tparts := d.removeHolds(e.Job, e.Span, func(h *hold) bool { return h.attempt == e.Attempt && h.limboUntil == 0 })\n",
		new:  "\tvar parts []hold\n\tfor _, d := range c.activeDownlinks {\n\t\tparts = append(parts, d.removeHolds(e.Job, e.Span, func(h *hold) bool { return h.attempt == e.Attempt && h.limboUntil == 0 })...)\n\t}\n",
		test: keptSeeds,
		says: "copies:",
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
		name: "work outlives its home for ever",
		file: "steal/core/abandon.go",
		old:  "\tc.abandonGrantor(u)\n}\n\n// abandonGrantor stops",
		new:  "}\n\n// abandonGrantor stops",
		test: leaseWorlds, // seed 13
		says: "clean:",
	},
	{
		name: "a cancel of what has ended tells of it",
		file: "steal/core/cancel.go",
		old:  `if !ended {`,
		new:  `if !ended || true {`,
		test: coreTest("TestACancelOfWhatHasEndedTellsNothing"),
		says: "of a job that had ended",
	},
	{
		name: "lapse: no new epoch after a deadline",
		file: "steal/core/lease.go",
		old:  "\tif any {\n\t\tc.closeLink(u)\n\t}\n",
		new:  "",
		test: coreTest("TestALapsedHolderBeginsANewEpoch"),
		says: "after its lease it sends",
	},
	{
		name: "killed: what was stopped is not shown",
		file: "steal/core/holder.go",
		old:  "\t\t\tq.state = ClaimKilled // stays in the set until its end is acknowledged\n\t\t\treturn true\n",
		new:  "\t\t\treturn false\n",
		test: coreTest("TestWhatWasKilledIsShownUntilItIsRecorded"),
		says: "what was killed is not shown",
	},
	{
		name: "keepend: a drop erases an outcome",
		file: "steal/core/cancel.go",
		old:  `return true // an outcome or an end on its way stays until it is recorded`,
		new:  `return q.state == ClaimRunning || q.state == ClaimSub`,
		test: coreTest("TestADropKeepsWhatIsNotRecorded"),
		says: "is forgotten for a drop",
	},
	{
		name: "oldinc: claims of an earlier incarnation are dropped",
		file: "steal/core/homeclaims.go",
		old:  `forged := !c.verifyWarrant(q.Piece, &q.Warrant)`,
		new:  `forged := q.Attempt.Incarnation != c.cfg.Incarnation || !c.verifyWarrant(q.Piece, &q.Warrant)`,
		test: coreTest("TestARestartedHomeTakesWhatItGrantedBefore"),
		says: "what runs is not adopted",
	},
	{
		name: "oldinc: outcomes of an earlier incarnation do not count",
		file: "steal/core/attempt.go",
		old:  `if !onEdge && !c.verifyWarrant(o.Piece, &o.Warrant) {`,
		new:  `if !onEdge && (o.Attempt.Incarnation != c.cfg.Incarnation || !c.verifyWarrant(o.Piece, &o.Warrant)) {`,
		test: coreTest("TestARestartedHomeTakesWhatItGrantedBefore"),
		says: "ended before the restart true",
	},
	{
		name: "gone: a middle stops what it does not know",
		file: "steal/core/middle.go",
		old:  `d.queuePiece(&d.pendingGones, Piece{q.Job, rest, q.Attempt})`,
		new:  `d.queuePiece(&d.pendingDrops, Piece{q.Job, rest, q.Attempt})`,
		test: coreTest("TestAMiddleThatForgotSendsItsThiefToTheHome"),
		says: "has stopped what it does not know",
	},
	{
		name: "freshinc: a new incarnation extends what the old one lent on",
		file: "steal/core/orphan.go",
		old:  `if was == 0 || was == inc {`,
		new:  `if was != inc {`,
		test: coreTest("TestANewMiddleDoesNotExtendWhatTheOldLent"),
		says: "is extended by",
	},
	{
		name: "oldinc: an answer to a dead process goes to the next",
		file: "steal/send.go",
		old:  ` || !e.Up && c.peerIncarnation != e.Holder`,
		new:  ``,
		test: check{folder: "steal", run: "^TestAnswersToADeadProcessAreNotForTheNext$"},
		says: "is sent what was meant for the old one",
	},
}

// coreTest is one test of the state machine by itself.
func coreTest(name string) check {
	return check{folder: "steal/core", run: "^" + name + "$"}
}

// whereFaults are about where tasks may run, and proofs.
var whereFaults = []fault{
	{
		name: "On is not looked at",
		file: "exec/task/place.go",
		old:  `if len(b.On) > 0 && !slices.Contains(b.On, id) {`,
		new:  `if false {`,
		test: leaseWorlds,
		says: "where:",
	},
	{
		name: "Avoid is not looked at",
		file: "exec/task/place.go",
		old:  `if a == id {`,
		new:  `if false {`,
		test: leaseWorlds,
		says: "where:",
	},
	{
		name: "a local task is lent on",
		file: "steal/core/where.go",
		old:  `, Local: w.Local}`,
		new:  `}`,
		test: leaseWorlds,
		says: "where:",
	},
	{
		name: "an unknown function is granted",
		file: "steal/core/where.go",
		old:  `case !hasFunction(o.Functions, t):`,
		new:  `case false:`,
		test: leaseWorlds,
		says: "where:",
	},
	{
		name: "a kind that the peer does not run is granted",
		file: "exec/task/place.go",
		old:  `case !s.Home && !b.kindAccepted(s.Kinds):`,
		new:  `case false:`,
		test: leaseWorlds,
		says: "where:",
	},
	{
		name: "more run than the job allows",
		file: "steal/core/where.go",
		old:  `n = min(n, most-min(most, j.concurrentTasks()))`,
		new:  `n = min(n, most)`,
		test: leaseWorlds,
		says: "most:",
	},
	{
		name: "a paused job starts",
		file: "steal/core/where.go",
		old:  `if j.paused {`,
		new:  `if false {`,
		test: leaseWorlds,
		says: "paused:",
	},
	{
		name: "a directory is not asked for",
		file: "steal/core/victim.go",
		old:  `return s.link.checkDirProof(src.job.id, t)`,
		new:  `return ""`,
		test: leaseWorlds,
		says: "directory",
	},
	{
		name: "a middle does not ask for a directory",
		file: "steal/core/victim.go",
		old:  `return s.link.checkDirProof(src.held.id, t)`,
		new:  `return ""`,
		test: leaseWorlds,
		says: "directory",
	},
	{
		name: "any proof is good",
		file: "steal/core/prove.go",
		old:  `case !hmac.Equal(want[:], m.MAC[:]):`,
		new:  `case m.MAC == want && false:`,
		test: leaseTheme("lies"),
		says: "does not have the directory",
	},
	{
		name: "a proof outlives its epoch",
		file: "steal/core/grantor.go",
		old:  `d.offers, d.refusals, d.dirProofs = nil, nil, nil`,
		new:  `d.offers, d.refusals = nil, nil`,
		test: leaseWorlds,
		says: "has not proven",
	},
}

// fairFaults are about whose task starts next.
var fairFaults = []fault{
	{
		name: "nice does not matter",
		file: "steal/core/tenants.go",
		old:  "\treturn w\n",
		new:  "\treturn w*0 + 1024\n",
		test: coreTest("TestOwnWorkBesidePeers"),
		says: "of the node, want",
	},
	{
		name: "a task pays for one core, however many it has",
		file: "steal/core/tenants.go",
		old:  `time.Duration(float64(max(0, ran-r.chargedTime)) * r.costPerSecond)`,
		new:  `max(0, ran-r.chargedTime)`,
		test: coreTest("TestWideTasksPayForTheirCores"),
		says: "three cores for 100 ms",
	},
}

// thiefFaults are about whom to ask and whom to give.
var thiefFaults = []fault{
	{
		name: "who invites is outbid by who has more",
		file: "steal/core/candidates.go",
		old:  "b.hasInvited, b.isBelowShare = true, false",
		new:  "b.isBelowShare = false",
		test: coreTest("TestInvitationIsNotOutbid"),
		says: "of the other home",
	},
	{
		name: "a report of no use takes the outputs of the next",
		file: "steal/outputstore.go",
		old:  `if x.claimCount--; x.claimCount > 0 {`,
		new:  `if x.claimCount--; x.claimCount > 99 {`,
		test: check{folder: "steal", run: "TestOutputsThatCameTwice"},
		says: "leaves nothing to the second",
	},
	{
		name: "outputs go with the word that a piece went up",
		file: "steal/run.go",
		old:  `range append(held, core.Span{Lo: p.Hi, Hi: p.Hi}) {`,
		new:  `range append(held[:0], core.Span{Lo: p.Hi, Hi: p.Hi}) {`,
		test: check{folder: "steal", run: "TestRecordedKeepsOutputsOfWhatIsHeld"},
		says: "of what is held are gone",
	},
	{
		name: "a task moves although it starts sooner where it is",
		file: "steal/core/victim.go",
		old:  `if n = min(n, s.tasksSoonerAtThief(src, e)); n == 0 {`,
		new:  `if n == 0 {`,
		test: coreTest("TestATaskStaysWhereItStartsSooner"),
		says: "round trip 400ms",
	},
	{
		name: "whom a peer without work names is not asked",
		file: "steal/core/thief.go",
		old:  "\tt.addSuggestedVictims(c, m.Ask)\n",
		new:  "",
		test: coreTest("TestAVictimWithoutWorkNamesOthers"),
		says: "picks",
	},
	{
		name: "nothing is asked ahead",
		file: "steal/core/thief.go",
		old:  `ahead = max(ahead, c.prefetchCount(u, c.estimator.meanRunTime(&h.terms)))`,
		new:  `_ = ahead`,
		test: coreTest("TestWorkGoesBackToItsLender"),
		says: "the thief held",
	},
	{
		name: "a standing offer goes on to say that no core is free",
		file: "steal/core/thief.go",
		old:  `t.lifelineOffer != 0 && (t.lifelineOfferBusy && c.freeCores() > 0 || `,
		new:  `t.lifelineOffer != 0 && (`,
		test: check{folder: "steal/core", run: "TestStandingOfferSaysThatACoreIsFree"},
		says: "its last offer is",
	},
	{
		name: "hedges may be of what must not run twice",
		file: "steal/core/hedge.go",
		old:  `out != 1 || j.terms.forbidsDuplicates() || j.paused`,
		new:  `out != 1 || j.paused`,
		test: leaseWorlds,
		says: "hedge:",
	},
	{
		name: "home does not hedge",
		file: "steal/core/hedge.go",
		old:  `if j.mayHedge() {`,
		new:  `if false {`,
		test: coreTest("TestSlowLastTaskIsHedged"),
		says: "no second attempt",
	},
	{
		name: "an invitation is not backed off",
		file: "steal/core/invite.go",
		old:  `v.backoff = min(max(2*v.backoff, minInviteInterval), maxInviteInterval)`,
		new:  `v.backoff = minInviteInterval`,
		test: coreTest("TestSuitableMembersAreInvited"),
		says: "invitations in a minute",
	},
	{
		name: "a stranger's invitation is believed",
		file: "steal/core/invite.go",
		old:  `!ok || surplus <= 0 {`,
		new:  `false && ok || surplus <= 0 {`,
		test: coreTest("TestInvitationsOfStrangersAreIgnored"),
		says: "nil pointer dereference", // the world of the test has no such peer
	},
	{
		name: "what nobody asked for is held without a bound",
		file: "steal/core/unsolicited.go",
		old:  `return unasked && u.unsolicitedTasks()+p.Len() > maxUnsolicitedTasks`,
		new:  `return false`,
		test: coreTest("TestUnaskedGrantsAreBounded"),
		says: "of a thousand unasked tasks 1000 are held",
	},
}

func init() {
	faults["lease"], faults["where"], faults["fair"], faults["thief"] = leaseFaults, whereFaults, fairFaults, thiefFaults
}
