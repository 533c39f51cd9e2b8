package core_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// TestARateBoundsStartsOverAllNodes: at no time have more started than turns have passed, and nearly as many do.
func TestARateBoundsStartsOverAllNodes(t *testing.T) {
	for _, test := range []struct {
		name  string
		cores int // of home
		every time.Duration
	}{
		{"at home", 2, 200 * time.Millisecond}, {"at peers only", 0, 200 * time.Millisecond}, {"fast", 1, 10 * time.Millisecond}, {"a minute", 1, time.Minute},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := NewConcert(t, map[PeerID]int{"home": test.cores, "a": 2, "b": 2})
			w.Members()
			w.Pass(5 * time.Second)
			w.Submit("home", 100000, Terms{Kind: task.KindProc, Every: test.every, Retries: 3})
			began, most := w.Now, 100*test.every
			started := 0
			for w.Now-began < most {
				w.Pass(test.every / 10)
				for _, id := range w.Order {
					started += len(w.Runs[id])
					w.Done(id, test.every/2)
				}
				if turns := 1 + int((w.Now-began+RateLimitBurst)/test.every); started > turns {
					t.Fatalf("%d have started after %v, want at most %d", started, w.Now-began, turns)
				}
			}
			if started < 90 {
				t.Errorf("only %d have started in %v, want about 100", started, most)
			}
		})
	}
}
