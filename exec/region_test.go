package exec

import (
	"context"
	"testing"
)

// regionsOf returns what opens jobs on an engine for regions.
func regionsOf(t *testing.T, e *Engine) Enter {
	return func(context.Context) (*Job, func()) {
		j, err := e.NewJob(JobConfig{})
		if err != nil {
			t.Error(err)
		}
		return j, func() { j.Close(); <-j.Done() }
	}
}

// knownShort has a function begin its next region on the caller's goroutine.
func knownShort[A, R any](f *Fn[A, R]) { f.lastCall.Store(lastCallShort) }

// TestARegionSeesThatItsContextHasEnded while it is alone.
func TestARegionSeesThatItsContextHasEnded(t *testing.T) {
	e := newEngine(t, Config{Workers: 1})
	f := Define(func(c *Ctx, cancel func()) bool {
		before := c.ShouldYield()
		cancel()
		return !before && c.ShouldYield()
	})
	for range 100 { // one that is interrupted for long gets a job, which nothing cancels here
		ctx, cancel := context.WithCancel(t.Context())
		knownShort(f)
		saw, err := f.Here(ctx, cancel, regionsOf(t, e))
		if err != nil {
			t.Fatal(err)
		}
		if saw {
			return
		}
	}
	t.Error("no region has seen it")
}
