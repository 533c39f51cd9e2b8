package plant

func inputTest(name string) check { return check{folder: "exec/input", run: "^" + name + "$"} }

// inputFaults are about the standard input of a command that runs on another machine.
var inputFaults = []fault{
	{
		name: "what is sent to a command counts as read",
		file: "exec/input/pipe_linux.go",
		old:  `at := p.sent - p.unreadBytes(); at > p.reportedRead`,
		new:  `at := p.sent; at > p.reportedRead`,
		test: inputTest("TestOnlyWhatIsReadIsTaken"),
		says: "bytes are left, want",
	},
	{
		name: "what was taken is not kept",
		file: "exec/input/source_linux.go",
		old:  `s.save(got)`,
		new:  `s.save(make([]byte, n))`,
		test: inputTest("TestASecondStartHasTheSameInput"),
		says: "elsewhere there are",
	},
	{
		name: "a terminal is read before a command waits",
		file: "exec/input/source_linux.go",
		old:  `if !q.Waits {`,
		new:  `if q.Waits && false {`,
		test: inputTest("TestATerminalIsReadWhenACommandWaits"),
		says: "has the answer",
	},
	{
		name: "bytes go to two commands",
		file: "exec/input/source_linux.go",
		old:  `if k <= 0 || !bytes.HasPrefix(s.peeked[len(got)-len(rest):], rest[:k]) {`,
		new:  `if k < 0 || !bytes.HasPrefix(rest, rest[:k]) {`,
		test: inputTest("TestTwoReadersAreNoticed"),
		says: "has read what the first one has taken",
	},
}

func init() { faults["input"] = inputFaults }
