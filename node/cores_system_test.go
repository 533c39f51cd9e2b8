//go:build system

package node

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/internal/recorder"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// TestSlackThatIsOverAtOnce: that a core is at work again is told, though it happens while it is told that it is not.
func TestSlackThatIsOverAtOnce(t *testing.T) {
	d, err := steal.New(steal.Config{Core: core.Config{ID: "a", Incarnation: 1}, Network: noStreams{}})
	if err != nil {
		t.Fatal(err)
	}
	const cores = 2
	busy := recorder.NewTally("a", neverEnds{}, func() {})
	occupy(busy, task.KindFunc, cores)
	var s unusedCoreReporter
	var meanwhile atomic.Bool
	s.init(func() int {
		if meanwhile.Swap(false) {
			s.setIdle(0)
		}
		return cores
	})
	s.tally.Store(busy)
	s.setIdle(1)
	meanwhile.Store(true)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		s.run(ctx, &work{driver: d})
	}()
	for end := time.Now().Add(time.Second); (meanwhile.Load() || s.reported.Load() != 0) && time.Now().Before(end); time.Sleep(time.Millisecond) {
	}
	cancel()
	<-ended
	if told := s.reported.Load(); told != 0 {
		t.Errorf("%d cores are said to be idle, and none is", told)
	}
}
