package differential

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// A History records how a scenario went. Its moments are the ticks of one counter.
type History struct {
	Scenario Scenario
	Runs     []Run            // one for each program
	Files    map[string]Entry // the files at the end
	Clock    []time.Time      // the time of each moment, starting with moment 1; the oracle does not use it
}

// A Run records how one program went.
type Run struct {
	Submitted, Reported int       // when filch got the command, and when it reported the end
	Attempts            []Attempt // in the order of their starts
	Outcome
}

// An Outcome is filch's report of a command.
type Outcome struct {
	Job     string // tells the command's job from the other jobs of the same project
	Attempt int    // the index of the attempt that counts, which the command prints
	Node    string // where that attempt ran
	Failure string // empty if the exit code is 0
}

// An Attempt is one execution of a program.
type Attempt struct {
	Remote         bool
	Started, Ended int // Ended is 0 if the attempt was killed
	Events         []Event
}

// An Event is an operation that was performed.
type Event struct {
	Op     Op
	Result Result
	At     int
}

// changes reports whether the event has changed a file. Merely creating a file does not count.
func (e Event) changes() bool {
	switch e.Op.Kind {
	case Write, Increment, Store, Rename, Link, Remove, Chmod, SetTime:
		return e.Result.Err == ""
	}
	return e.Op.Flags&Truncate != 0 && e.Result.Err == ""
}

func changesFiles(events []Event) bool { return slices.ContainsFunc(events, Event.changes) }

// An Entry is a name in the scenario's directory.
type Entry struct {
	File
	Inode    uint64
	Modified time.Time
}

// final returns the attempt that counts. The run must not have failed.
func (r *Run) final() *Attempt { return &r.Attempts[r.Attempt] }

func programName(i int) string {
	if i == editor {
		return "editor"
	}
	return fmt.Sprint("command ", i)
}

// String lists the programs, then all events in the order in which they happened, then the files at the end.
func (h *History) String() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(h.Scenario.Files)) {
		fmt.Fprintf(&b, "at the start: %s %v\n", name, h.Scenario.Files[name])
	}
	for i, ops := range h.Scenario.Programs {
		var texts []string
		for _, op := range ops {
			texts = append(texts, op.String())
		}
		fmt.Fprintf(&b, "%s: %s\n", programName(i), strings.Join(texts, "; "))
	}
	timeline := h.timeline()
	for _, at := range slices.Sorted(maps.Keys(timeline)) {
		fmt.Fprintf(&b, "%4d %s %s\n", at, h.Clock[at-1].Format("15:04:05.000"), timeline[at])
	}
	for _, name := range slices.Sorted(maps.Keys(h.Files)) {
		e := h.Files[name]
		fmt.Fprintf(&b, "at the end: %s %v, inode %d, modified %s\n", name, e.File, e.Inode, e.Modified.Format("15:04:05.000000000"))
	}
	return b.String()
}

// timeline describes each moment of the history.
func (h *History) timeline() map[int]string {
	lines := make(map[int]string)
	for i, run := range h.Runs {
		if i != editor {
			lines[run.Submitted] = programName(i) + " is submitted"
			lines[run.Reported] = fmt.Sprintf("%s is reported by %s: %s", programName(i), run.Node, cmp.Or(run.Failure, "exit code 0"))
		}
		for n, attempt := range run.Attempts {
			label := programName(i)
			switch {
			case run.Failure == "" && n != run.Attempt:
				label += " (discarded)"
			case attempt.Remote:
				label += " (remote)"
			}
			lines[attempt.Started], lines[attempt.Ended] = label+" starts", label+" exits"
			for _, e := range attempt.Events {
				lines[e.At] = fmt.Sprintf("    %s: %v -> %v", label, e.Op, e.Result)
			}
		}
	}
	delete(lines, 0)
	return lines
}
