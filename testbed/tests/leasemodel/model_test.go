package main

import (
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.ComputingTests(m).Run() }

func checkBound(t *testing.T, flags string) (states int, err error) {
	t.Helper()
	c, err := parseConfig(strings.Fields(flags))
	if err != nil {
		t.Fatal(err)
	}
	return check(c)
}

// TestPromisesHold also counts the states, so that no change shrinks the search unnoticed.
func TestPromisesHold(t *testing.T) {
	for flags, want := range map[string]int{
		"-commands -kinds x":                     2275,
		"-recalls 1 -beats 1 -faults 0":          687,
		"-links ulo -kinds x":                    11520,
		"-links ud -hedges 1 -fails 2 -kinds bx": 9284,
		"-links u -tasks 2 -cold -homefaults":    6894,

		"-commands -homeruns -reruns 1 -kinds c":                                67260,
		"-links u -commands -homeruns -reruns 1 -cancels 1 -faults 2":           22026,
		"-links u -commands -homeruns -reruns 1 -durable -homefaults -faults 2": 25213,

		"-patient -commands -homeruns -kinds c":                      50660,
		"-patient -links u -commands -homeruns -tasks 2 -kinds c":    3989,
		"-patient -links u -commands -homeruns -cancels 1 -faults 2": 22015,
		"-patient -links u -homeruns -fails 2 -kinds c -faults 2":    5416,
	} {
		if states, err := checkBound(t, flags); err != nil || states != want {
			t.Errorf("%s: %d states, want %d: %v", flags, states, want, err)
		}
	}
}

// TestRulesAreNeeded omits gone, moved and keepend, for which no counterexample within a small bound is known.
func TestRulesAreNeeded(t *testing.T) {
	for _, row := range []struct{ rules, flags, problem string }{
		{"guard supervisor", "-links u -commands -homeruns", "two copies"},
		{"grace oldinc", "-links u -commands -homeruns -durable -homefaults", "two copies"},
		{"lapse", "-links u -commands -homeruns -faults 2 -beats 1", "two copies"},
		{"nest", "-commands -homeruns -kinds c", "two copies"},
		{"limbo freshinc", "-commands -homeruns -kinds x", "two copies"},
		{"acklast", "-commands -homeruns -kinds f", "two copies"},
		{"acklast", "-patient -commands -homeruns -kinds c", "two copies"},
		{"resume", "-patient -links ud -commands -durable -homefaults -kinds cx -faults 2", "two copies"},
		{"amnesia", "-commands -homeruns -kinds f", "runs twice"},
		{"lostup killed", "-commands -kinds c", "runs twice"},
		{"orphmark", "-links ulo -kinds c", "runs twice"},
		{"doneheld applied oldepoch", "-links u -beats 1", "takes back"},
		{"journal", "-links u -durable -homefaults -cancels 1", "after the cancellation"},
		{"inc", "-links u -durable -homefaults", "issued twice"},
		{"unacc", "-links u -cancels 1", "reported as stopped"},
		{"dropsub", "-cancels 1 -faults 0", "reported as stopped"},
		{"livefail", "-links ud -hedges 1 -fails 2 -kinds b", "another attempt is live"},
		{"suspleaf", "-kinds x", "without a record"},
		{"susprec", "-links u -faults 2", "is charged"},
		{"discard", "-links u -homeruns -reruns 1", "has discarded"},
		{"giveup", "-kinds x", "cannot end cleanly"},
		{"byattempt", "-kinds c", "cannot end cleanly"},
	} {
		for rule := range strings.FieldsSeq(row.rules) {
			flags := row.flags + " -without " + rule
			if _, err := checkBound(t, flags); err == nil || !strings.Contains(err.Error(), row.problem) {
				t.Errorf("%s: want a counterexample with %q, got: %v", flags, row.problem, err)
			}
		}
	}
}
