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
	// maxAdvised bounds the --show flags in a notice, and maxReasons the notices about other reasons.
	maxAdvised, maxReasons = 8, 4
)

// returns counts the commands that were sent back, by cause. Its methods may be called concurrently.
type returns struct {
	mu       sync.Mutex
	withheld int                  // commands that needed paths which are not sent to other nodes
	needs    map[machine.Need]int // how many of those commands needed each path
	reasons  []returnReason       // of all other commands, in order of appearance
}

// A returnReason stands for the commands whose reasons differ only in the path.
type returnReason struct {
	example  string
	commands int
}

func (r *returns) add(back carry.Return) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(back.Needs) == 0 {
		r.addReason(back.Reason)
		return
	}
	if r.withheld++; r.needs == nil {
		r.needs = make(map[machine.Need]int)
	}
	for _, n := range back.Needs {
		if r.needs[n] > 0 || len(r.needs) < maxNeededPaths {
			r.needs[n]++
		}
	}
}

// addReason counts a command that was sent back for another reason than a withheld path. The caller holds mu.
func (r *returns) addReason(reason string) {
	kind := func(reason string) string { return reason[strings.LastIndex(reason, ": ")+1:] }
	i := slices.IndexFunc(r.reasons, func(known returnReason) bool { return kind(known.example) == kind(reason) })
	switch {
	case i >= 0:
		r.reasons[i].commands++
	case len(r.reasons) < maxReasons:
		r.reasons = append(r.reasons, returnReason{reason, 1})
	case len(r.reasons) == maxReasons:
		r.reasons = append(r.reasons, returnReason{"further reasons are not listed", 1})
	default:
		r.reasons[maxReasons].commands++
	}
}

// stayed returns the notices about the commands that were sent back, one for each kind of cause.
func (c *carried) stayed() []string {
	if c == nil {
		return nil
	}
	advise := func([]machine.Need) []string { return nil }
	if c.machine != nil {
		advise = c.machine.Advise
	}
	return c.returns.notices(advise)
}

// notices is stayed with the function that chooses the paths for --show.
func (r *returns) notices(advise func([]machine.Need) []string) (lines []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.withheld > 0 {
		lines = append(lines, r.withheldNotice(advise))
	}
	for _, reason := range r.reasons {
		if reason.commands == 1 {
			lines = append(lines, "one command ran on this machine: "+reason.example)
		} else {
			lines = append(lines, fmt.Sprintf("%d commands ran on this machine, for reasons such as this one: %s", reason.commands, reason.example))
		}
	}
	return lines
}

// withheldNotice describes the commands that needed withheld paths. The caller holds mu.
func (r *returns) withheldNotice(advise func([]machine.Need) []string) string {
	needs := slices.SortedFunc(maps.Keys(r.needs), func(a, b machine.Need) int {
		return cmp.Or(cmp.Compare(r.needs[b], r.needs[a]), cmp.Compare(a.Path, b.Path))
	})
	subject, object := "one command ran on this machine because it needs", "it"
	if r.withheld > 1 {
		subject, object = fmt.Sprintf("%d commands ran on this machine because they need", r.withheld), "them"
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
	for _, at := range show[:min(len(show), maxAdvised)] {
		flags.WriteString(" --show " + withTilde(at))
	}
	if len(show) > maxAdvised {
		fmt.Fprintf(&flags, " and %d more paths", len(show)-maxAdvised)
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
