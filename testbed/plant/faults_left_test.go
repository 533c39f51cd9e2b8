package plant

func init() { faults["left"] = leftFaults }

var leftOutlives = check{folder: "cmd/filch", run: "TestFilesOutliveTheLaptopAndTheirHome"}

// leftFaults are of jobs that are left with another node together with their files.
var leftFaults = []fault{
	{
		name: "an outcome is recorded before members have its files",
		file: "node/internal/jobfiles/replicas.go",
		old:  `feed := l.snapshots.feedOf(l.Head().Files); feed != nil {`,
		new:  `feed := l.snapshots.feedOf(l.Head().Files); feed != nil && false {`,
		test: check{folder: "cmd/filch", run: "TestAnOutcomeWaitsForCopiesOfItsFiles"},
		says: "done without a copy",
	},
	{
		name: "results that a first home has given are taken again from the next one",
		file: "node/internal/jobfiles/delivery.go",
		old:  `case r.ID != 0 && d.job.fetchedIDs[r.ID]:`,
		new:  `case false:`,
		test: leftOutlives,
		says: `the log "1\n2\n1\n2\n`,
	},
	{
		name: "what a command has made at the laptop does not come into the snapshot",
		file: "node/carry/observe.go",
		old:  `	if len(changes) == 0 {`,
		new:  `	if len(changes) >= 0 {`,
		test: check{folder: "cmd/filch", run: "TestACommandThatNeedsTheLaptopRunsThere"},
		says: "the last command has made",
	},
	{
		name: "a machine runs another command under the number of one that it has submitted",
		file: "node/internal/jobfiles/remoterecord.go",
		old:  `is.Line == b.Line && slices.Equal(is.Argv, b.Argv)`,
		new:  `is.Line == b.Line`,
		test: check{folder: "node/internal/jobfiles", run: "TestAMachineRunsOnlyWhatItHasSubmitted"},
		says: "[cat key]",
	},
	{
		name: "a node takes a job with a part that its own disk has damaged",
		file: "node/parts/wire.go",
		old:  `s.dropDamaged(set, all)`,
		new:  `s.dropDamaged(set, nil)`,
		test: check{folder: "node/parts", run: "TestGather"},
		says: `part 2: "bad"`,
	},
	{
		name: "a member deletes a set when its home is silent",
		file: "node/parts/store.go",
		old:  `return !s.Replaced(ctx, name, home, offered)`,
		new:  `return s.Replaced(ctx, name, home, offered)`,
		test: check{folder: "node/parts", run: "TestASetStays"},
		says: "its home is silent",
	},
	{
		name: "what a snapshot gets later is not recorded for its copies",
		file: "node/snapshot/maker.go",
		old:  `|0o400), m.logGrowth(at))`,
		new:  `|0o400), m.logGrowth(path.Dir(at)))`,
		test: check{folder: "node/carry", run: "TestAPackedSnapshotIsTheSame"},
		says: "tool/a",
	},
	{
		name: "small files of a snapshot do not get into the store",
		file: "node/carry/snapshotcopy.go",
		old:  `small = append(small, path)`,
		new:  `small = append(small[:0], path)`,
		test: check{folder: "node/carry", run: "TestASecondSnapshot"},
		says: "bytes that were sent",
	},
	{
		name: "a damaged input with its old size and time is served",
		file: "node/snapshot/contenthash.go",
		old:  `err == nil && bytes.Equal(got.Sum(nil), want.Sum(nil))`,
		new:  `err == nil && !bytes.Equal(nil, want.Sum(nil))`,
		test: check{folder: "node/snapshot", run: "TestDamageIsNeverServed"},
		says: "commands see",
	},
	{
		name: "replicas are updated from a list that nothing checks",
		file: "node/snapshot/growth.go",
		old:  `if c := s.checksums.Load(); c != nil {`,
		new:  `if c := s.checksums.Load(); c != nil && false {`,
		test: check{folder: "node/snapshot", run: "TestADamagedListOfAddedPathsIsRepaired"},
		says: "the replicas get",
	},
	{
		name: "a task with a lost result runs again over the result of a later task",
		file: "node/internal/jobfiles/rerun.go",
		old:  `wasLost || t.Destroys {`,
		new:  `wasLost && t.Destroys {`,
		test: check{folder: "node/internal/jobfiles", run: "TestATaskRunsAgainOnlyIfNoLaterResultIsInTheWay"},
		says: "a line in the lost file: the task runs again: true",
	},
	{
		name: "a task with a lost result runs again on edited inputs",
		file: "node/internal/jobfiles/rerun.go",
		old:  `return maps.Equal(before, now)`,
		new:  `return maps.EqualFunc(before, now, func(_, _ uint64) bool { return true })`,
		test: check{folder: "node/internal/jobfiles", run: "TestATaskRunsAgainOnlyOnTheSameInputs"},
		says: "an edited input",
	},
	{
		name: "a result with a protected path counts as written",
		file: "node/internal/jobfiles/delivery.go",
		old:  `if len(refused) == 0 {`,
		new:  `if len(refused) >= 0 {`,
		test: check{folder: "node/internal/jobfiles", run: "TestAResultWithAProtectedPathIsNotDropped"},
		says: "counts as written",
	},
}
