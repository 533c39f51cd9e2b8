package plant

func futureTest(name string) check { return check{folder: "node/nodetest", run: "^" + name + "$"} }

// futureFaults are about the results of After, and about slow transfers.
var futureFaults = []fault{
	{
		name: "a result that a call has received may change",
		file: "node/after.go",
		old:  `s.used = true`,
		new:  `s.used = false`,
		test: futureTest("TestARecomputedResultMustNotDiffer"),
		says: "and a later call received",
	},
	{
		name: "a node leaves without handing over its results",
		file: "node/internal/retained/store.go",
		old:  `if e.Claimed && !e.handedOver {`,
		new:  `if e.Claimed && e.handedOver {`,
		test: futureTest("TestALeavingNodeHandsOverItsResults"),
		says: "after a graceful shutdown",
	},
	{
		name: "a fetch times out although bytes arrive",
		file: "steal/fetch.go",
		old:  `pending && left > 0 {`,
		new:  `pending && left > fetchStallTimeout {`,
		test: check{folder: "steal", run: "^TestSlowTransfersDoNotTimeOut$"},
		says: "no answer",
	},
}

func init() { faults["futures"] = futureFaults }
