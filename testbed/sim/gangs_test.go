package sim

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// TestAGangOfManyNodes starts, also where nodes ask for work by way of others: members of a gang go straight from their home.
func TestAGangOfManyNodes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		seed  uint64 // odd: all nodes ask near ones
		nodes int
		cores int
		gang  int
	}{
		{2, 5, 20, 100}, {1, 5, 20, 100}, {1, 40, 1, 40}, {2, 100, 1, 100}, {2, 130, 1, 100}, {2, 100, 2, 200},
	} {
		w := calm(c.seed, c.nodes, c.cores)
		w.advance(5 * time.Second)
		took := w.timeToRun(t, w.nodes[0], core.Terms{Name: "gang", Kind: task.KindProc, Gang: uint32(c.gang)}, 2*c.gang, time.Second)
		if took > time.Minute {
			t.Errorf("two gangs of %d tasks of a second take %v on %d nodes of %d cores", c.gang, took, c.nodes, c.cores)
		}
	}
}
