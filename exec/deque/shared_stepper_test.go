//go:build stepper

package deque

import (
	"fmt"
	"testing"

	"github.com/filchsched/filch/exec/stepper"
)

// TestThievesShareOneFence: of two thieves that want a fence at the same time one may go without. Each has written to a place
// of its own, and looks whether the owner has taken the child; the owner takes it, and looks at both places. Owner and
// thief must not miss each other.
func TestThievesShareOneFence(t *testing.T) {
	shares := 0
	stats := stepper.Check(t, stepper.Options{}, func(s *stepper.Scene) {
		d := New("deque", true)
		var f coalescer
		var taken stepper.Int64
		var closed [2]stepper.Int64
		stepper.Name(&f.mu, "fence.mu")
		stepper.Name(&f.runsStarted, "fence.begun")
		stepper.Name(&taken, "taken")
		var ownerSaw, thiefSaw [2]bool
		s.Daemon("buffer", d.Drain)
		s.Go("owner", func() {
			d.store(func() { taken.Store(1) })
			for i := range closed {
				ownerSaw[i] = closed[i].Load() == 1
			}
		})
		fences := 0
		for i := range closed {
			stepper.Name(&closed[i], "closed%d", i)
			s.Go(fmt.Sprint("thief", i), func() {
				closed[i].Store(1)
				f.run(func() {
					fences++
					d.barrier()
				})
				thiefSaw[i] = taken.Load() == 1
			})
		}
		s.Finally(func() {
			for i := range closed {
				if !ownerSaw[i] && !thiefSaw[i] {
					stepper.Failf("fence: the owner and thief %d have missed each other", i)
				}
			}
			if fences == 1 {
				shares++
			}
		})
	})
	if shares == 0 {
		t.Error("no two thieves have shared a fence")
	}
	t.Log(stats)
}
