//go:build system

package exec

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

// TestUnmarkedBlockingDoesNotHoldTheCores checks that other tasks still run while tasks block without calling Block.
func TestUnmarkedBlockingDoesNotHoldTheCores(t *testing.T) {
	e := newEngine(t, Config{Workers: 2})
	j := open(t, e, JobConfig{})
	bag := NewBag(j, func(*Ctx, int) { time.Sleep(100 * time.Millisecond) })
	start := time.Now()
	if err := submitRange(t.Context(), bag, 0, 1000); err != nil {
		t.Fatal(err)
	}
	if err := finish(t, j); err != nil {
		t.Fatal(err)
	}
	t.Logf("1,000 sleeps of 100 ms on 2 workers took %v", time.Since(start))
	if n := e.Workers(); n != 2 {
		t.Errorf("%d workers afterwards", n)
	}
}

// TestSubstitutesLeaveAgain checks that the workers which stand in for blocked tasks go away when they are no longer
// needed.
func TestSubstitutesLeaveAgain(t *testing.T) {
	e := newEngine(t, Config{Workers: 2})
	j := open(t, e, JobConfig{})
	bag := NewBag(j, func(*Ctx, int) { time.Sleep(50 * time.Millisecond) })
	if err := submitRange(t.Context(), bag, 0, 200); err != nil {
		t.Fatal(err)
	}
	if err := finish(t, j); err != nil {
		t.Fatal(err)
	}
	steady.Until(t, "the watchdog finds no work left and two workers remain", func() bool { return workersOf(e) == 2 }, e.describe)
}

// TestSubstitutesLeaveAnIdleEngine: afterwards it has the configured number of workers.
func TestSubstitutesLeaveAnIdleEngine(t *testing.T) {
	e := newEngine(t, Config{Workers: 2, load: func() (time.Duration, int, bool) { return 0, 0, true }})
	j := open(t, e, JobConfig{})
	var most atomic.Int64
	bag := NewBag(j, func(*Ctx, int) {
		most.Store(max(most.Load(), int64(workersOf(e))))
		time.Sleep(20 * time.Millisecond)
	})
	submitRange(t.Context(), bag, 0, 100)
	end(t, j, nil)
	if most.Load() <= 2 {
		t.Error("no substitute was added")
	}
	quiet(t, e)
}
