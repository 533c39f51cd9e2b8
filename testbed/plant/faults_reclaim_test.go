package plant

// reclaimFaults concern jobs that reclaim cores on other machines, and the cores of descendants.
var reclaimFaults = []fault{
	{
		name: "a job behind long commands gets only its own machine",
		file: "steal/core/core.go",
		old:  "\tc.reclaimer.runRoundIfDue()\n",
		new:  "",
		test: coreTest("TestAShortJobReclaimsItsShareOfTheCluster"),
		says: "want at least 7",
	},
	{
		name: "a job reclaims cores without a bound in the cluster",
		file: "steal/core/reclaim.go",
		old:  `maxReclaimRatio = 0.75`,
		new:  `maxReclaimRatio = 75.0`,
		test: coreTest("TestReclaimingIsBounded"),
		says: "the second job ran up to 16 tasks",
	},
	{
		name: "a nice job reclaims cores from others",
		file: "steal/core/reclaim.go",
		old:  `a.Nice > max(0, o.Nice)`,
		new:  `false`,
		test: coreTest("TestANiceJobReclaimsNothingFromLessNiceJobs"),
		says: "tasks on the shared machines",
	},
	{
		name: "commands of one job from several grantors get a share each",
		file: "steal/core/tenants.go",
		old:  `x.inJobGroup = !x.isLocal &&`,
		new:  `x.inJobGroup = false &&`,
		test: coreTest("TestReclaimingGoesOnWithoutAStoppedPeer"),
		says: "want half of the 12 cores",
	},
	{
		name: "descendants are reported to every grantor",
		file: "steal/core/descendants.go",
		old:  ` && fs.core.uplinkTowardHome(f.root) == u`,
		new:  ``,
		test: coreTest("TestDescendantsAreCountedOnceInACycleOfNodes"),
		says: "want one job with 9 cores",
	},
	{
		name: "children that leave their node count for no job",
		file: "node/childexport.go",
		old:  `t.Child, t.Root = child, key.root`,
		new:  `t.Child = child`,
		test: check{folder: "node", run: "^TestAJobIsChargedForTheCoresOfItsDescendants$"},
		says: "node 0 is charged for",
	},
	{
		name: "calls wait until another job's tree has ended",
		file: "steal/core/descendants.go",
		old:  `return t.Kind == task.KindFunc &&`,
		new:  `return false &&`,
		test: check{folder: "node", run: "^TestFunctionsShareTheCluster$"},
		says: "want about half each",
	},
}

func init() { faults["reclaim"] = reclaimFaults }
