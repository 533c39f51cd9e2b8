//go:build system && nightly

package node

import (
	"context"
	"testing"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/filchsched/filch/steal/core"
)

//go:linkname processLoad github.com/filchsched/filch/exec.processLoad
var processLoad func() (cpu time.Duration, runnable int, ok bool)

// SleepHoldsAWorker makes a function that sleeps stand for one that computes, in engines that the test starts from now
// on. The watchdog would otherwise notice the unused CPU time and add workers. The test must not be parallel.
func SleepHoldsAWorker(t *testing.T) {
	measure := processLoad
	processLoad = func() (time.Duration, int, bool) { return 0, 0, false }
	t.Cleanup(func() { processLoad = measure })
}

// CoresCharged returns the cores that the scheduler charges to the jobs of this home node.
func (n *Node) CoresCharged(ctx context.Context) (cores float64, err error) {
	var shares []core.JobShare
	if err := n.work.driver.Ask(ctx, func(c *core.Core) { shares = c.JobShares() }); err != nil {
		return 0, err
	}
	for _, s := range shares {
		cores += s.Held
	}
	return cores, nil
}
