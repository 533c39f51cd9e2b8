package sim

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// TestATenantBelowItsShareStartsSoon: another one holds all devices, or all memory, and its commands may be ended. The checker says "starved: " otherwise.
func TestATenantBelowItsShareStartsSoon(t *testing.T) {
	for _, needs := range []task.Resources{
		{Named: []task.Need{{Name: task.GPU, Amount: task.One}}},
		{Memory: nodeMemory / 2},
	} {
		w := calm(27, 1, 4)
		w.extraRand = rand.New(rand.NewPCG(1, 2))
		w.declareTenants() // a and b have equal shares
		w.nodes[0].boot()
		submit := func(ref uint64, as string, tasks int) {
			b := &jobSpec{home: w.nodes[0], ref: ref, behaviors: slices.Repeat([]taskBehavior{{duration: 20 * time.Second}}, tasks)}
			b.terms = core.Terms{Name: as, Kind: task.KindProc, As: as, Yield: task.YieldRequeue, Needs: needs}
			w.specs[core.JobID{Seq: ref}] = b
			w.nodes[0].submit(b)
		}
		submit(1, "a", 2)
		w.advance(2 * time.Second)
		submit(2, "b", 1)
		w.advance(4 * time.Second)
		if w.check.violation != "" {
			t.Errorf("%+v: %s", needs, w.check.violation)
		} else if w.nodes[0].tenantUsage("b", task.Cores) == 0 {
			t.Errorf("%+v: the other tenant has not started, and the checker does not see it", needs)
		}
	}
}
