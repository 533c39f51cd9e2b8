package plant

// inputsFaults are about work that goes where its files are.
var inputsFaults = []fault{
	{
		name: "what a thief has is no reason",
		file: "steal/core/victim.go",
		old:  `range j.queuedSpansFor(p) {`,
		new:  `range j.queuedSpansFor("") {`,
		test: coreTest("TestTasksGoWhereTheirFilesAre"),
		says: "a got",
	},
	{
		name: "files travel in no time",
		file: "steal/core/cost.go",
		old:  `files := c.transferRate(s.link.peer).Of(src.missingBytes)`,
		new:  `files := c.transferRate(s.link.peer).Of(0)`,
		test: coreTest("TestFilesThatTravelLongerThanTheQueueStayHome"),
		says: "the thief has the files: false; it got tasks: true",
	},
	{
		name: "a task stays known after its outcome",
		file: "node/carry/locator.go",
		old:  "\tl.removeEnded()\n\tif !slices.Contains(l.peers, p) {",
		new:  "\tif !slices.Contains(l.peers, p) {",
		test: carryTest("TestTheSchedulerLearnsWhoHasTheFilesOfATask"),
		says: "the scheduler knows",
	},
	{
		name: "nothing is fetched ahead of a reader",
		file: "node/carry/prefetch.go",
		old:  "\tif n := a.missesByDir[folder]; n >= dirPrefetchMisses {",
		new:  "\tif n := a.missesByDir[folder]; n < 0 {",
		test: carryTest("TestAReaderWaitsForFewFiles"),
		says: "in any order: waited for",
	},
	{
		name: "a large file is read each time that a peer asks for its pieces",
		file: "node/carry/seeders.go",
		old:  `d, first := of.hashes, of.hashes == nil`,
		new:  `d, first := of.hashes, true`,
		test: carryTest("TestALargeFileIsReadOnceForItsHashes"),
		says: "read 3 times",
	},
	{
		name: "peers say what they have for a single command",
		file: "node/carry/locator.go",
		old:  `if l.notify != nil && len(l.filesByTask) > 1 {`,
		new:  `if l.notify != nil {`,
		test: carryTest("TestTheSchedulerLearnsWhoHasTheFilesOfATask"),
		says: "for a single task",
	},
}

func init() { faults["inputs"] = inputsFaults }
