package core

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// TestDescendantsAreCountedOnceInACycleOfNodes follows children from the root's home node to a, from a to b, and from b
// back to a. Nodes a and b then hold tasks of each other, and each node's workers must still count exactly once.
func TestDescendantsAreCountedOnceInACycleOfNodes(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 4, "a": 4, "b": 4})
	w.members()
	w.pass(2 * time.Second)
	w.submit("home", 1, Terms{Estimate: time.Hour})
	root := w.runs["home"][0].Piece.Job
	for _, edge := range [][2]PeerID{{"home", "a"}, {"a", "b"}, {"b", "a"}} {
		w.submit(edge[0], 1, Terms{Child: true, Root: root, Estimate: time.Hour, Where: Where{On: []PeerID{edge[1]}}})
		w.pass(time.Second)
	}
	if len(w.runs["a"]) != 2 || len(w.runs["b"]) != 1 {
		t.Fatalf("a runs %d children and b runs %d, want 2 and 1", len(w.runs["a"]), len(w.runs["b"]))
	}
	expect := func(workers map[PeerID]int, want float64) {
		t.Helper()
		for _, id := range w.order {
			var uses []WorkerUse
			if n, ok := workers[id]; ok {
				uses = []WorkerUse{{Root: root, Cores: task.Count(n), Spawns: true}}
			}
			w.step(id, Spawning{uses})
		}
		w.pass(5 * time.Second)
		if shares := w.nodes["home"].JobShares(); len(shares) != 1 || shares[0].Held != want {
			t.Errorf("with workers %v the home node reports %+v, want one job with %g cores", workers, shares, want)
		}
	}
	expect(map[PeerID]int{"home": 4, "a": 3, "b": 2}, 9)
	if s, ok := w.nodes["b"].jobService(root); !ok || s.Service != encodeService(9) || !s.Spawns {
		t.Errorf("b knows the root job's service as %+v, want 9 cores", s)
	}
	expect(map[PeerID]int{"home": 0, "a": 0, "b": 4}, 4) // the root's own call waits for its child and uses no core

	w.lost = func(f flight) bool { return f.from == "b" }
	expect(map[PeerID]int{"home": 1, "a": 1, "b": 4}, 2) // reports of a silent node expire

	expect(nil, 1)
	for id, c := range w.nodes {
		if n := len(c.descendants.list); n > 0 {
			t.Errorf("%s remembers %d families after the last report", id, n)
		}
	}
}
