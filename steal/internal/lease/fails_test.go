package lease_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// TestARunKnowsHowOftenItsTasksHaveFailed: on a home's own cores, at peers and at peers of these;
// and so do runs of many tasks.
func TestARunKnowsHowOftenItsTasksHaveFailed(t *testing.T) {
	for _, test := range []struct {
		name, home PeerID
		kind       task.Kind
		each       time.Duration
		world      func() *Concert
	}{
		{"commands", "home", task.KindProc, time.Millisecond, func() *Concert { return NewConcert(t, map[PeerID]int{"home": 1, "peer": 2, "other": 2}) }},
		{"functions", "home", task.KindFunc, 10 * time.Microsecond, func() *Concert { return NewConcert(t, map[PeerID]int{"home": 1, "peer": 2}) }},
	} {
		t.Run(string(test.name), func(t *testing.T) {
			const n = 400
			w := test.world()
			w.Members()
			w.Pass(5 * time.Second)
			w.Submit(test.home, n, Terms{Kind: test.kind, Retries: 3, Estimate: test.each})
			failed := make([]uint8, n)
			again := map[PeerID]int{}
			for range 10000 {
				w.Pass(time.Millisecond)
				for _, id := range w.Order {
					if len(w.Runs[id]) == 0 {
						continue
					}
					r := w.Runs[id][0]
					w.Runs[id] = w.Runs[id][1:]
					end := Finished{Piece: r.Piece, State: task.Done, Ran: test.each * time.Duration(r.Piece.Len())}
					for i := r.Piece.Lo; i < r.Piece.Hi; i++ {
						if r.Fails != failed[i] {
							t.Fatalf("task %d has failed %d times, and the run of %v at %s says %d", i, failed[i], r.Piece, id, r.Fails)
						}
						if r.Fails > 0 {
							again[id]++
						}
						if uint64(failed[i]) < i%4 {
							failed[i]++
							end.Exceptions = append(end.Exceptions, Exception{Index: i, State: task.Failed, Exit: 1})
						}
					}
					w.Step(id, end)
				}
				w.Settle()
				if Did[JobDone](w, test.home) {
					break
				}
			}
			if !Did[JobDone](w, test.home) || again[test.home] == 0 || again["peer"] == 0 {
				t.Errorf("done %v; tried again: %v", Did[JobDone](w, test.home), again)
			}
		})
	}
}

// TestTheLastTryIsTheLast: also of as many as there can be.
func TestTheLastTryIsTheLast(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1})
	w.Submit("home", 1, Terms{Retries: 255})
	for n := 1; n <= 256; n++ {
		if Did[JobDone](w, "home") || len(w.Runs["home"]) != 1 {
			t.Fatalf("%d run before try %d", len(w.Runs["home"]), n)
		}
		p := w.Runs["home"][0].Piece
		w.Runs["home"] = nil
		w.Step("home", Finished{Piece: p, State: task.Failed, Exit: 1, Ran: time.Millisecond})
	}
	if !Did[JobDone](w, "home") {
		t.Error("it is tried for ever")
	}
}

// TestAHedgeKnowsHowOftenItsTaskHasFailed, as any other attempt.
func TestAHedgeKnowsHowOftenItsTaskHasFailed(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 1, Terms{Retries: 3, Estimate: time.Second})
	w.Settle()
	ran := func() PeerID {
		if len(w.Runs["a"]) > 0 {
			return "a"
		}
		return "b"
	}
	first := ran()
	p := w.Runs[first][0].Piece
	w.Runs[first] = nil
	w.Step(first, Finished{Piece: p, State: task.Failed, Exit: 1, Ran: time.Second})
	w.Settle()
	w.Pass(5 * time.Second)
	other := map[PeerID]PeerID{"a": "b", "b": "a"}[ran()]
	w.Step("home", HedgeTask{Job: p.Job, Peer: other})
	w.Settle()
	if len(w.Runs[other]) != 1 || w.Runs[other][0].Fails != 1 {
		t.Errorf("%+v", w.Runs[other])
	}
}
