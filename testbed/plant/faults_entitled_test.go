package plant

// entitledFaults are of tasks that start beside those that hold all cores for long.
var entitledFaults = []fault{
	{
		name: "commands hold all cores until they end",
		file: "steal/core/oversubscribe.go",
		old:  "\t\t\tc.oversubscribe(x, may)\n",
		new:  "",
		test: coreTest("TestAJobStartsItsShareBesideLongCommands"),
		says: "0 start beside 4, want 4",
	},
	{
		name: "a job starts beside others without waiting",
		file: "steal/core/oversubscribe.go",
		old:  `c.now-x.entitledSince >= oversubscribeDelay`,
		new:  `true`,
		test: coreTest("TestAJobStartsItsShareBesideLongCommands"),
		says: "start before they have waited",
	},
	{
		name: "a job that came from two peers starts beside itself",
		file: "steal/core/oversubscribe.go",
		old:  ` && c.runCountOfJob(x.jobID) == 0`,
		new:  ``,
		test: coreTest("TestAJobDoesNotStartBesideItself"),
		says: "2 run on one core",
	},
	{
		name: "of several that wait beside a long command none starts",
		file: "steal/core/oversubscribe.go",
		old:  `c.oversub.coresByMode[startOversubscribed] == 0 &&`,
		new:  `false &&`,
		test: coreTest("TestAllWhoWaitBesideALongCommandHaveTheirTurn"),
		says: "have not started after a minute",
	},
	{
		name: "a run with more commands than cores keeps all others waiting",
		file: "steal/core/oversubscribe.go",
		old:  ` + c.oversub.coresByMode[startOverLimit]`,
		new:  ``,
		test: coreTest("TestAJobWithMoreTasksThanCoresLeavesRoomForOthers"),
		says: "waits for its end",
	},
	{
		name: "every small job starts at once",
		file: "steal/core/oversubscribe.go",
		old:  `*wide+0.5 <= share`,
		new:  `*wide < share`,
		test: coreTest("TestManySmallJobsDoNotStartAllAtOnce"),
		says: "run on 4 cores",
	},
	{
		name: "a node whose cores are held fetches nothing that waits for it",
		file: "steal/core/oversubscribe.go",
		old:  `c.placeBusyOffer(u, uint32(2*c.cores))`,
		new:  ``,
		test: coreTest("TestAJobThatWaitsForAHeldNodeStartsThereBesideOthers"),
		says: "0 start, want 1",
	},
	{
		name: "a node whose cores are held gets what others have room for",
		file: "steal/core/oversubscribe.go",
		old:  `out > has && src.tried == nil`,
		new:  `out > has && false`,
		test: coreTest("TestAPeerWithRoomIsServedBeforeOneWhoseCoresAreHeld"),
		says: "run where the core is held",
	},
	{
		name: "two jobs keep a machine oversubscribed after the long commands have ended",
		file: "steal/core/oversubscribe.go",
		old:  `outlasted := x.lastRunStart == 0`,
		new:  `outlasted := true`,
		test: coreTest("TestOversubscriptionEndsWithTheLongCommands"),
		says: "oversubscribed:",
	},
}

func init() { faults["entitled"] = entitledFaults }
