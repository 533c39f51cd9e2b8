package node

import (
	"context"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// spawnUseSampleInterval is how often a busy node measures the workers that are used by functions that make child calls.
const spawnUseSampleInterval = 250 * time.Millisecond

// reportSpawnWorkerUse tells the scheduler how many workers each job uses while calls spawn children on this node, so that
// the job is charged for them, and which of these calls are advancing.
// It samples the engine, which adds nothing to a call, and it sleeps while nothing runs.
func (w *work) reportSpawnWorkerUse(ctx context.Context, subtrees *subtreeList, exporter *childExporter) error {
	pause := time.NewTimer(spawnUseSampleInterval)
	defer pause.Stop()
	reported := false
	for {
		if atWork := w.tally.NextStart(); w.tally.BusyCores() == 0 && !reported {
			select {
			case <-ctx.Done():
				return nil
			case <-atWork:
			case <-exporter.reportedChildren:
				reported = true
			}
		}
		pause.Reset(spawnUseSampleInterval)
		select {
		case <-ctx.Done():
			return nil
		case <-pause.C:
		}
		select {
		case <-exporter.reportedChildren: // a recursion may have begun and ended since the last sample
			reported = true
		default:
		}
		uses := w.callExecutor.Measure()
		if (len(uses) > 0 || reported) && w.driver.Tell(core.Spawning{Jobs: uses}) != nil {
			return nil // the driver has stopped
		}
		if len(uses) > 0 || reported {
			w.load.Stir() // children in the deques are surplus, although no task has started or ended
		}
		reported = len(uses) > 0
		advancing := subtrees.takeAdvancing()
		if len(advancing.Pieces)+len(advancing.Waiting) > 0 && w.driver.Tell(advancing) != nil {
			return nil
		}
	}
}
