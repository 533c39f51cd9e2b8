package run

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/machine"
)

// This file builds the notices about commands that other nodes have sent back to run on this machine.

const (
	// maxNeededPaths limits how many distinct paths a returnStats records.
	maxNeededPaths = 256
	// maxShowHints limits the --show flags that one notice suggests, and maxReturnReasons limits the notices about
	// other causes.
	maxShowHints, maxReturnReasons = 8, 4
)

// returnStats counts, by cause, the commands that other nodes sent back. It is safe for concurrent use.
type returnStats struct {
	mu            sync.Mutex
	withheldCount int                  // commands that needed paths which are not sent to other nodes
	neededPaths   map[machine.Need]int // how many of those commands needed each path
	reasons       []returnReason       // the causes for all other commands, in order of appearance
	nodeFailures  returnReason         // commands that were restarted because another node failed
}

// A returnReason counts the commands that were sent back for the same reason, apart from the path that it names.
type returnReason struct {
	example string
	count   int
}

func (r *returnStats) add(back carry.Return) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if back.IsNodeFailure {
		r.nodeFailures = returnReason{cmp.Or(r.nodeFailures.example, back.Reason), r.nodeFailures.count + 1}
		return
	}
	if len(back.Needs) == 0 {
		r.addReason(back.Reason)
		return
	}
	if r.withheldCount++; r.neededPaths == nil {
		r.neededPaths = make(map[machine.Need]int)
	}
	for _, n := range back.Needs {
		if r.neededPaths[n] > 0 || len(r.neededPaths) < maxNeededPaths {
			r.neededPaths[n]++
		}
	}
}

// addReason counts a command that was sent back for a reason other than a withheld path. The caller must hold mu.
func (r *returnStats) addReason(reason string) {
	kind := func(reason string) string { return reason[strings.LastIndex(reason, ": ")+1:] }
	i := slices.IndexFunc(r.reasons, func(known returnReason) bool { return kind(known.example) == kind(reason) })
	switch {
	case i >= 0:
		r.reasons[i].count++
	case len(r.reasons) < maxReturnReasons:
		r.reasons = append(r.reasons, returnReason{reason, 1})
	case len(r.reasons) == maxReturnReasons:
		r.reasons = append(r.reasons, returnReason{"further reasons are not listed", 1})
	default:
		r.reasons[maxReturnReasons].count++
	}
}

// returnNotices returns the notices about the commands that were sent back, one for each kind of cause.
func (c *carryServer) returnNotices() []string {
	if c == nil {
		return nil
	}
	advise := func([]machine.Need) []string { return nil }
	if c.machine != nil {
		advise = c.machine.Advise
	}
	return c.returnStats.notices(advise)
}

// notices returns one notice for each kind of cause. advise chooses the paths to suggest for --show.
func (r *returnStats) notices(advise func([]machine.Need) []string) (lines []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.withheldCount > 0 {
		lines = append(lines, r.withheldNotice(advise))
	}
	for _, reason := range r.reasons {
		if reason.count == 1 {
			lines = append(lines, "one command ran on this machine: "+reason.example)
		} else {
			lines = append(lines, fmt.Sprintf("%d commands ran on this machine, for reasons such as this one: %s", reason.count, reason.example))
		}
	}
	switch failures := r.nodeFailures; {
	case failures.count == 1:
		lines = append(lines, "one attempt was discarded because of a failure on "+failures.example)
	case failures.count > 1:
		lines = append(lines, fmt.Sprintf("%d attempts were discarded because of failures such as this one on %s", failures.count, failures.example))
	}
	return lines
}

// withheldNotice describes the commands that needed withheld paths. The caller must hold mu.
func (r *returnStats) withheldNotice(advise func([]machine.Need) []string) string {
	needs := slices.SortedFunc(maps.Keys(r.neededPaths), func(a, b machine.Need) int {
		return cmp.Or(cmp.Compare(r.neededPaths[b], r.neededPaths[a]), cmp.Compare(a.Path, b.Path))
	})
	subject, object := "one command ran on this machine because it needs", "it"
	if r.withheldCount > 1 {
		subject, object = fmt.Sprintf("%d commands ran on this machine because they need", r.withheldCount), "them"
	}
	example, show := withTilde(needs[0].Path), advise(needs)
	switch {
	case len(show) == 0 && len(needs) == 1:
		return fmt.Sprintf("%s %s, which is private and is not sent to other nodes", subject, example)
	case len(show) == 0:
		return fmt.Sprintf("%s %s or other private files, which are not sent to other nodes", subject, example)
	case len(needs) > 1:
		example += " or other files that are not sent to other nodes"
	}
	var flags strings.Builder
	for _, at := range show[:min(len(show), maxShowHints)] {
		flags.WriteString(" --show " + withTilde(at))
	}
	if len(show) > maxShowHints {
		fmt.Fprintf(&flags, " and %d more paths", len(show)-maxShowHints)
	}
	line := fmt.Sprintf("%s %s: add%s to let other nodes run %s", subject, example, &flags, object)
	if i := slices.IndexFunc(needs, func(n machine.Need) bool { return len(advise([]machine.Need{n})) == 0 }); i >= 0 {
		line += fmt.Sprintf("; commands that need private files such as %s will still run here", withTilde(needs[i].Path))
	}
	return line
}

// withTilde quotes path for the shell, and abbreviates the user's home directory as ~.
func withTilde(path string) string {
	home, err := os.UserHomeDir()
	if err == nil && path == home {
		return "~"
	}
	if rest, ok := strings.CutPrefix(path, home+"/"); ok && err == nil {
		return "~/" + carry.ShellWord(rest)
	}
	return carry.ShellWord(path)
}
