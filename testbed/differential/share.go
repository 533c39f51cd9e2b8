package differential

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A remoteShare counts how many of the commands without a conflict have finished remotely at their first attempt. The
// oracle alone would accept a filch that runs everything at home.
type remoteShare struct {
	all, appending fraction // appending counts only the commands with a plain append
	heldAtHome     int      // commands that are not counted, because they started at home after a conflict of their job
	examples       []string // the first commands that did not finish remotely
}

type fraction struct{ remote, commands int }

const (
	// minCommands is how many commands a fraction needs before it is judged, so that it does not fail by chance.
	minCommands = 100
	maxExamples = 10
)

func (f *fraction) add(remote bool) {
	f.commands++
	if remote {
		f.remote++
	}
}

func (f fraction) isTooSmall() bool { return f.commands >= minCommands && 10*f.remote < 9*f.commands }

func (f fraction) String() string {
	return fmt.Sprintf("%d of %d (%d %%)", f.remote, f.commands, 100*f.remote/max(f.commands, 1))
}

func (s *remoteShare) isTooSmall() bool { return s.all.isTooSmall() || s.appending.isTooSmall() }

func (s *remoteShare) String() string {
	text := fmt.Sprintf("Of the commands without a conflict, %v finished remotely at their first attempt, and %v of those with a plain append; "+
		"%d more started at home after a conflict of their job.", s.all, s.appending, s.heldAtHome)
	if len(s.examples) > 0 {
		text += fmt.Sprintf(" Among the others are %q.", s.examples)
	}
	return text
}

// add counts the commands of correct histories that have shared a project.
func (s *remoteShare) add(histories []*History) {
	conflicts := firstConflicts(histories)
	for _, h := range histories {
		for _, program := range h.Scenario.commands() {
			if h.mayConflict(program) {
				continue
			}
			run := &h.Runs[program]
			first := run.Attempts[0]
			conflict, hadConflict := conflicts[run.Job]
			if !first.Remote && hadConflict && conflict.Before(h.Clock[first.Started-1]) {
				s.heldAtHome++
				continue
			}
			remote := first.Remote && len(run.Attempts) == 1
			s.all.add(remote)
			if slices.ContainsFunc(h.Scenario.Programs[program], isPlainAppend) {
				s.appending.add(remote)
			}
			if !remote && len(s.examples) < maxExamples {
				s.examples = append(s.examples, fmt.Sprintf("%s of seed %d", programName(program), h.Scenario.Seed))
			}
		}
	}
}

// firstConflicts returns, for each job, when the first of its discarded attempts ended.
func firstConflicts(histories []*History) map[string]time.Time {
	times := make(map[string]time.Time)
	for _, h := range histories {
		for _, run := range h.Runs {
			if len(run.Attempts) < 2 {
				continue
			}
			ended := h.Clock[cmp.Or(run.Attempts[0].Ended, run.Attempts[0].Started)-1]
			if earlier, known := times[run.Job]; !known || ended.Before(earlier) {
				times[run.Job] = ended
			}
		}
	}
	return times
}

func isPlainAppend(op Op) bool { return op.Kind == Open && op.Flags == WriteOnly|Create|Append }

// mayConflict reports whether the manual gives filch a reason to restart a command. It looks only at the programs and
// at the times at which they ran, and never at filch's own decision.
func (h *History) mayConflict(command int) bool {
	all := slices.Concat(h.Scenario.Programs...)
	if slices.ContainsFunc(all, func(op Op) bool { return op.Kind == Link || op.Flags&Crowded != 0 }) {
		return true // hard links and full disks make filch restart commands without a conflict
	}
	own, run := h.Scenario.Programs[command], &h.Runs[command]
	if clashes(own, h.editsBetween(run.Submitted, run.Reported)) {
		return true
	}
	return slices.ContainsFunc(h.Scenario.commands(), func(other int) bool {
		overlaps := h.Runs[other].Submitted < run.Reported && run.Submitted < h.Runs[other].Reported
		return other != command && overlaps && clashes(own, h.Scenario.Programs[other])
	})
}

// editsBetween returns the editor's operations between two moments, and the Open of each file that was open meanwhile.
func (h *History) editsBetween(from, to int) (ops []Op) {
	var opens [slots]Op
	for _, e := range h.Runs[editor].final().Events {
		switch {
		case e.At > to:
		case e.At > from:
			ops = append(ops, e.Op)
		case e.Op.Kind == Open && e.Result.Err == "":
			opens[e.Op.Slot] = e.Op
		case e.Op.Kind == Close || e.Op.Kind == Unmap:
			opens[e.Op.Slot] = Op{}
		}
	}
	return append(ops, opens[:]...)
}

// A use is the way in which a program uses a file. Two programs can share a file if both read it or both append to it.
type use int

const (
	reading use = iota + 1
	appending
	changing
)

// uses returns how ops use each name.
func uses(ops []Op) map[string]use {
	all := make(map[string]use)
	add := func(name string, u use) {
		if earlier := all[name]; earlier != 0 && earlier != u {
			u = changing
		}
		all[name] = u
	}
	for _, op := range ops {
		switch {
		case isPlainAppend(op):
			add(op.Name, appending)
		case op.Kind == Stat || op.Kind == Open && op.Flags == 0:
			add(op.Name, reading)
		case op.Kind == Rename:
			add(op.Name, changing)
			add(op.To, changing)
		case slices.Contains([]Kind{Open, Lock, TryLock, Remove, Chmod, SetTime}, op.Kind):
			add(op.Name, changing)
		}
	}
	return all
}

// clashes reports whether two programs use a file in ways that do not go together.
func clashes(a, b []Op) bool {
	others := uses(b)
	for name, own := range uses(a) {
		if other := others[name]; other != 0 && (other != own || own == changing) {
			return true
		}
	}
	return false
}
