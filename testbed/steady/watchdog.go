package steady

import (
	"fmt"
	"maps"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"time"
)

// minStallTimeout is the lowest limit of a watchdog. A test may wait for Patience and still pass.
var minStallTimeout = 2 * Patience

// A watchdog ends the test binary when no test has started or finished for too long. It catches the waits that Until
// cannot bound, such as a receive from a channel or a read from a pipe.
//
// It watches the package instead of each test, because Go cannot stop a single goroutine, and because a parallel test
// may legitimately wait for its turn for minutes. By the time it fires, the other tests have delivered their results.
type watchdog struct {
	limit time.Duration

	mu         sync.Mutex
	unfinished map[string]bool // by the name of the test
	timer      *time.Timer     // runs while a test is unfinished
}

// watch counts the start of t, and later its end, as progress.
func (w *watchdog) watch(t *testing.T) {
	w.update(func() { w.unfinished[t.Name()] = true })
	t.Cleanup(func() { w.update(func() { delete(w.unfinished, t.Name()) }) })
}

// update changes the set of unfinished tests and restarts the timer.
func (w *watchdog) update(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change()
	if w.timer != nil {
		w.timer.Stop()
	}
	if len(w.unfinished) > 0 {
		w.timer = time.AfterFunc(w.limit, w.abort)
	}
}

// abort prints the reports of the unfinished tests and panics with the stacks of all goroutines.
func (w *watchdog) abort() {
	w.mu.Lock()
	names := slices.Sorted(maps.Keys(w.unfinished))
	w.mu.Unlock()
	for _, name := range names {
		fmt.Fprintf(os.Stderr, "%s has not finished%s\n", name, reportsFor(name))
	}
	debug.SetTraceback("all")
	panic(fmt.Sprintf("no test has started or finished for %v; unfinished tests: %v", w.limit, names))
}
