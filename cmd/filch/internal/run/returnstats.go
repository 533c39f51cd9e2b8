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

// This file has the notices about commands that other nodes have sent back to run on this machine.

const (
	// maxNeededPaths bounds the distinct paths that a run remembers.
	maxNeededPaths = 256
	// maxShowHints bounds the --show flags in a notice, and maxReturnReasons the notices about other reasons.
	maxShowHints, maxReturnReasons = 8, 4
)

// returnStats counts the commands that were sent back, by cause. Its methods may be called concurrently.
type returnStats struct {
	mu            sync.Mutex
	withheldCount int                  // commands that needed paths which are not sent to other nodes
	neededPaths   map[machine.Need]int // how many of those commands needed each path
	reasons       []returnReason       // of all other commands, in order of appearance
}

// A returnReason stands for the commands whose reasons differ only in the path.
type returnReason struct {
	example string
	count   int
}

func (r *returnStats) add(back carry.Return) {
	r.mu.Lock()
	defer r.mu.Unlock()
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

// addReason counts a command that was sent back for another reason than a withheld path. The caller holds mu.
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

// notices is stayed with the function that chooses the paths for --show.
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
	return lines
}

// withheldNotice describes the commands that needed withheld paths. The caller holds mu.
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

// withTilde returns a path as a word for the shell, with ~ for the user's home directory.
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
