// Package steady makes the tests of a package independent of each other, and of how they were started.
//
//	func TestMain(m *testing.M) { steady.Tests(m).Run() }
//
// house_test.go requires it of each package.
//
// A test that hangs does not hide the results of the others. Go runs tests one after the other, and those that called t.Parallel together
// at the end. One that hangs would hold up all behind it until -timeout ends the package. Here it steps aside, the others end, and at
// -timeout Go names the one that hangs and prints where it does.
//
// A test waits for a condition with Until, which gives up after Patience and prints the state that it saw. In packages
// that use WaitingTests, a watchdog also ends waits of other kinds long before -timeout does. On Linux, the processes
// that the tests have started are killed when the test binary ends, even if it panics or is killed.
//
// Signals that a shell has its background jobs ignore are not ignored by the programs that tests start.
package steady

import (
	"flag"
	"fmt"
	"os"
	"os/signal"
	"reflect"
	"syscall"
	"testing"
	"time"
)

// timeoutDivisor is the part of -timeout that a test has for itself: 2 minutes 30 seconds of the usual ten minutes.
const timeoutDivisor = 4

// Tests returns m after it has wrapped its tests: one that takes longer than its share of -timeout becomes a parallel test, which lets
// the next one start. A test that has called t.Setenv or t.Chdir keeps its turn, because the next one would see its changes.
func Tests(m *testing.M) *testing.M { return wrapTests(m, false) }

// wrapTests implements Tests, optionally with a watchdog.
func wrapTests(m *testing.M, withWatchdog bool) *testing.M {
	if err := startReaper(); err != nil {
		fmt.Fprintln(os.Stderr, "steady: processes may outlive these tests, because the reaper did not start:", err)
	}
	for _, s := range []os.Signal{syscall.SIGINT, syscall.SIGHUP} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s) // a program inherits only what is ignored, not what is handled
		}
	}
	if !flag.Parsed() {
		flag.Parse()
	}
	limit, err := time.ParseDuration(flag.Lookup("test.timeout").Value.String())
	if err != nil || limit == 0 {
		return m
	}
	tests := *(*[]testing.InternalTest)(reflect.ValueOf(m).Elem().FieldByName("tests").Addr().UnsafePointer())
	pollTimeout = min(Patience, limit/5)
	dog := &watchdog{limit: max(limit/2, minStallTimeout), unfinished: make(map[string]bool)}
	for i := range tests {
		run := tests[i].F
		tests[i].F = func(t *testing.T) {
			if withWatchdog {
				dog.watch(t)
			}
			late := time.AfterFunc(limit/timeoutDivisor, func() { makeParallel(t) })
			defer late.Stop()
			run(t)
		}
	}
	return m
}

// WaitingTests is Tests for a package whose tests wait for other processes or for time more than they compute: eight parallel ones run at once,
// however few cores there are, unless -parallel says otherwise. If no test starts or finishes for half of -timeout, but at least
// four minutes, the test binary prints the state of the unfinished tests and exits.
func WaitingTests(m *testing.M) *testing.M {
	wrapTests(m, true)
	if n := flag.Lookup("test.parallel"); n.Value.String() == n.DefValue {
		n.Value.Set("8")
	}
	return m
}

// Rounds returns how often a test repeats what it does with other seeds or rows: all times with CI=true, and few times otherwise.
func Rounds(few, all int) int {
	if os.Getenv("CI") == "true" {
		return all
	}
	return few
}

func makeParallel(t *testing.T) {
	defer func() { _ = recover() }() // t.Parallel panics for a test that is parallel already, or that keeps its turn
	t.Parallel()
}
