package plant

// The checks of testbed/chaos, on real nodes.
var chaosFaults = []fault{
	{
		name: "a node that is lost keeps its tasks",
		file: "steal/core/expire.go",
		old:  "\t\tc.expireHolder(d)\n",
		new:  "\t\td.epochOpen = false\n",
		test: chaosLeases("2"),
		says: "a job hangs",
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

// chaosLeases is one round; its seed says whether a node is lost (even) or cut off.
func chaosLeases(seed string) check {
	return check{folder: "testbed/chaos", run: "TestChaosLeases", root: true, env: []string{"FILCH_CHAOS=1", "FILCH_CHAOS_SEED=" + seed}}
}
