package plant

const journalFile = "node/journal/log.go"

var (
	journalCrash  = check{folder: "node/journal", run: "TestAcknowledgedRecordsSurviveACrashAnywhere"}
	journalAnswer = check{folder: "node/home", run: "TestAnAnswerIsGivenWhenItIsOnDisk"}
	journalFull   = check{folder: "node/journal", run: "TestAFullDiskTakesWhatHasRoom"}
	journalHeld   = check{folder: "node/home", run: "TestAFullDiskHoldsJobsBack"}
	journalDamage = check{folder: "node/journal", run: "TestDamageCostsOneBatchAndIsReported"}
)

// journalFaults are of records that have to be there after a crash.
var journalFaults = []fault{
	{
		name: "a job has its name before it is on disk",
		file: "node/home/submit.go",
		old:  `if err := t.persistJob(j, s.Apart); err != nil {`,
		new:  `go t.persistJob(j, s.Apart); if err := error(nil); err != nil {`,
		test: journalAnswer,
		says: "the job has its name, and the disk has nothing",
	},
	{
		name: "an outcome is acknowledged before it is on disk",
		file: "node/home/store.go",
		old:  `if !s.writeWithRetry(some) {`,
		new:  `s.afterWrite(some); if !s.writeWithRetry(some) {`,
		test: journalAnswer,
		says: "the outcome is acknowledged, and the disk has nothing",
	},
	{
		name: "a task is granted that the journal does not know as granted",
		file: "steal/core/grantmark.go",
		old:  `min(s.Hi, j.grantMark.Below)`,
		new:  `s.Hi`,
		test: coreTest("TestNothingIsGrantedAboveTheMarkOnDisk"),
		says: "is granted, and the mark is",
	},
	{
		name: "a restarted home does not wait for peers that may have tasks",
		file: "steal/core/grantmark.go",
		old:  `if len(j.awaitedHolders) == 0 {`,
		new:  `{`,
		test: coreTest("TestARestartedHomeWaitsForWhatItDoesNotKnow"),
		says: "it is started at",
	},
	{
		name: "a restarted home starts at once what peers may have",
		file: "steal/core/adopt.go",
		old:  `c.beginJobGrace(j, r.Granted.Below)`,
		new:  `c.beginJobGrace(j, 0)`,
		test: coreTest("TestARestartedHomeWaitsOnlyForWhatPeersMayHave"),
		says: "start at once, and the mark is",
	},
	{
		name: "a peer forgets the outcomes of a home that is away",
		file: "steal/core/abandon.go",
		old:  `case h.terms.Durable && h.id.Home == u.peer && !over &&`,
		new:  `case over &&`,
		test: coreTest("TestOutcomesOfDurableJobsWaitForTheirHome"),
		says: "left",
	},
	{
		name: "an outcome is acknowledged although the disk takes its time",
		file: "steal/core/owner.go",
		old:  `until = never`,
		new:  ``,
		test: coreTest("TestADurableOutcomeIsAcknowledgedOnceItIsOnDisk"),
		says: "acknowledged, and the disk has nothing",
	},
	{
		name: "an outcome of a durable job is acknowledged at once",
		file: "steal/core/owner.go",
		old:  `if j == nil || len(j.awaitingOwner.In(p.Span)) == 0 {`,
		new:  `if true {`,
		test: leaseTheme("journals"),
		says: "synced:",
	},
	{
		name: "a task is granted above the mark of a journal that loses writes",
		file: "steal/core/grantmark.go",
		old:  `min(s.Hi, j.grantMark.Below)`,
		new:  `s.Hi`,
		test: leaseTheme("journals"),
		says: "mark:",
	},
	{
		name: "a restarted home forgets a cancel that was cut off",
		file: "steal/core/adopt.go",
		old:  `j.cancelInterrupted = r.Cancelled && !j.cancelled`,
		new:  `j.cancelled = r.Cancelled`,
		test: leaseTheme("journals"),
		says: "cancel:",
	},
	{
		name: "a restarted home forgets outcomes",
		file: "steal/core/adopt.go",
		old: `j.setState(s, taskCommitted)
		}
		for _, n := range r.Notes {`,
		new: `if s.Len() > 1 {
				j.setState(s, taskCommitted)
			}
		}
		for _, n := range r.Notes {`,
		test: leaseTheme("journals"),
		says: "once:",
	},
	{
		name: "records that are lost at the end are not missed",
		file: "node/journal/replay.go",
		old:  `	r.reportGap(synced)`,
		new:  ``,
		test: check{folder: "node/journal", run: "^TestLostRecordsAreReportedToTheLast$"},
		says: "that the rest is lost",
	},
	{
		name: "a new log's name is not synced",
		file: journalFile,
		old:  `if err == nil && begins {`,
		new:  `if false {`,
		test: journalCrash,
		says: "acknowledged records are missing",
	},
	{
		name: "a file is written to after its fsync has failed",
		file: journalFile,
		old:  "\t\t\terr = fmt.Errorf(\"%w: %w\", ErrUncertain, err)\n\t\t}\n\t\tl.closeFile()\n",
		new:  "\t\t\terr = fmt.Errorf(\"%w: %w\", ErrUncertain, err)\n\t\t}\n",
		test: journalCrash,
		says: "acknowledged records are missing",
	},
	{
		name: "a refused batch stays in its file",
		file: journalFile,
		old:  `if l.file.Truncate(l.size) != nil || l.file.Sync() != nil {`,
		new:  `if l.file.Sync() != nil {`,
		test: journalCrash,
		says: "records came back that were refused",
	},
	{
		name: "a log is read beyond the beginning of the next one",
		file: "node/journal/replay.go",
		old:  `if h.firstRecordNumber >= end {`,
		new:  `if false {`,
		test: journalCrash,
		says: "a crash was reported as damage",
	},
	{
		name: "older files are deleted before the snapshot's name is synced",
		file: journalFile,
		old:  `return name, l.files.sync(".")`,
		new:  `return name, nil`,
		test: journalCrash,
		says: "acknowledged records are missing",
	},
	{
		name: "what a killed process has written is used before it is synced",
		file: journalFile,
		old:  `unsynced = errors.Join(unsynced, f.sync(logs[len(logs)-1].name))`,
		new:  `unsynced = nil`,
		test: journalCrash,
		says: "a crash was reported as damage",
	},
	{
		name: "records that are missing are not noticed",
		file: "node/journal/replay.go",
		old:  `r.reportGap(h.firstRecordNumber)`,
		new:  ``,
		test: journalDamage,
		says: "byte 0 changed",
	},
	{
		name: "tasks start while the disk is full",
		file: "node/home/diskfull.go",
		old:  `p.On = p.Halt || p.Why != ""`,
		new:  `p.On = p.Halt`,
		test: journalHeld,
		says: "the disk is full, and tasks start",
	},
	{
		name: "outputs take the room of cancels",
		file: "node/home/diskfull.go",
		old:  `s.reserveUsed < maxReservedOutput`,
		new:  `true`,
		test: journalHeld,
		says: "bytes of the reserve, want about half",
	},
	{
		name: "what is refused on a full disk is written to the reserve",
		file: "node/journal/reserve.go",
		old:  `if g.reserved[i] {`,
		new:  `if true {`,
		test: journalFull,
		says: "beside 3 files of the reserve",
	},
	{
		name: "the reserve of an earlier process is not used",
		file: journalFile,
		old:  `nextRecord: r.nextRecord, spareFiles: spare}`,
		new:  `nextRecord: r.nextRecord, spareFiles: spare[:0]}`,
		test: journalFull,
		says: "life 1, record 0",
	},
}

func init() { faults["journal"] = journalFaults }
