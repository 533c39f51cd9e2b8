package plant

// gangsFaults are of tasks that start together or not at all.
var gangsFaults = []fault{
	{
		name: "members of a gang do not wait for the others",
		file: "steal/core/machine.go",
		old:  `if r.isGangMember = e.Terms.Gang > 0; r.isGangMember {`,
		new:  `if r.isGangMember = e.Terms.Gang > 9; r.isGangMember {`,
		test: check{folder: "testbed/sim", run: "^TestThemes$/^gangs$"},
		says: "gang: ",
	},
	{
		name: "a gang runs on without a member that is lost",
		file: "steal/core/gang.go",
		old:  `broken := j.countQueued(s) > 0`,
		new:  `broken := j.countQueued(s) > 1`,
		test: coreTest("TestAGangThatLosesAMemberStartsAnewAsAWhole"),
		says: "runs on without",
	},
	{
		name: "an old gang gives up as soon as a young one",
		file: "steal/core/gang.go",
		old:  `(c.now-g.waitingSince)/4)`,
		new:  `(c.now-g.waitingSince)/4000)`,
		test: coreTest("TestTheOlderOfTwoGangsStartsFirst"),
		says: "later starts first",
	},
	{
		name: "members of a gang are given to nodes that ask for others",
		file: "steal/core/gang.go",
		old:  `f.Amount > 0 && t.Gang > 0`,
		new:  `f.Amount > 0 && t.Gang > 9999`,
		test: coreTest("TestAWaitingGangDoesNotRun"),
		says: "members hold cores, want 2",
	},
	{
		name: "members that wait for their gang are said to run",
		file: "steal/core/gang.go",
		old:  `return j.terms.Gang > 0 && !slices.Contains(j.gang.runningGangs`,
		new:  `return j.terms.Gang > 9 && !slices.Contains(j.gang.runningGangs`,
		test: coreTest("TestAWaitingGangDoesNotRun"),
		says: "are said to run",
	},
	{
		name: "a home tries the next gang at once when one has found too little room",
		file: "steal/core/gang.go",
		old:  `c.nextGatherAt = c.now + c.gatherTimeout(g)`,
		new:  `c.nextGatherAt = c.now`,
		test: coreTest("TestGangsDoNotBlockEachOther"),
		says: "have ended after two minutes",
	},
	{
		name: "a gang gets no more than its share of each node",
		file: "steal/core/oversubscribe.go",
		old:  ` || gang && !c.otherGangOversubscribes(x.jobID) {`,
		new:  ` {`,
		test: coreTest("TestAGangStartsBesideWhatRuns"),
		says: "a gang has not started",
	},
	{
		name: "every gang gets more than its share of a node at once",
		file: "steal/core/oversubscribe.go",
		old:  `if r.isGangMember && r.mode == startOversubscribed`,
		new:  `if false && r.mode == startOversubscribed`,
		test: coreTest("TestGangsBesideOthersDoNotPileUp"),
		says: "run on the 2 cores of",
	},
	{
		name: "a member keeps the next one of its gang from waiting for its share",
		file: "steal/core/gang.go",
		old:  `return id != h.id`,
		new:  `return true`,
		test: coreTest("TestAGangStartsOverANodeThatIsPartlyAtWork"),
		says: "run after two seconds",
	},
	{
		name: "a node that is at work takes no members of gangs",
		file: "steal/core/gang.go",
		old:  "\t\tcores = c.resources[resCores].capacity\n",
		new:  "",
		test: coreTest("TestAGangStartsBesideWhatRuns"),
		says: "a gang has not started",
	},
}

func init() { faults["gangs"] = gangsFaults }
