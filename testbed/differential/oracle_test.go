package differential

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// events returns ops as events that succeeded. The Data of a Read becomes its result.
func events(ops ...[]Op) (all []Event) {
	for _, op := range slices.Concat(ops...) {
		e := Event{Op: op}
		if op.Kind == Read {
			e.Op.Data, e.Result.Data = "", op.Data
		}
		all = append(all, e)
	}
	return all
}

func reads(name, data string) []Op { return opened(name, 0, Op{Kind: Read, Data: data}) }

func writes(name, data string) []Op {
	return opened(name, WriteOnly|Create|Truncate, Op{Kind: Write, Data: data})
}

func appends(name, data string) []Op {
	return opened(name, WriteOnly|Create|Append, Op{Kind: Write, Data: data})
}

func locked(ops ...[]Op) []Op {
	return guardedBy(Op{Kind: Lock}, ReadWrite, slices.Concat(ops...))
}

// historyOf returns a history in which one remote command runs during the editor's events, or after them. All files
// begin with the contents "0". changed has the contents that differ at the end; "=a" stands for a link to a.
func historyOf(edits, command []Event, afterwards bool, changed map[string]string) *History {
	h := &History{Scenario: Scenario{Files: make(map[string]File)}, Files: make(map[string]Entry)}
	for i, name := range []string{"a", "b", lockFile, sourceFile} {
		h.Scenario.Files[name] = File{Data: "0", Mode: newMode}
		h.Files[name] = Entry{File: h.Scenario.Files[name], Inode: uint64(i)}
	}
	for name, data := range changed {
		h.Files[name] = Entry{File: File{Data: data, Mode: newMode}, Inode: uint64(name[0])}
		if other, isLink := strings.CutPrefix(data, "="); isLink {
			h.Files[name] = h.Files[other]
		}
	}
	for i := range edits {
		edits[i].At = 100 + i
	}
	for i := range command {
		command[i].At = 300 + i
	}
	h.Runs = []Run{{Attempts: []Attempt{{Events: edits}}}, {Submitted: 1, Reported: 500, Attempts: []Attempt{{Remote: true, Ended: 400, Events: command}}}}
	if afterwards {
		h.Runs[1].Submitted = 200
	}
	return h
}

func TestOracleTellsRightFromWrong(t *testing.T) {
	const unexplained = "no local order"
	type files = map[string]string
	increment := slices.Concat(reads("a", "0"), writes("a", "1"))
	link := []Op{{Kind: Link, Name: "a", To: "c"}}
	for _, test := range []struct {
		name           string
		edits, command []Event
		afterwards     bool
		changed        files
		verdict        Verdict
		err            string
	}{
		{name: "an update is lost without a lock", edits: events(increment), command: events(increment), changed: files{"a": "1"}},
		{name: "an update is lost under a lock", edits: events(locked(increment)), command: events(locked(increment)), changed: files{"a": "1"}, err: unexplained},
		{name: "updates follow each other", edits: events(locked(increment)), command: events(locked(reads("a", "1"), writes("a", "2"))), changed: files{"a": "2"}},
		{name: "a read precedes an edit", edits: events(writes("a", "1")), command: events(reads("a", "0")), changed: files{"a": "1"}},
		{name: "a read is stale", edits: events(writes("a", "1")), command: events(reads("a", "0")), afterwards: true, changed: files{"a": "1"}, err: unexplained},
		{name: "a write is lost", command: events(writes("a", "1")), err: unexplained},
		{name: "a mode is lost", command: events([]Op{{Kind: Chmod, Name: "a", Mode: 0o600}}), err: unexplained},
		{name: "a file is left over", changed: files{"a.filch-1": "1"}, err: unexplained},
		{name: "a link is a link", command: events(link), changed: files{"c": "=a"}},
		{name: "a link is a copy", command: events(link), changed: files{"c": "0"}, err: unexplained},
		{name: "each misses the other's write", edits: events(writes("a", "1"), reads("b", "0")), command: events(writes("b", "1"), reads("a", "0")),
			changed: files{"a": "1", "b": "1"}, verdict: Reordered},
		{name: "a log that is read back lacks a line", edits: events(appends("a", "1")), command: events(appends("a", "2"), reads("a", "02")),
			changed: files{"a": "012"}, verdict: Reordered},
		{name: "a line is lost", edits: events(appends("a", "1")), command: events(appends("a", "2"), reads("a", "02")), changed: files{"a": "02"}, err: unexplained},
		{name: "an outdated output looks up to date", edits: events(writes(sourceFile, "1")), command: events(reads(sourceFile, "0"), writes(outputOf(1), "2")),
			changed: files{sourceFile: "1", outputOf(1): "2"}, err: "outdated source"},
	} {
		verdict, err := Judge(historyOf(test.edits, test.command, test.afterwards, test.changed))
		if verdict != test.verdict || (err == nil) != (test.err == "") || err != nil && !strings.Contains(err.Error(), test.err) {
			t.Errorf("%s: got verdict %d and error %v, want %d and %q", test.name, verdict, err, test.verdict, test.err)
		}
	}
}

func TestOracleAcceptsAnOutputThatIsDatedBack(t *testing.T) {
	h := historyOf(events(writes(sourceFile, "1")), events(reads(sourceFile, "0"), writes(outputOf(1), "2")), false,
		map[string]string{sourceFile: "1", outputOf(1): "2"})
	source := h.Files[sourceFile]
	source.Modified = source.Modified.Add(time.Nanosecond)
	h.Files[sourceFile] = source
	if _, err := Judge(h); err != nil {
		t.Error(err)
	}
}
