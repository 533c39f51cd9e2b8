package steal

import (
	"testing"

	"github.com/filchsched/filch/steal/core"
)

// TestTasksThatPileUpAreOneEvent: the caller that steps is not held up by a million tasks that come one by one.
func TestTasksThatPileUpAreOneEvent(t *testing.T) {
	d := NewLocal(core.Config{ID: "here", Incarnation: 1, Cores: 1}, nil, nil)
	defer d.Close()
	d.isStepping = true // as another caller does
	job, other := core.JobID{Home: "here", Seq: 1}, core.JobID{Home: "here", Seq: 2}
	for range 1000 {
		d.Tell(core.Extend{Job: job, N: 1})
	}
	d.Tell(core.Extend{Job: job, Past: 3, N: 1}, core.Extend{Job: job, N: 2}, core.Extend{Job: other, N: 1})
	want := []core.Extend{{Job: job, N: 1000}, {Job: job, Past: 3, N: 3}, {Job: other, N: 1}}
	if len(d.events) != len(want) {
		t.Fatalf("%d events, want %d", len(d.events), len(want))
	}
	for i, ev := range d.events {
		if ev != want[i] {
			t.Errorf("event %d is %+v, want %+v", i, ev, want[i])
		}
	}
}
