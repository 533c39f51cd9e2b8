package core

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// equip starts a node anew with what it has for tasks.
func (w *concert) equip(id PeerID, memory int64, has ...string) {
	cfg := w.nodes[id].cfg
	cfg.Memory = memory
	for _, text := range has {
		s, err := task.ParseSupply(text)
		if err != nil {
			w.t.Fatal(err)
		}
		cfg.Has = append(cfg.Has, s)
	}
	w.nodes[id] = New(cfg, w.now)
}

// needs reads needs from their notation.
func needs(list ...string) task.Resources {
	r, err := task.ParseResources(list)
	if err != nil {
		panic(err)
	}
	return r
}

// TestATaskThatWaitsForADeviceKeepsNoCoreIdle, and none runs without its own.
func TestATaskThatWaitsForADeviceKeepsNoCoreIdle(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"node": 4})
	w.equip("node", 0, "gpu=0,1")
	w.submit("node", 5, Terms{Name: "gpu", Kind: task.KindProc, Estimate: time.Hour, Needs: needs("gpu=1")})
	w.submit("node", 1000, Terms{Name: "cpu", Kind: task.KindProc, Estimate: time.Second, Needs: needs("cores=0.5")})
	if n := w.runsOf("node", "gpu"); n != 2 {
		t.Fatalf("%d run with 2 devices", n)
	}
	node := w.nodes["node"]
	if text := strings.Join(node.Explain(node.allJobs[0].id, 4), "\n"); !strings.Contains(text, "gpu: 2 of 2 on this node in use by node/1.1") {
		t.Errorf("explain does not tell what it waits for:\n%s", text)
	}
	first := w.runs["node"][0]
	w.runs["node"] = w.runs["node"][1:]
	w.step("node", Finished{Piece: first.Piece, State: task.Done, Ran: time.Hour})
	if n := w.runsOf("node", "gpu"); n != 2 || node.coresInUse() != task.Count(4) {
		t.Errorf("after the first: %d, and %v of 4 cores are in use", n, node.coresInUse())
	}
	w.step("node", CancelJob{node.allJobs[0].id})
	for k := 0; k < len(w.runs["node"]); k++ {
		if r := w.runs["node"][k]; r.Terms.Name == "gpu" {
			w.runs["node"] = slices.Delete(w.runs["node"], k, k+1)
			w.step("node", Finished{Piece: r.Piece, State: task.Cancelled})
			k = -1
		}
	}
	if n := len(w.runs["node"]); n != 8 {
		t.Errorf("%d tasks of half a core run on 4", n)
	}
	if free := node.freeNamedResources(); len(free) != 1 || free[0].Amount != task.Count(2) {
		t.Errorf("free: %v", free)
	}
}

// TestReservationsAreTakenInOneOrder: two tasks that each have what the other needs would wait for ever.
func TestReservationsAreTakenInOneOrder(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"node": 4})
	w.equip("node", 100, "gpu=0,1", "licence=3")
	w.submit("node", 1000, Terms{Name: "small", Kind: task.KindProc, Estimate: time.Second, Needs: needs("gpu=1", "mem=30")})
	w.submit("node", 1000, Terms{Name: "tiny", Kind: task.KindProc, Estimate: time.Second, Needs: needs("licence=0.5", "cores=0.5")})
	w.submit("node", 3, Terms{Name: "one", Kind: task.KindProc, Estimate: time.Second, Needs: needs("gpu=2", "licence=3", "cores=3")})
	w.submit("node", 3, Terms{Name: "two", Kind: task.KindProc, Estimate: time.Second, Needs: needs("licence=3", "mem=90", "gpu=1", "cores=4")})
	for _, name := range []string{"one", "two", "one", "two"} {
		if n := w.turns("node", 300*time.Millisecond, 200, named(name)); n >= 200 {
			t.Fatalf("%s does not start beside others", name)
		}
	}
}

// TestPriceIsTheLargestShare: two jobs of equal weight, of which one needs much memory and the other cores, get equal shares of these.
func TestPriceIsTheLargestShare(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"node": 16})
	w.equip("node", 16<<30)
	w.submit("node", 1<<30, Terms{Name: "big", Kind: task.KindProc, Estimate: time.Second, Needs: needs("mem=4G")})
	w.submit("node", 1<<30, Terms{Name: "small", Kind: task.KindProc, Estimate: time.Second, Needs: needs("mem=1G")})
	held := map[string]int{}
	w.turns("node", 50*time.Millisecond, 2000, func(Run) bool {
		for _, r := range w.runs["node"] {
			held[r.Terms.Name]++
		}
		return false
	})
	sum := float64(held["big"] + held["small"])
	// 2 of the big ones have half of the memory, and 8 of the small ones half of the cores and the other half of the memory.
	if got := float64(held["big"]) / sum; got < 0.15 || got > 0.25 {
		t.Errorf("the part of the big ones is %.2f, want 0.2: %v", got, held)
	}
}

// TestATaskGoesWhereItsDeviceIs: to the peer that has one free, and not to others.
func TestATaskGoesWhereItsDeviceIs(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 4, "gpus": 4, "plain": 4})
	w.equip("gpus", 0, "gpu=4,7")
	w.members()
	w.pass(3 * time.Second)
	w.submit("home", 6, Terms{Name: "train", Kind: task.KindProc, Estimate: time.Minute, Needs: needs("gpu=1")})
	for range 20 {
		w.pass(time.Second)
	}
	if n := len(w.runs["gpus"]); n != 2 || len(w.runs["plain"])+len(w.runs["home"]) > 0 {
		t.Fatalf("%d run where two devices are, %d elsewhere", n, len(w.runs["plain"])+len(w.runs["home"]))
	}
	for range 4 {
		r := w.runs["gpus"][0]
		w.runs["gpus"] = w.runs["gpus"][1:]
		w.step("gpus", Finished{Piece: r.Piece, State: task.Done, Ran: time.Minute})
		w.settle()
		for k := 0; len(w.runs["gpus"]) < 2 && k < 20; k++ {
			w.pass(500 * time.Millisecond)
		}
		if n := len(w.runs["gpus"]); n != 2 {
			t.Fatalf("%d run after one has ended", n)
		}
	}
}
