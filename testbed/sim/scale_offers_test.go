package sim

import (
	"testing"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// TestThievesDoNotChaseLeftovers runs one job on three racks. The thieves in the two racks without the home node must not
// keep asking their neighbours for the tasks that these have taken ahead, which would take four frames per task.
func TestThievesDoNotChaseLeftovers(t *testing.T) {
	const nodes, tasksPerCore, maxFramesPerTask = 30, 10, 2.5
	s := atScale(nodes)
	s.nodesPerRack = 10
	p := newScaleWorld(s)
	p.addBag("bag", 0, settled, uint64(nodes*s.cores*tasksPerCore), 2*time.Second, 0.02)
	p.run(settled - 1)
	idle := p.frames
	p.run(24 * time.Hour)
	if p.violation != "" {
		t.Fatal(p.violation)
	}
	var frames uint64
	for _, m := range []core.Message{core.Hello{}, core.Offer{}, core.Withdraw{}, core.NoWork{}, core.News{}} {
		t.Logf("%T: %d", m, p.frames[messageKind(m)]-idle[messageKind(m)])
		frames += p.frames[messageKind(m)] - idle[messageKind(m)]
	}
	if perTask := float64(frames) / float64(p.tasks); perTask > maxFramesPerTask {
		t.Errorf("%.1f frames per task to look for work, want at most %v", perTask, maxFramesPerTask)
	}
}
