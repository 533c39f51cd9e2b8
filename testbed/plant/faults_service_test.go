package plant

// contestTest is one case of the large simulation's test of fair shares.
func contestTest(name string) check {
	return check{folder: "testbed/sim", run: "^TestJobsShareTheCluster$/^" + name + "$"}
}

// serviceFaults break the fair shares of the whole cluster. The first two restore the behaviour of release 331f348.
var serviceFaults = []fault{
	{
		name: "a victim grants its oldest job first",
		file: "steal/core/service.go",
		old:  "\t\tc.sortByService(sources)\n",
		new:  "",
		test: contestTest("one-home"),
		says: "starvation:",
	},
	{
		name: "a thief prefers the victim with the most work",
		file: "steal/core/thief.go",
		old:  "\t\tp, t.serviceLimit = t.fairVictim(&c.peerSelector, p)\n",
		new:  "",
		test: contestTest("200-nodes"),
		says: "share: job 0 holds", // invitations to catch up still prevent starvation
	},
	{
		name: "a confined job competes with the full service of its home node",
		file: "steal/core/accounts.go",
		old:  "if !j.isConfined() || a.coresHeld() == 0 {",
		new:  "if true {",
		test: contestTest("confined-to-busy-homes"),
		says: "starvation:",
	},
	{
		name: "a declared tenant has its weight at each home node",
		file: "steal/core/accounts.go",
		old:  "sum += min(own, o.cores)",
		new:  "sum += 0 * o.cores",
		test: contestTest("tenant-at-three-homes"),
		says: "share: job 0 holds",
	},
	{
		name: "a negative nice value takes cores from other home nodes",
		file: "steal/core/accounts.go",
		old:  "return min(1, a.heaviestJob.weight())",
		new:  "return a.heaviestJob.weight()",
		test: coreTest("TestAHomeNodeWeighsAsMuchAsItsHeaviestJob"),
		says: "beside a waiting job of nice -10",
	},
	{
		name: "every thief tries every distant home node",
		file: "steal/core/rivals.go",
		old:  "return t.lastStrangerOfferAt == 0 || now-t.lastStrangerOfferAt >= pause",
		new:  "return pause >= 0",
		test: check{folder: "testbed/sim", run: "^TestSmallHomeNodesStayInTheirRacks$"},
		says: "traffic:",
	},
	{
		name: "long tasks are prefetched while jobs compete",
		file: "steal/core/service.go",
		old:  "c.competingUntil = c.now + victimInfoTTL",
		new:  "c.competingUntil = 0",
		test: coreTest("TestLongTasksAreNotPrefetchedWhileJobsCompete"),
		says: "with 2 jobs",
	},
}
