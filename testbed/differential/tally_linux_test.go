//go:build system

package differential

import (
	"fmt"
	"slices"
	"sync"
)

// A tally counts what the scenarios have exercised. Its methods addVerdict, addLateConflict and addPassed may
// be called concurrently.
type tally struct {
	mu                       sync.Mutex
	seeds, reordered, failed int
	lateConflicts            int // seeds in which filch has reported an error; see reportsLateConflict
	commands                 int
	remote                   int            // commands that ended on another node
	commits                  map[string]int // by node, those of them that changed a file
	reruns                   int            // commands that ran at home after a remote attempt
	fullDisks                int            // attempts in which a write has found the disk full
	share                    remoteShare
}

// addVerdict counts the result of Judge for one seed, and returns how many seeds have failed so far.
func (y *tally) addVerdict(verdict Verdict, err error) (failed int) {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.seeds++
	switch {
	case err != nil:
		y.failed++
	case verdict == Reordered:
		y.reordered++
	}
	return y.failed
}

func (y *tally) addLateConflict() {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.seeds++
	y.lateConflicts++
}

// addPassed counts the commands of the correct histories of one batch.
func (y *tally) addPassed(histories []*History) {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.share.add(histories)
	for _, h := range histories {
		for _, run := range h.Runs[editor+1:] {
			y.addCommand(run)
		}
	}
}

func (y *tally) addCommand(run Run) {
	y.commands++
	for _, attempt := range run.Attempts {
		if slices.ContainsFunc(attempt.Events, func(e Event) bool { return e.Result.Err == "ENOSPC" }) {
			y.fullDisks++
		}
	}
	switch final := run.final(); {
	case final.Remote:
		y.remote++
		if changesFiles(final.Events) {
			y.commits[run.Node]++
		}
	case len(run.Attempts) > 1:
		y.reruns++
	}
}

func (y *tally) String() string {
	return fmt.Sprintf("%d seeds: %d failed, %d ended with a reported conflict, %d passed only with reordering. Of %d commands in the passed seeds, %d ended remotely "+
		"(%d committed changes from root's node and %d from the user's), %d were rerun at home, and %d started at home. "+
		"%d attempts ran out of disk space. %v",
		y.seeds, y.failed, y.lateConflicts, y.reordered, y.commands, y.remote, y.commits["root"], y.commits["user"], y.reruns, y.commands-y.remote-y.reruns,
		y.fullDisks, &y.share)
}
