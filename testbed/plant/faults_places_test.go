package plant

// placeWorlds are simulated clusters in which jobs prefer nodes and have rates.
var placeWorlds = check{folder: "testbed/sim", run: "^TestThemes$/^places$"}

// placesFaults are of which nodes get tasks first, and how fast these start.
var placesFaults = []fault{
	{
		name: "what a home grants uses up no turns",
		file: "steal/core/home.go",
		old:  "\tj.consumeRateTokens(n)\n",
		new:  "\tif n > 1 {\n\t\tj.consumeRateTokens(n)\n\t}\n",
		test: placeWorlds,
		says: "rate: ",
	},
	{
		name: "a pause saves up turns",
		file: "steal/core/ratelimit.go",
		old:  `j.nextStartAt = max(j.nextStartAt, j.now-rateLimitBurst) +`,
		new:  `j.nextStartAt +=`,
		test: coreTest("TestARateBoundsStartsOverAllNodes"),
		says: "want at most",
	},
	{
		name: "a node takes jobs that do not require the label that it is kept for",
		file: "exec/task/place.go",
		old:  `kept && !slices.Contains(b.Require, label)`,
		new:  `kept && len(b.Require) > 0 && !slices.Contains(b.Require, label)`,
		test: placeWorlds,
		says: "is kept for other jobs",
	},
	{
		name: "preferred nodes are not waited for",
		file: "steal/core/prefer.go",
		old:  `until := j.arrivalTime(r.Lo) + preferenceTimeout`,
		new:  `until := j.arrivalTime(r.Lo)`,
		test: coreTest("TestAPreferredNodeComesFirst"),
		says: "want [0 1 0]",
	},
	{
		name: "a job waits for ever for a preferred node",
		file: "steal/core/prefer.go",
		old:  `until := j.arrivalTime(r.Lo) + preferenceTimeout`,
		new:  `until := j.arrivalTime(r.Lo) + 3600*preferenceTimeout`,
		test: coreTest("TestAPreferredNodeComesFirst"),
		says: "later: ",
	},
	{
		name: "tasks are spread without counting those that have ended",
		file: "steal/core/home.go",
		old:  "\tc.countSpreadOutcome(j, o.Host, o.Piece.Len())\n",
		new:  "",
		test: coreTest("TestTasksAreSpreadOverTheValuesOfALabel"),
		says: "two more",
	},
	{
		name: "a node lends licences that an earlier process of it may have lent",
		file: "steal/core/clusterresources.go",
		old:  `if at := c.startTime + LeaseTTL; c.now < at {`,
		new:  `if at := c.startTime + LeaseTTL; false {`,
		test: coreTest("TestLicencesOfTheClusterAreNeverExceeded"),
		says: "before the leases of an earlier process are over",
	},
	{
		name: "licences that jobs have at peers do not count",
		file: "steal/core/clusterresources.go",
		old:  `* task.Amount(n)`,
		new:  `* task.Amount(n/2)`,
		test: placeWorlds,
		says: "licences: ",
	},
}

func init() { faults["places"] = placesFaults }
