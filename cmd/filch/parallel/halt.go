package parallel

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
)

// A HaltRule makes a run stop early, as soon as a number or a percentage of its tasks has failed, succeeded or ended.
// The zero value never stops a run.
type HaltRule struct {
	Now     bool // kill the running tasks too, instead of only starting no new ones
	Why     Why
	Count   int64   // how many tasks of the counted kind halt the run; if 0, Percent applies
	Percent float64 // the percentage of all tasks that halts the run
	AllWell int     // the exit code if an OnDone rule halts after several tasks without any failure
}

// Why is the kind of task that a HaltRule counts.
type Why uint8

// The kinds of tasks that a HaltRule can count.
const (
	Never Why = iota
	OnFail
	OnSuccess
	OnDone
)

var haltReasons = map[string]Why{"fail": OnFail, "success": OnSuccess, "done": OnDone}

// legacyHaltForms maps the forms of --halt from before 2015, which scripts still use, to the current forms.
var legacyHaltForms = map[string]string{"0": "never", "1": "soon,fail=1", "2": "now,fail=1", "-1": "soon,success=1", "-2": "now,success=1"}

// ErrHalt explains the syntax of --halt.
var ErrHalt = errors.New("give never, or WHEN,WHY=N or WHEN,WHY=N%, where WHEN is now or soon and WHY is fail, success or done: for example now,fail=1")

// ParseHalt reads the argument of --halt.
func ParseHalt(s string) (HaltRule, error) {
	if now, ok := legacyHaltForms[s]; ok {
		s = now
	} else if n, ok := strings.CutSuffix(s, "%"); ok && !strings.Contains(n, ",") {
		s = "soon,fail=" + s
	}
	if s == "never" {
		return HaltRule{}, nil
	}
	when, rest, _ := strings.Cut(s, ",")
	word, number, ok := strings.Cut(rest, "=")
	r := HaltRule{Now: when == "now", Why: haltReasons[word]}
	if !ok || r.Why == Never || when != "now" && when != "soon" {
		return HaltRule{}, fmt.Errorf("%q: %w", s, ErrHalt)
	}
	if digits, percent := strings.CutSuffix(number, "%"); percent {
		n, err := strconv.ParseFloat(digits, 64)
		if err != nil || !(n > 0 && n <= 100) {
			return HaltRule{}, fmt.Errorf("%q: the percentage must be above 0 and at most 100", s)
		}
		r.Percent = n
		return r, nil
	}
	n, err := strconv.ParseUint(number, 10, 63)
	if err != nil || n == 0 {
		return HaltRule{}, fmt.Errorf("%q: the number of tasks must be 1 or more", s)
	}
	r.Count = int64(n)
	return r, nil
}

// A Halter applies a HaltRule to a run. It is not safe for concurrent use.
type Halter struct {
	rule         HaltRule
	done         int64
	failed       int64
	total        int64 // the number of tasks in the run, or 0 while it is unknown
	halted       bool
	haltExitCode int
}

// NewHalter makes a Halter.
func NewHalter(r HaltRule) *Halter { return &Halter{rule: r} }

// Ended counts a task and reports whether the run halts now, which it does once.
// exit is the task's own exit code, 128+n after signal n; 0 is success.
func (h *Halter) Ended(exit int) bool {
	h.done++
	if exit != 0 {
		h.failed++
	}
	return h.haltIfRuleMet(exit)
}

// Total sets the number of tasks, which a percentage needs. It reports whether the run halts now.
func (h *Halter) Total(n int64) bool {
	h.total = n
	return h.haltIfRuleMet(1)
}

func (h *Halter) haltIfRuleMet(exit int) bool {
	if h.halted || h.rule.Why == Never {
		return false
	}
	counted := map[Why]int64{OnFail: h.failed, OnSuccess: h.done - h.failed, OnDone: h.done}[h.rule.Why]
	switch {
	case h.rule.Count > 0:
		h.halted = counted >= h.rule.Count
	case h.total > 0:
		h.halted = counted > 0 && float64(counted) >= float64(h.total)*h.rule.Percent/100
	}
	if h.halted {
		h.haltExitCode = h.exitCode(exit)
	}
	return h.halted
}

// exitCode returns the same exit code as GNU parallel: that of the single task that triggered the rule, or the
// percentage or number of failures, or 0 if the rule counts successes.
func (h *Halter) exitCode(exit int) int {
	switch {
	case h.rule.Why == OnSuccess:
		return 0
	case h.rule.Percent > 0:
		return percentOf(h.failed, h.total)
	case h.rule.Count == 1:
		return exit
	case h.failed == 0:
		return h.rule.AllWell
	}
	return ExitCode(h.failed)
}

// percentOf returns n as a percentage of all, rounded up.
func percentOf(n, all int64) int { return int(math.Ceil(float64(n) / float64(max(all, 1)) * 100)) }

// AtEnd returns the exit code of a run that finished all of its inputs without halting, given the number of failed
// tasks. As in GNU parallel, the code is a percentage if the rule is.
func (h *Halter) AtEnd(failed int64) int {
	if h.rule.Percent > 0 {
		return percentOf(failed, h.total)
	}
	return ExitCode(failed)
}

// Halted reports whether the run has halted, and the exit code for it.
func (h *Halter) Halted() (exit int, ok bool) { return h.haltExitCode, h.halted }

// Exit codes of a run.
const (
	// MaxFailures is the largest number of failed tasks that an exit code can express; MaxFailures+1 means more.
	MaxFailures = 100
	// ExitError is the exit code for any error other than a failed task.
	ExitError = 255
)

// ExitCode returns the exit code of a run with the given number of failed tasks.
func ExitCode(failed int64) int {
	return int(min(failed, MaxFailures+1))
}
