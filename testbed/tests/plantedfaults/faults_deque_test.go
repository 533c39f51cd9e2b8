package plantedfaults

const dequeFile = "exec/deque/deque.go"

// dequeGames runs the deque's own code with the owner's stores in a buffer.
var dequeGames = check{folder: "exec/deque", run: "TestEachChildRunsOnce", tags: "stepper"}

var (
	dequeNumbers = check{folder: "exec/deque", run: "TestANumberNamesOneChild", tags: "stepper"}
	dequeSpawns  = check{folder: "exec/deque", run: "TestNoSpawnIsMissed", tags: "stepper"}
)

// dequeFaults break the protocol between the owner of a deque and its thieves.
var dequeFaults = []fault{
	{
		name: "a thief does not have the owner execute a fence",
		file: dequeFile,
		old:  "\td.barrier()\n\tif membarrierUnavailable() {",
		new:  "\tif membarrierUnavailable() {",
		test: dequeGames,
		says: "once:",
	},
	{
		name: "a thief shares a fence that was there before it",
		file: dequeFile,
		old:  "\tf.runsStarted.Add(1)\n\tdo()\n",
		new:  "\tdo()\n\tf.runsStarted.Add(1)\n",
		test: check{folder: "exec/deque", run: "TestThievesShareOneFence", tags: "stepper"},
		says: "fence: the owner and thief",
	},
	{
		name: "a thief does not look a second time",
		file: dequeFile,
		old:  "\t\td.raiseAlarm() // the owner changes over\n\t}\n\treturn h < d.visibleEnd()\n",
		new:  "\t\td.raiseAlarm()\n\t}\n\treturn true\n",
		test: dequeGames,
		says: "once:",
	},
	{
		name: "a thief takes what the owner can use",
		file: dequeFile,
		old:  `if h < d.closedBelow || d.fenced {`,
		new:  `if h <= d.closedBelow || d.fenced {`,
		test: dequeGames,
		says: "once:",
	},
	{
		name: "a child keeps its number when the owner can use its frame again",
		file: dequeFile,
		old:  "\t\t\tf.number = 0 // the owner may use it unseen for another child\n",
		new:  "\t\t\t_ = f\n",
		test: dequeNumbers,
		says: "once:",
	},
	{
		name: "a child that was joined keeps its number",
		file: dequeFile,
		old:  "\td.setNext(d.Next - 1)\n\tf.number = 0\n",
		new:  "\td.setNext(d.Next - 1)\n",
		test: dequeNumbers,
		says: "number:",
	},
	{
		name: "the owner takes a child that was stolen",
		file: dequeFile,
		old:  `case at < d.head.Load():`,
		new:  `case false:`,
		test: dequeGames,
		says: "once:",
	},
	{
		name: "a join that needs a look does not take back its announcement",
		file: dequeFile,
		old:  "\td.setNext(d.Next + 1)\n",
		new:  "",
		test: dequeGames,
		says: "lost:",
	},
	{
		name: "the frame of a child that ran elsewhere changes places with no queued one",
		file: dequeFile,
		old:  "\td.swapFrames(h, end)\n",
		new:  "",
		test: dequeGames,
		says: "once:",
	},
	{
		name: "stolen children are forgotten when room is made",
		file: dequeFile,
		old:  "\t\td.frames[p].pos = posEvicted\n\t}\n\tfor p := range end {",
		new:  "\t\td.frames[p].pos = posFree\n\t}\n\tfor p := range end {",
		test: dequeGames,
		says: "lost:",
	},
	{
		name: "a thief that finds nothing has the owner execute no fence",
		file: dequeFile,
		old:  "\t\td.raiseAlarm()\n\t\td.barrier()\n",
		new:  "\t\td.raiseAlarm()\n",
		test: dequeSpawns,
		says: "silent:",
	},
	{
		name: "a thief that finds nothing raises no alarm",
		file: dequeFile,
		old:  "\t\td.raiseAlarm()\n\t\td.barrier()\n",
		new:  "\t\td.barrier()\n",
		test: dequeSpawns,
		says: "silent:",
	},
}

const spanFile = "exec/deque/span.go"

var spanShifts = check{folder: "exec/deque", run: "TestEachIndexIsTakenOnce", tags: "stepper"}

// spanFaults break the atomic operations on a span of loop indices.
var spanFaults = []fault{
	{
		name: "Open does not begin a generation",
		file: spanFile,
		old:  `packSpan(generation+1,`,
		new:  `packSpan(generation,`,
		test: spanShifts,
		says: "once:",
	},
	{
		name: "Open publishes the ends before the body",
		file: spanFile,
		old:  "\ts.body.Store(body)\n\ts.base.Store(lo)\n\ts.word.Store(packSpan(generation+1, uint64(hi-lo), 0))\n",
		new:  "\ts.word.Store(packSpan(generation+1, uint64(hi-lo), 0))\n\ts.body.Store(body)\n\ts.base.Store(lo)\n",
		test: spanShifts,
		says: "once:",
	},
	{
		name: "Next without compare-and-swap",
		file: spanFile,
		old:  `if s.word.CompareAndSwap(w, packSpan(generation, hi, lo+1)) {`,
		new:  `if s.word.Store(packSpan(generation, hi, lo+1)); true {`,
		test: spanShifts,
		says: "once:",
	},
	{
		name: "Close without compare-and-swap",
		file: spanFile,
		old:  `if s.word.CompareAndSwap(w, packSpan(generation, 0, 0)) {`,
		new:  `if s.word.Store(packSpan(generation, 0, 0)); true {`,
		test: spanShifts,
		says: "once:",
	},
	{
		name: "Steal reads the body after it has claimed",
		file: spanFile,
		old:  "\treturn body, base + int64(end-n), base + int64(end), false\n",
		new:  "\tbody, base = s.body.Load(), s.base.Load()\n\treturn body, base + int64(end-n), base + int64(end), false\n",
		test: spanShifts,
		says: "once:",
	},
}
