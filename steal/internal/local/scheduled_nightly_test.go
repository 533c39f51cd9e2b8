//go:build system && nightly

package local_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// TestManyJobsMayStartLater: an event costs about the same whether no job waits for its time, or ten times as many as a node takes (--at).
func TestManyJobsMayStartLater(t *testing.T) {
	const events = 100
	c := NewNode(Config{ID: "home", Incarnation: 1, Cores: 2, Kinds: []task.Kind{task.KindProc}}, time.Hour)
	runs, begin := 0, time.Now()
	step := func(ev Event) {
		for _, e := range c.Step(time.Hour, ev) {
			if s, ok := e.(Submitted); ok && s.Ref == 1 {
				c.Step(time.Hour, PauseJob{Job: s.Job, On: true, In: 24 * time.Hour})
			} else if _, ok := e.(Run); ok {
				runs++
			}
		}
		if time.Since(begin) > 20*time.Second {
			t.Fatalf("%d jobs and %d runs have taken %v", len(c.Jobs()), runs, time.Since(begin))
		}
	}
	for range 40960 {
		step(Submit{Ref: 1, N: 1, Terms: Terms{Name: "later", Kind: task.KindProc, Needs: task.Resources{Cores: task.Count(3)}}})
	}
	for range events {
		step(Submit{Ref: 2, N: 1, Terms: Terms{Name: "now", Kind: task.KindProc}})
		for _, p := range c.Machine.RunningPieces() {
			step(Finished{Piece: p, State: task.Done, Ran: time.Second})
		}
	}
	if runs < events {
		t.Errorf("%d of %d tasks started beside jobs that start tomorrow", runs, events)
	}
}
