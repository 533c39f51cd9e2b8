package plant

// wayFaults are about asking by way of near ones.
var wayFaults = []fault{
	{
		name: "everybody asks the source itself",
		file: "steal/core/relay.go",
		old:  `if t.failedTries >= maxStealTries-1 && c.rng.IntN(len(c.cluster.members)) < 2*relayFanout {`,
		new:  `if t.failedTries >= 0 {`,
		test: coreTest("TestTheWayLeadsToTheSource"),
		says: "ask p",
	},
	{
		name: "thieves chase the leftovers of their neighbours",
		file: "steal/core/candidates.go",
		old:  ` || plenty && b.hasOnlyPrefetched()`,
		new:  ` || plenty && false`,
		test: check{folder: "testbed/sim", run: "^TestThievesDoNotChaseLeftovers$"},
		says: "frames per task to look for work",
	},
	{
		name: "a middle asks for nobody else",
		file: "steal/core/thief.go",
		old:  `more = c.deferredDemand()`,
		new:  `more = combinedDemand{}`,
		test: coreTest("TestOneAsksForMany"),
		says: "runs 0 tasks on 2 cores",
	},
	{
		name: "an offer is kept for ever",
		file: "steal/core/relay.go",
		old:  `offerDeferTimeout   = 500 * time.Millisecond`,
		new:  `offerDeferTimeout    = 500 * time.Second`,
		test: coreTest("TestAKeptOfferIsAnswered"),
		says: "silent true: no answer after",
	},
	{
		name: "an offer is kept when its middle has asked in vain",
		file: "steal/core/relay.go",
		old:  `|| t.failedTries > 0 ||`,
		new:  `||`,
		test: coreTest("TestNothingIsKeptAfterATryInVain"),
		says: "after 1 tries in vain",
	},
	{
		name: "those who wait for each other are a circle",
		file: "steal/core/relay.go",
		old:  `if ask == d.peer || !precedesInRelayOrder(source, c.cfg.ID, d.peer) {`,
		new:  `if source == "" {`,
		test: coreTest("TestWaitingMembersFormNoCycle"),
		says: "keeps the speaker's offer",
	},
	{
		name: "who invites is asked by way of others",
		file: "steal/core/relay.go",
		old:  `case !c.isLargeCluster(), ok && best.hasInvited:`,
		new:  `case !c.isLargeCluster():`,
		test: coreTest("TestAnInvitingPeerIsAskedDirectly"),
		says: "for the work of",
	},
	{
		name: "a leaf of the tree of leases asks for others",
		file: "steal/core/relay.go",
		old:  `if t.grantsAtMaxDepth(ask) {`,
		new:  `if false {`,
		test: coreTest("TestNoMiddleAsksForWhatCannotBeLentOn"),
		says: "fed at depth 4",
	},
	{
		name: "a middle forgets what it gathers until there is more",
		file: "steal/core/middle.go",
		old:  "\tu.wakeAt(at)\n\treturn true\n",
		new:  "\treturn true\n",
		test: coreTest("TestAMiddleGathersOutcomes"),
		says: "flush: something for home was not sent",
	},
}

func init() { faults["way"] = wayFaults }
