package core_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/proto"
)

// TestDescendantsAreCountedOnceInACycleOfNodes follows children from the root's home node to a, from a to b, and from b
// back to a. Nodes a and b then hold tasks of each other, and each node's workers must still count exactly once.
func TestDescendantsAreCountedOnceInACycleOfNodes(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 4, "a": 4, "b": 4})
	w.Members()
	w.Pass(2 * time.Second)
	w.Submit("home", 1, Terms{Estimate: time.Hour})
	root := w.Runs["home"][0].Piece.Job
	for _, edge := range [][2]PeerID{{"home", "a"}, {"a", "b"}, {"b", "a"}} {
		w.Submit(edge[0], 1, Terms{Child: true, Root: root, Estimate: time.Hour, Where: Where{On: []PeerID{edge[1]}}})
		w.Pass(time.Second)
	}
	if len(w.Runs["a"]) != 2 || len(w.Runs["b"]) != 1 {
		t.Fatalf("a runs %d children and b runs %d, want 2 and 1", len(w.Runs["a"]), len(w.Runs["b"]))
	}
	expect := func(workers map[PeerID]int, want float64) {
		t.Helper()
		for _, id := range w.Order {
			var uses []WorkerUse
			if n, ok := workers[id]; ok {
				uses = []WorkerUse{{Root: root, Cores: task.Count(n), Spawns: true}}
			}
			w.Step(id, Spawning{Jobs: uses})
		}
		w.Pass(5 * time.Second)
		if shares := w.Nodes["home"].JobShares(); len(shares) != 1 || shares[0].Held != want {
			t.Errorf("with workers %v the home node reports %+v, want one job with %g cores", workers, shares, want)
		}
	}
	expect(map[PeerID]int{"home": 4, "a": 3, "b": 2}, 9)
	if s, ok := w.Nodes["b"].JobService(root); !ok || s.Service != proto.EncodeService(9) || !s.Spawns {
		t.Errorf("b knows the root job's service as %+v, want 9 cores", s)
	}
	expect(map[PeerID]int{"home": 0, "a": 0, "b": 4}, 4) // the root's own call waits for its child and uses no core

	w.Lost = func(f Flight) bool { return f.From == "b" }
	expect(map[PeerID]int{"home": 1, "a": 1, "b": 4}, 2) // reports of a silent node expire

	expect(nil, 1)
	for id, c := range w.Nodes {
		if n := c.DescendantRecords(); n > 0 {
			t.Errorf("%s remembers %d families after the last report", id, n)
		}
	}
}
