package plant

var (
	takenJobs   = check{folder: "node/copies/quorum", run: "TestTakenJobs"}
	copiedTold  = check{folder: "node/copies", run: "TestARecordIsToldWhenMoreThanHalfHaveIt"}
	takerEnds   = check{folder: "node/copies", run: "TestATakerThatEndsFindsOutWhetherItsJobCounts"}
	damagedHome = check{folder: "node/copies", run: "TestAHomeThatHasLostRecordsStops"}
	damagedCopy = check{folder: "node/copies", run: "TestAMemberThatHasLostRecordsGetsThemAgain"}
	longLog     = check{folder: "node/copies", run: "TestALongLogIsReadOnce"}
	haltedJob   = coreTest("TestAHaltedJobRunsNowhere")
	quorumFile  = "node/copies/quorum/quorum.go"
	takenHome   = "node/copies/quorum/home.go"
	takenTake   = "node/copies/quorum/quorum.go"
	copiesTaker = "node/copies/copies.go"
)

func init() { faults["copies"] = copiesFaults }

// copiesFaults are of jobs that go on at another node.
var copiesFaults = []fault{
	{
		name: "the node that takes a job waits for one lease only",
		file: quorumFile,
		old:  `Wait = 20 * time.Second`,
		new:  `Wait = 10 * time.Second`,
		test: takenJobs,
		says: "two homes:",
	},
	{
		name: "a home that is cut off runs its job for longer",
		file: takenHome,
		old:  `return at + Term`,
		new:  `return at + 3*Term`,
		test: takenJobs,
		says: "two homes:",
	},
	{
		name: "a member takes records although it has promised not to",
		file: quorumFile,
		old:  `if c.Damaged && c.Needs == 0 || !c.Open() || first`,
		new:  `if c.Damaged && c.Needs == 0 || first`,
		test: takenJobs,
		says: "lost:",
	},
	{
		name: "a record is told when the home has it",
		file: takenHome,
		old:  `return all[len(all)-majority(len(all))]`,
		new:  `return all[len(all)-1]`,
		test: takenJobs,
		says: "lost:",
	},
	{
		name: "a job goes on with the shortest copy",
		file: takenTake,
		old:  `c.Records > t.promises[longest].Records`,
		new:  `c.Records < t.promises[longest].Records`,
		test: takenJobs,
		says: "lost:",
	},
	{
		name: "two nodes that take a job do not look for votes",
		file: takenTake,
		old:  `accepted, next = c.Accepted, c.Next`,
		new:  `accepted = c.Accepted`,
		test: takenJobs,
		says: "two successors",
	},
	{
		name: "the home tells what its members do not have",
		file: "node/copies/log.go",
		old:  `func() bool { return l.state.Told() >= number }`,
		new:  `func() bool { return number > 0 }`,
		test: copiedTold,
		says: "a record is told that only the home has",
	},
	{
		name: "a home does not see that a member has more records",
		file: takenHome,
		old:  `case n > h.Records() || n > 0`,
		new:  `case n > 0 && n <= h.Records()`,
		test: damagedHome,
		says: "a damaged job runs",
	},
	{
		name: "a take goes on with a damaged copy",
		file: "node/copies/disk.go",
		old: `			f.markDamaged()
		}
		lost(err)`,
		new: `		}
		lost(err)`,
		test: damagedCopy,
		says: "taken with",
	},
	{
		name: "a damaged copy is whole with the first message",
		file: "node/copies/quorum/quorum.go",
		old:  `Needs: max(n, all)`,
		new:  `Needs: n`,
		test: check{folder: "node/copies", run: "TestAHalfFilledCopyIsNotWhole"},
		says: "not half filled",
	},
	{
		name: "a home without records does not ask its copies",
		file: "node/copies/log.go",
		old:  `l.state.Heard() && `,
		new:  ``,
		test: check{folder: "node/copies", run: "TestAHomeWithoutRecordsAsksItsCopies"},
		says: "before a member has answered",
	},
	{
		name: "each message reads a log from its beginning",
		file: "node/copies/disk.go",
		old:  `c == nil || c.nextRecord != first`,
		new:  `true`,
		test: longLog,
		says: "reads the log from its beginning",
	},
	{
		name: "half a job goes on",
		file: copiesTaker,
		old:  `f.head.Of != "" && !f.complete`,
		new:  `false`,
		test: takerEnds,
		says: "half a job is kept",
	},
	{
		name: "what peers have of a halted job runs on",
		file: "steal/core/where.go",
		old:  `c.dropHolds(j.id, Span{0, j.taskCount})`,
		new:  ``,
		test: haltedJob,
		says: "commands were ended",
	},
	{
		name: "a peer that comes back goes on with a halted job",
		file: "steal/core/homeclaims.go",
		old: `if r.Value == taskCommitted || j.halted || j.isGangDisbanded(r.Lo) {
			d.queuePiece(&d.pendingDrops, Piece{j.id, r.Span, p.Attempt})`,
		new: `if r.Value == taskCommitted {
			d.queuePiece(&d.pendingDrops, Piece{j.id, r.Span, p.Attempt})`,
		test: haltedJob,
		says: "commands were ended",
	},
}
