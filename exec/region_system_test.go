//go:build system

package exec

import (
	"sync"
	"testing"
	"time"
)

// TestARegionPaysForItsTimeAlone: once it has a job, that has used as much as if it had begun on a worker.
func TestARegionPaysForItsTimeAlone(t *testing.T) {
	e := newEngine(t, Config{Workers: 2})
	const long = 3 * time.Millisecond
	f := Define(func(c *Ctx, _ int) time.Duration {
		for start := time.Now(); time.Since(start) < long; {
		}
		return c.Job().Stats().Service
	})
	knownShort(f)
	if used, err := f.Here(t.Context(), 0, regionsOf(t, e)); used < long || err != nil {
		t.Errorf("%v, %v", used, err)
	}
}

// TestARegionSplitsForWorkersOnly: a function that splits while others wait does not before there are any.
func TestARegionSplitsForWorkersOnly(t *testing.T) {
	e := newEngine(t, Config{Workers: 2})
	f := Define(func(c *Ctx, long time.Duration) bool {
		start := time.Now()
		for time.Since(start) < long && !c.Hungry() {
		}
		return c.Hungry()
	})
	split := 0
	for range 100 {
		knownShort(f)
		hungry, err := f.Here(t.Context(), 0, regionsOf(t, e))
		if err != nil {
			t.Fatal(err)
		}
		if hungry {
			split++ // it may have been interrupted for long
		}
	}
	if split > 50 {
		t.Errorf("%d of 100 short regions were to split", split)
	}
	if hungry, err := f.Here(t.Context(), time.Minute, regionsOf(t, e)); !hungry || err != nil {
		t.Errorf("a long region is not to split: %v", err)
	}
}

// TestWaitingDoesNotMakeAFunctionLong: else each short call beside a long one would wait for a turn, for good.
func TestWaitingDoesNotMakeAFunctionLong(t *testing.T) {
	e := newEngine(t, Config{Workers: 1})
	for range 100 { // a call that is interrupted for long has used its worker for long
		holds, enter := make(chan struct{}), regionsOf(t, e)
		f := Define(func(*Ctx, int) int { return 1 })
		long := Define(func(*Ctx, int) int {
			close(holds)
			for start := time.Now(); time.Since(start) < 3*shortCallThreshold; {
			}
			return 1
		})
		var other sync.WaitGroup
		other.Go(func() { long.Here(t.Context(), 0, enter) })
		<-holds
		start := time.Now()
		_, err := f.Here(t.Context(), 0, enter)
		waited := time.Since(start)
		other.Wait()
		if err != nil {
			t.Fatal(err)
		}
		if waited > 2*shortCallThreshold && f.lastCall.Load() == lastCallShort && long.lastCall.Load() != lastCallShort {
			return
		}
	}
	t.Error("no function that has waited begins alone the next time")
}
