package plant

// missingFaults are of nodes that lack what a job's tasks need.
var missingFaults = []fault{
	{
		name: "a command that could not start here is tried nowhere else",
		file: "steal/core/othernodes.go",
		old:  `return c.mayStartExcluding(j, j.failures.excludedForTried(t))`,
		new:  `return false`,
		test: coreTest("TestANodeWithoutTheProgramLosesNothing"),
		says: "have failed, want 40 and 0",
	},
	{
		name: "a job does not keep away from a node that lacks its program",
		file: "steal/core/othernodes.go",
		old:  `m.avoidedNodes = m.incapableNodes()`,
		new:  `m.avoidedNodes = nil`,
		test: coreTest("TestANodeWithoutTheProgramLosesNothing"),
		says: "which lacks the program, want",
	},
	{
		name: "a task that could not start elsewhere is not tried at home",
		file: "steal/core/othernodes.go",
		old:  ` && !j.hasTriedTaskQueued()`,
		new:  ``,
		test: coreTest("TestANodeWithoutTheProgramLosesNothing"),
		says: "39 are done and",
	},
	{
		name: "a node without cores keeps what no peer takes",
		file: "steal/core/handback.go",
		old:  "\tif c.cores > 0 {",
		new:  "\tif true {",
		test: coreTest("TestANodeWithoutCoresKeepsNothing"),
		says: "want the one that runs",
	},
	{
		name: "a peer that could not fetch a task counts as one without its program",
		file: "steal/core/startfailure.go",
		old:  `return strings.HasPrefix(why, Undescribed)`,
		new:  `return strings.HasPrefix(why, "-")`,
		test: coreTest("TestAPeerThatCouldNotFetchATaskGetsOthers"),
		says: "proc: a peer that missed 1 has run",
	},
	{
		name: "a busy node hands back what could not start where it goes",
		file: "steal/core/recall.go",
		old:  ` || slices.Contains(q.excludedNodes, u.peer)`,
		new:  ``,
		test: coreTest("TestATaskThatCouldNotStartIsTriedAtABusyNodeSoon"),
		says: "hands it back to where it cannot start",
	},
	{
		name: "what could not start here is asked back before it starts at a busy node",
		file: "steal/core/rebalance.go",
		old:  `c.now-h.grantedAt >= otherNodeTimeout`,
		new:  `true`,
		test: coreTest("TestATaskThatCouldNotStartIsTriedAtABusyNodeSoon"),
		says: "is asked for it before it can start there",
	},
}

func init() { faults["missing"] = missingFaults }
