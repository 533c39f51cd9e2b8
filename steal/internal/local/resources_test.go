package local_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// TestATaskThatWaitsForADeviceKeepsNoCoreIdle, and none runs without its own.
func TestATaskThatWaitsForADeviceKeepsNoCoreIdle(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 4})
	w.Equip("node", 0, "gpu=0,1")
	w.Submit("node", 5, Terms{Name: "gpu", Kind: task.KindProc, Estimate: time.Hour, Needs: Needs("gpu=1")})
	w.Submit("node", 1000, Terms{Name: "cpu", Kind: task.KindProc, Estimate: time.Second, Needs: Needs("cores=0.5")})
	if n := w.RunsOf("node", "gpu"); n != 2 {
		t.Fatalf("%d run with 2 devices", n)
	}
	node := w.Nodes["node"]
	if text := strings.Join(node.Explain(node.Jobs()[0].ID, 4), "\n"); !strings.Contains(text, "gpu: 2 of 2 on this node in use by this job's other tasks") {
		t.Errorf("explain does not tell what it waits for:\n%s", text)
	}
	first := w.Runs["node"][0]
	w.Runs["node"] = w.Runs["node"][1:]
	w.Step("node", Finished{Piece: first.Piece, State: task.Done, Ran: time.Hour})
	if n := w.RunsOf("node", "gpu"); n != 2 || node.CoresInUse() != task.Count(4) {
		t.Errorf("after the first: %d, and %v of 4 cores are in use", n, node.CoresInUse())
	}
	w.Step("node", CancelJob{Job: node.Jobs()[0].ID})
	for k := 0; k < len(w.Runs["node"]); k++ {
		if r := w.Runs["node"][k]; r.Terms.Name == "gpu" {
			w.Runs["node"] = slices.Delete(w.Runs["node"], k, k+1)
			w.Step("node", Finished{Piece: r.Piece, State: task.Cancelled})
			k = -1
		}
	}
	if n := len(w.Runs["node"]); n != 8 {
		t.Errorf("%d tasks of half a core run on 4", n)
	}
	if free := node.Machine.FreeNamedResources(); len(free) != 1 || free[0].Amount != task.Count(2) {
		t.Errorf("free: %v", free)
	}
}

// TestReservationsAreTakenInOneOrder: two tasks that each have what the other needs would wait for ever.
func TestReservationsAreTakenInOneOrder(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 4})
	w.Equip("node", 100, "gpu=0,1", "licence=3")
	w.Submit("node", 1000, Terms{Name: "small", Kind: task.KindProc, Estimate: time.Second, Needs: Needs("gpu=1", "mem=30")})
	w.Submit("node", 1000, Terms{Name: "tiny", Kind: task.KindProc, Estimate: time.Second, Needs: Needs("licence=0.5", "cores=0.5")})
	w.Submit("node", 3, Terms{Name: "one", Kind: task.KindProc, Estimate: time.Second, Needs: Needs("gpu=2", "licence=3", "cores=3")})
	w.Submit("node", 3, Terms{Name: "two", Kind: task.KindProc, Estimate: time.Second, Needs: Needs("licence=3", "mem=90", "gpu=1", "cores=4")})
	for _, name := range []string{"one", "two", "one", "two"} {
		if n := w.Turns("node", 300*time.Millisecond, 200, Named(name)); n >= 200 {
			t.Fatalf("%s does not start beside others", name)
		}
	}
}

// TestPriceIsTheLargestShare: two jobs of equal weight, of which one needs much memory and the other cores, get equal shares of these.
func TestPriceIsTheLargestShare(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 16})
	w.Equip("node", 16<<30)
	w.Submit("node", 1<<30, Terms{Name: "big", Kind: task.KindProc, Estimate: time.Second, Needs: Needs("mem=4G")})
	w.Submit("node", 1<<30, Terms{Name: "small", Kind: task.KindProc, Estimate: time.Second, Needs: Needs("mem=1G")})
	held := map[string]int{}
	w.Turns("node", 50*time.Millisecond, 2000, func(Run) bool {
		for _, r := range w.Runs["node"] {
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
	w := NewConcert(t, map[PeerID]int{"home": 4, "gpus": 4, "plain": 4})
	w.Equip("gpus", 0, "gpu=4,7")
	w.Members()
	w.Pass(3 * time.Second)
	w.Submit("home", 6, Terms{Name: "train", Kind: task.KindProc, Estimate: time.Minute, Needs: Needs("gpu=1")})
	for range 20 {
		w.Pass(time.Second)
	}
	if n := len(w.Runs["gpus"]); n != 2 || len(w.Runs["plain"])+len(w.Runs["home"]) > 0 {
		t.Fatalf("%d run where two devices are, %d elsewhere", n, len(w.Runs["plain"])+len(w.Runs["home"]))
	}
	for range 4 {
		r := w.Runs["gpus"][0]
		w.Runs["gpus"] = w.Runs["gpus"][1:]
		w.Step("gpus", Finished{Piece: r.Piece, State: task.Done, Ran: time.Minute})
		w.Settle()
		for k := 0; len(w.Runs["gpus"]) < 2 && k < 20; k++ {
			w.Pass(500 * time.Millisecond)
		}
		if n := len(w.Runs["gpus"]); n != 2 {
			t.Fatalf("%d run after one has ended", n)
		}
	}
}
