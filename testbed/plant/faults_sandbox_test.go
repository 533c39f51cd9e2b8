package plant

// sandboxTest is a test of commands with files on demand.
func sandboxTest(run string) check { return check{folder: "exec/view", run: run} }

// storeTest is a test of the store that these files come from.
func storeTest(run string) check { return check{folder: "node/store", run: run} }

// sandboxFaults are of files on demand and of the store.
var sandboxFaults = []fault{
	{
		name: "commands find the folder of their home by relative paths only",
		file: "exec/view/hostroot_linux.go",
		old:  `if needed := holder.Hides(c.Dir); needed != "" {`,
		new:  `if needed := holder.Hides(c.Dir); needed != "/" {`,
		test: sandboxTest("TestAFolderStandsAtItsPath"),
		says: "prints",
	},
	{
		name: "a folder hides what programs need",
		file: "exec/view/holder/hostroot_linux.go",
		old:  `if Hides(at) != "" {`,
		new:  `if false {`,
		test: sandboxTest("TestFilesStandBesideThoseOfTheMachine"),
		says: `want "/no-such-home`,
	},
	{
		name: "a link out of the folder leads to the node's files",
		file: "node/carry/sanitize.go",
		old:  `if next == ".." {`,
		new:  `if false {`,
		test: carryTest("TestWhatOfAListIsShown"),
		says: "links out",
	},
	{
		name: "a command changes one of several names of a file",
		file: "exec/view/sources_linux.go",
		old:  `if was && i.original.Nlink > 1 {`,
		new:  `if false {`,
		test: check{folder: "exec/view", run: "^TestACommandThatNeedsMoreRunsAtHome$", root: true},
		says: "mv c n: needs []",
	},
	{
		name: "a log that has grown at home is no file to append to",
		file: "node/carry/machineclient.go",
		old:  `appends && a.err != nil &&`,
		new:  `false && appends &&`,
		test: carryTest("TestALogGrowsWhileACommandRuns"),
		says: "has changed",
	},
	{
		name: "a piece gets its name before it is whole",
		file: "node/store/file.go",
		old:  `f, err := create(filepath.Join(s.path(tempDirName), strconv.FormatInt(s.tempCounter.Add(1), 10)))`,
		new:  `f, err := os.Create(path)`,
		test: storeTest("TestKilledAtAnyMoment"),
		says: "other bytes",
	},
	{
		name: "the store deletes what was used last",
		file: "node/store/store.go",
		old:  `oldest := s.idle.Front()`,
		new:  `oldest := s.idle.Back()`,
		test: storeTest("TestTheOldestGoesFirst"),
		says: "want abde",
	},
	{
		name: "room that is reserved is given away",
		file: "node/store/file.go",
		old:  "\ts.usedBytes += need\n",
		new:  "\ts.usedBytes += 0 * need\n",
		test: storeTest("TestReservedRoomIsTaken"),
		says: "both tasks may fetch half",
	},
	{
		name: "pieces that are not synced outlive a power failure",
		file: "node/store/store.go",
		old:  `if !synced && !ranOn {`,
		new:  `if false {`,
		test: storeTest("TestAfterARestart"),
		says: "after a power failure missing",
	},
}
