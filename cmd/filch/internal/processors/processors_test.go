package processors

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAnIdleNodeHasOneProcessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var procs atomic.Int64
		g := govern(5, func(n int) { procs.Store(int64(n)) })
		after := func(pause time.Duration, want int64, when string) {
			t.Helper()
			time.Sleep(pause)
			synctest.Wait()
			if got := procs.Load(); got != want {
				t.Fatalf("%s: %d processors, want %d", when, got, want)
			}
		}
		after(2*idleDelay, 5, "without a report")
		g.setBusy(false)
		after(0, 1, "at the start")
		g.setBusy(true)
		after(0, 5, "with work")
		g.setBusy(false)
		after(idleDelay/2, 5, "in a short pause")
		g.setBusy(true)
		after(2*idleDelay, 5, "with long work after the pause")
		g.setBusy(false)
		after(idleDelay, 1, "after the work")
		g.setBusy(true)
		after(0, 5, "with new work")
	})
}
