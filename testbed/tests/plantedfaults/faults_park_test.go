package plantedfaults

const (
	crewFile  = "exec/park/crew_stepper_test.go"
	stackFile = "exec/park/stack_stepper_test.go"
	unitsFile = "exec/park/completion_stepper_test.go"
	joinFile  = "exec/park/completion_stepper_test.go"
)

var (
	parkWakes = check{folder: "exec/park", run: "TestNoWakeUpIsLost", tags: "stepper"}
	parkMoves = check{folder: "exec/park", run: "TestStacksChangeJobsAndPlaces", tags: "stepper"}
	parkEnds  = check{folder: "exec/park", run: "TestAJobEndsOnceAndNotTooEarly", tags: "stepper"}
	parkJoins = check{folder: "exec/park", run: "TestAJoinGetsItsResultAndAWorker", tags: "stepper"}
)

// parkFaults lose the wake-up of a sleeping worker, or end a job or a join too early.
var parkFaults = []fault{
	{
		name: "Vacate does not look again",
		file: "exec/park/park.go",
		old:  "\tif empty() {\n",
		new:  "\tif true {\n",
		test: parkWakes,
		says: "stranded:",
	},
	{
		name: "Vacate looks before it clears",
		file: "exec/park/park.go",
		old:  "\tp.Clear(place)\n\tif empty() {\n",
		new:  "\tif empty() {\n\t\tp.Clear(place)\n",
		test: parkWakes,
		says: "stranded:",
	},
	{
		name: "what Vacate finds is not announced",
		file: "exec/park/park.go",
		old:  `return false, p.Mark(place)`,
		new:  `return false, p.Mark(place) && false`,
		test: parkWakes,
		says: "stranded:",
	},
	{
		name: "Mark is not told who was first",
		file: "exec/park/park.go",
		old:  `return w.Or(m)&m == 0`,
		new:  `return w.Or(m)&m != 0`,
		test: parkWakes,
		says: "stranded:",
	},
	{
		name: "Wake does not count the searcher",
		file: "exec/park/park.go",
		old:  "\tif w, ok = l.Pop(); ok {\n\t\tl.searching++\n\t}\n\treturn w, ok\n",
		new:  "\treturn l.Pop()\n",
		test: parkWakes,
		says: "searching:",
	},
	{
		name: "EndSearch does not count",
		file: "exec/park/park.go",
		old:  `{ l.searching-- }`,
		new:  `{}`,
		test: parkWakes,
		says: "searching:",
	},
	{
		name: "a job is announced before its place is marked",
		file: stackFile,
		old:  "\tif j.present.Mark(c.place) {\n\t\tc.e.announce(j)\n\t}\n",
		new:  "\tc.e.announce(j)\n\tj.present.Mark(c.place)\n",
		test: parkWakes,
		says: "stranded:",
	},
	{
		name: "sleep is decided outside the lock",
		file: crewFile,
		old:  "\t\t\te.endSearch(w)\n\t\t\te.sleep(w)\n",
		new:  "\t\t\te.endSearch(w)\n\t\t\te.spin()\n\t\t\te.sleep(w)\n",
		test: parkWakes,
		says: "stranded:",
	},
	{
		name: "a searcher sleeps without looking once more",
		file: crewFile,
		old:  "\t\t\tspun = true\n\t\t\te.spin()\n",
		new:  "\t\t\te.spin()\n\t\t\te.endSearch(w)\n\t\t\te.sleep(w)\n",
		test: parkWakes,
		says: "stranded:",
	},
	{
		name: "who finds work does not wake the next",
		file: crewFile,
		old:  `if others > 0 || w.job.present.Any() {`,
		new:  `if others > 0 {`,
		test: parkWakes,
		says: "stranded:",
	},
	{
		name: "a job leaves the line without a look at its presence",
		file: crewFile,
		old:  `if !found && !j.present.Any() {`,
		new:  `if !found {`,
		test: parkWakes,
		says: "stranded:",
	},
	{
		name: "a stack changes jobs while thieves visit it",
		file: stackFile,
		old:  "\tc.visitors.Await(func(n int32) bool { return n == 0 })\n",
		new:  "",
		test: parkMoves,
		says: "mixed up:",
	},
	{
		name: "a thief becomes a unit after it has stolen",
		file: unitsFile,
		old:  "\ta.units.Add(1)\n\tif k := d.take(false); k != nil {\n\t\ta.run(k)\n\t}\n\ta.unitDone()\n",
		new:  "\tif k := d.take(false); k != nil {\n\t\ta.units.Add(1)\n\t\ta.run(k)\n\t\ta.unitDone()\n\t}\n",
		test: parkEnds,
		says: "over:",
	},
	{
		name: "a child is done before its result is there",
		file: joinFile,
		old:  "\tr.result.Write(7)\n\tif r.state.Swap(done) == awaited {\n",
		new:  "\twas := r.state.Swap(done)\n\tr.result.Write(7)\n\tif was == awaited {\n",
		test: parkJoins,
		says: "data race",
	},
}
