package steady

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// Patience is how long a test waits for a condition. Conditions normally hold within seconds; the rest is a margin for
// heavily loaded machines.
const Patience = 2 * time.Minute

// pollTimeout is the limit of Poll and Until. With a short -timeout it is less than Patience, so that a test still
// fails with its own message.
var pollTimeout = Patience

// Until polls condition until it returns true. If that takes longer than Patience or a fifth of -timeout, Until fails
// the test and prints the description, the values in state, and the reports that were registered with OnTimeout. It
// must be called from the test's goroutine.
//
// The values in state are evaluated only at the moment of failure, so pass pointers, fmt.Stringers, or functions
// without parameters:
//
//	steady.Until(t, "the queue is empty", func() bool { return queue.Len() == 0 }, queue.Len, &lastError)
func Until(t testing.TB, description string, condition func() bool, state ...any) {
	t.Helper()
	if Poll(condition) {
		return
	}
	var seen strings.Builder
	for _, value := range state {
		fmt.Fprintf(&seen, "\nlast seen: %s", formatState(value))
	}
	GiveUp(t, description+seen.String())
}

// Poll polls condition for as long as Until would and reports whether it returned true. Unlike Until, it may be called
// from any goroutine.
func Poll(condition func() bool) bool {
	for start := time.Now(); ; {
		checkStart := time.Now()
		if condition() {
			return true
		}
		waited := checkStart.Sub(start)
		if waited > pollTimeout {
			return false
		}
		// The pause grows with the wait. A costly condition, such as one that starts a process, is followed by a pause
		// of its own length, so that it does not take a whole core from the work that it waits for.
		pause := min(max(waited/10, time.Millisecond), 20*time.Millisecond)
		time.Sleep(max(pause, min(time.Since(checkStart), 200*time.Millisecond)))
	}
}

// GiveUp fails the test in the way that Until does. It is for tests that have waited in vain for an event instead of
// polling.
func GiveUp(t testing.TB, description string) {
	t.Helper()
	t.Fatalf("gave up waiting until %s%s", description, reportsFor(t.Name()))
}

// formatState evaluates and formats one of the state arguments of Until.
func formatState(value any) string {
	if s, ok := value.(fmt.Stringer); ok {
		return s.String()
	}
	switch v := reflect.ValueOf(value); v.Kind() {
	case reflect.Func:
		var results []string
		for _, result := range v.Call(nil) {
			results = append(results, fmt.Sprintf("%+v", result))
		}
		return strings.Join(results, ", ")
	case reflect.Pointer:
		if load := v.MethodByName("Load"); load.IsValid() && load.Type().NumIn() == 0 { // a type of sync/atomic
			return formatState(load.Interface())
		}
		return fmt.Sprintf("%+v", v.Elem())
	}
	return fmt.Sprintf("%+v", value)
}

// A report describes a fixture of a test, such as a node.
type report struct {
	test     string
	describe func() string
}

var reports struct {
	sync.Mutex
	all []*report
}

// OnTimeout registers a function that describes the current state of a fixture. Its result is printed if the test or
// one of its subtests gives up waiting or hangs. The function may be called from any goroutine and must not block for
// more than a few seconds. An empty result is omitted.
func OnTimeout(t testing.TB, describe func() string) {
	r := &report{t.Name(), describe}
	reports.Lock()
	defer reports.Unlock()
	reports.all = append(reports.all, r)
	t.Cleanup(func() {
		reports.Lock()
		defer reports.Unlock()
		reports.all = slices.DeleteFunc(reports.all, func(other *report) bool { return other == r })
	})
}

// reportsFor returns the reports of a test, its parents and its subtests, each preceded by a newline.
func reportsFor(test string) string {
	reports.Lock()
	all := slices.Clone(reports.all)
	reports.Unlock()
	var text strings.Builder
	for _, r := range all {
		if strings.HasPrefix(test+"/", r.test+"/") || strings.HasPrefix(r.test, test+"/") {
			if description := r.describe(); description != "" {
				text.WriteString("\n" + description)
			}
		}
	}
	return text.String()
}
