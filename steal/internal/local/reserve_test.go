package local_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/lease"
	"github.com/filchsched/filch/steal/internal/local"
)

// TestAWideTaskStartsBesideNarrowOnes: it starts when about as many tasks as run at a time have ended, whatever jobs come after it.
func TestAWideTaskStartsBesideNarrowOnes(t *testing.T) {
	for _, cores := range []int{2, 9} { // of three, where there are two: it runs alone
		w := NewConcert(t, map[PeerID]int{"far": 0, "node": 3})
		w.Members()
		w.Pass(3 * time.Second)
		w.Submit("node", 1000, Terms{Name: "narrow", Estimate: time.Second})
		w.Turns("node", 300*time.Millisecond, 10, Named("wide"))
		w.Submit("node", 1, Terms{Name: "wide", Estimate: time.Second, Needs: task.Resources{Cores: task.Count(cores)}})
		if n := w.Turns("node", 300*time.Millisecond, 100, Named("wide")); n > 4 {
			t.Errorf("of %d cores: after %d of those that need one", cores, n)
		}
		if n := len(w.Runs["node"]); n > 2 || cores > 3 && n > 1 {
			t.Errorf("of %d cores: %d run", cores, n)
		}
		if n := w.Turns("node", 300*time.Millisecond, 100, Named("narrow")); n > 3 {
			t.Errorf("of %d cores: %d end before the others go on", cores, n)
		}
	}
}

// TestAPeersWideTaskStartsBesideNarrowOnes of the owner's.
func TestAPeersWideTaskStartsBesideNarrowOnes(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"far": 0, "node": 2})
	w.Members()
	w.Pass(3 * time.Second)
	w.Nodes["node"].SetStealWindow("far", MaxStealWindow)
	w.Submit("far", 5, Terms{Name: "wide", Kind: task.KindProc, Estimate: 100 * time.Microsecond, Needs: task.Resources{Cores: 2 * task.One}})
	w.Pass(time.Second)
	w.Submit("node", 1000, Terms{Name: "narrow", Estimate: 100 * time.Millisecond})
	w.Pass(time.Second)
	if n := w.Turns("node", 300*time.Millisecond, 100, Named("narrow")); n > 1 {
		t.Fatalf("%d end before a narrow one starts", n)
	}
	if w.Nodes["node"].Leases.Uplink("far").UnstartedTasks() == 0 {
		t.Fatal("the node holds no other wide task")
	}
	if n := w.Turns("node", 300*time.Millisecond, 100, Named("wide")); n > 8 {
		t.Errorf("after %d of the owner's", n)
	}
}

// TestAReservationEndsWithWhatItIsFor: no core idles for what cannot start.
func TestAReservationEndsWithWhatItIsFor(t *testing.T) {
	for what, end := range map[string]func(w *Concert, wide JobID){
		"cancelled": func(w *Concert, wide JobID) { w.Step("node", CancelJob{Job: wide}) },
		"paused":    func(w *Concert, wide JobID) { w.Step("node", PauseJob{Job: wide, On: true}) },
		"taken": func(w *Concert, wide JobID) {
			w.Members()
			w.Pass(time.Second)
		},
	} {
		w := NewConcert(t, map[PeerID]int{"node": 2, "peer": 2})
		w.Submit("node", 1000, Terms{Name: "narrow", Kind: "here", Estimate: time.Second})
		w.Submit("node", 1, Terms{Name: "wide", Needs: task.Resources{Cores: 2 * task.One}, Estimate: time.Second})
		node := w.Nodes["node"]
		w.Turns("node", 300*time.Millisecond, 1, Named("wide"))
		if node.ReservedFor(local.ResCores) == nil || len(w.Runs["node"]) != 1 {
			t.Fatalf("%s: %d run, and nothing is reserved", what, len(w.Runs["node"]))
		}
		end(w, node.Jobs()[1].ID)
		if len(w.Runs["node"]) != 2 || node.Machine.FreeCores() != 0 {
			t.Errorf("%s: %d run", what, len(w.Runs["node"]))
		}
		if what == "taken" && len(w.Runs["peer"]) != 1 {
			t.Error("no peer has taken it")
		}
	}
}

// TestAReservationEndsWithItsLease: a reservation for a peer's task ends when the peer's lease does.
func TestAReservationEndsWithItsLease(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"far": 0, "node": 2})
	w.Members()
	w.Pass(3 * time.Second)
	w.Nodes["node"].SetStealWindow("far", MaxStealWindow)
	w.Submit("far", 5, Terms{Name: "wide", Kind: task.KindProc, Estimate: 100 * time.Microsecond, Needs: task.Resources{Cores: 2 * task.One}})
	w.Pass(time.Second)
	w.Submit("node", 1000, Terms{Name: "narrow", Estimate: 100 * time.Millisecond})
	w.Pass(time.Second)
	node := w.Nodes["node"]
	for node.ReservedFor(local.ResCores) == nil {
		w.Turns("node", 300*time.Millisecond, 1, Named("none"))
	}
	w.Deaf["node"] = true
	w.Pass(*Field[time.Duration](node.Leases.Uplink("far"), "lanes", uint32(0), "expiresAt") - lease.MinLeaseToStart/2 - w.Now)
	w.Step("node", Tick{})
	if node.ReservedFor(local.ResCores) != nil || node.CoresInUse() != task.Count(2) {
		t.Errorf("%v of 2 cores are in use, the reservation is of %+v", node.CoresInUse(), node.ReservedFor(local.ResCores))
	}
}

// TestMemoryOfRunningTasksIsSummed: the declared memory of running tasks stays within the bound together. Tasks that declare none go on meanwhile,
// and a task that declares much does not wait behind those that declare little.
func TestMemoryOfRunningTasksIsSummed(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 4})
	cfg := w.Nodes["node"].State.Config
	cfg.Memory = 100
	w.Nodes["node"] = NewNode(cfg, w.Now)
	w.Submit("node", 100, Terms{Name: "little", Estimate: time.Second, Needs: task.Resources{Memory: 40}})
	if n := len(w.Runs["node"]); n != 2 {
		t.Fatalf("%d tasks of 40 run in 100", n)
	}
	w.Submit("node", 1, Terms{Name: "much", Estimate: time.Second, Needs: task.Resources{Memory: 90}})
	w.Submit("node", 2, Terms{Name: "none", Estimate: time.Second, Needs: task.Resources{Memory: -90}})
	node := w.Nodes["node"]
	if n := len(w.Runs["node"]); n != 4 {
		t.Fatalf("%d run on 4 cores", n)
	}
	started := w.Turns("node", 300*time.Millisecond, 100, func(r Run) bool {
		sum := int64(0)
		for _, r := range w.Runs["node"] {
			sum += max(0, r.Terms.Needs.Memory)
		}
		if sum > 100 {
			t.Errorf("those that run have declared %d of 100", sum)
		}
		return r.Terms.Name == "much"
	})
	if started > 8 {
		t.Errorf("much starts after %d others", started)
	}
	text := strings.Join(node.Explain(node.Jobs()[0].ID, 99), "\n")
	if !strings.Contains(text, "MiB on this node in use") && !strings.Contains(text, "is reserving") {
		t.Errorf("explain does not tell why it waits:\n%s", text)
	}
	for k := range node.Jobs() {
		w.Step("node", CancelJob{Job: node.Jobs()[k].ID})
	}
	for len(w.Runs["node"]) > 0 {
		w.Done("node", time.Second)
	}
	if node.Machine.UsedMemory() != 0 || node.Machine.AllocatedCores() != 0 {
		t.Errorf("%d bytes and %v cores are held without a run", node.Machine.UsedMemory(), node.Machine.AllocatedCores())
	}
}

// TestAWideTaskDoesNotWaitForAnothersMemory, which may take hours; and no other task takes that memory meanwhile.
func TestAWideTaskDoesNotWaitForAnothersMemory(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 4})
	w.Nodes["node"].SetMemory(100)
	w.Submit("node", 1, Terms{Name: "long", Estimate: time.Hour, Needs: task.Resources{Memory: 60}})
	long := w.Runs["node"][0]
	w.Runs["node"] = nil
	w.Submit("node", 1, Terms{Name: "much", Estimate: time.Second, Needs: task.Resources{Memory: 60}})
	w.Submit("node", 1000, Terms{Name: "narrow", Estimate: time.Second})
	w.Submit("node", 1000, Terms{Name: "little", Estimate: time.Second, Needs: task.Resources{Memory: 30}})
	w.Turns("node", 300*time.Millisecond, 10, Named("wide"))
	w.Submit("node", 1, Terms{Name: "wide", Estimate: time.Second, Needs: task.Resources{Cores: 3 * task.One}})
	if n := w.Turns("node", 300*time.Millisecond, 100, Named("wide")); n > 8 {
		t.Errorf("after %d of those that need one core", n)
	}
	w.Step("node", Finished{Piece: long.Piece, State: task.Done, Ran: time.Hour})
	if !slices.ContainsFunc(w.Runs["node"], Named("much")) {
		if n := w.Turns("node", 300*time.Millisecond, 100, Named("much")); n > 8 {
			t.Errorf("much starts after %d others", n)
		}
	}
}

// TestAChildPassesReservations of its owner's, and its parent's memory is no obstacle for ever.
func TestAChildPassesReservations(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 2})
	cfg := w.Nodes["node"].State.Config
	cfg.Memory = 100
	w.Nodes["node"] = NewNode(cfg, w.Now)
	w.Submit("node", 2, Terms{Name: "parent", Estimate: time.Second, Needs: task.Resources{Memory: 50}})
	w.Submit("node", 1, Terms{Name: "wide", Needs: task.Resources{Cores: 2 * task.One}})
	w.Step("node", Slack{Cores: 1})
	if node := w.Nodes["node"]; len(w.Runs["node"]) != 2 || !node.Machine.AllFreeCoresReserved() {
		t.Fatal("nothing is reserved")
	}
	w.Submit("node", 1, Terms{Name: "child", Child: true})
	if n := len(w.Runs["node"]); n != 3 {
		t.Fatalf("the child does not pass: %d run", n)
	}
	w.Submit("node", 1, Terms{Name: "heavy", Child: true, Needs: task.Resources{Memory: 20}})
	w.Submit("node", 1000, Terms{Name: "narrow"})
	for range 2 { // the wide one and the first child; both parents wait
		k := slices.IndexFunc(w.Runs["node"], func(r Run) bool { return r.Terms.Name == "child" || r.Terms.Name == "wide" })
		if k < 0 {
			break
		}
		r := w.Runs["node"][k]
		w.Runs["node"] = slices.Delete(w.Runs["node"], k, k+1)
		w.Step("node", Finished{Piece: r.Piece, State: task.Done, Ran: time.Second})
		w.Step("node", Slack{Cores: 2})
	}
	for range 20 {
		if slices.ContainsFunc(w.Runs["node"], Named("heavy")) {
			return
		}
		k := slices.IndexFunc(w.Runs["node"], func(r Run) bool { return r.Terms.Name != "parent" })
		if k < 0 {
			break
		}
		r := w.Runs["node"][k]
		w.Runs["node"] = slices.Delete(w.Runs["node"], k, k+1)
		w.Step("node", Finished{Piece: r.Piece, State: task.Done, Ran: time.Second})
	}
	t.Error("a child waits for memory that its parents hold")
}

// TestNoCoresAreReservedAfterAChildTookTheMemory checks that a task loses its reserved cores when a child, which may
// pass reservations, takes the memory or the device that the task also needs. Other tasks then use the cores.
func TestNoCoresAreReservedAfterAChildTookTheMemory(t *testing.T) {
	for name, needs := range map[string]task.Resources{
		"memory": {Memory: 60},
		"gpu":    {Named: []task.Need{{Name: "gpu", Amount: task.One}}},
	} {
		t.Run(name, func(t *testing.T) {
			w := NewConcert(t, map[PeerID]int{"far": 0, "node": 3})
			cfg := w.Nodes["node"].State.Config
			cfg.Memory, cfg.Has = 100, []task.Supply{{Name: "gpu", Amount: task.One}}
			w.Nodes["node"] = NewNode(cfg, w.Now)
			w.Members()
			w.Pass(3 * time.Second)

			// The node reserves room for a suspect while it waits for the home node's permission, which never arrives.
			w.Lost = func(f Flight) bool { _, permits := f.Frame.Msg.(StartOK); return permits }
			w.Alter = func(f *Flight) {
				if grant, ok := f.Frame.Msg.(Grant); ok && len(grant.Parts) > 0 {
					grant.Parts[0].Suspect = true
				}
			}
			w.Submit("far", 1, Terms{Name: "suspect", Estimate: time.Second, Needs: needs})
			w.Settle()
			if w.Nodes["node"].ReservedFor(local.ResCores) == nil {
				t.Fatalf("no core is reserved for the suspect:\n%s", w)
			}

			w.Submit("node", 1, Terms{Name: "child", Child: true, Needs: needs})
			w.Submit("node", 10, Terms{Name: "plain", Estimate: time.Second})
			if n := len(w.Runs["node"]); n != 3 {
				t.Errorf("%d tasks run on 3 cores, want the child and two plain tasks", n)
			}
		})
	}
}

// TestASuspectStartsWhenItsStartIsRecorded: home charges it for the loss of a holder from then on, so it must not wait for a core
// that another task got while home was asked.
func TestASuspectStartsWhenItsStartIsRecorded(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"far": 0, "node": 1})
	w.Members()
	w.Pass(3 * time.Second)
	w.Submit("far", 4, Terms{Name: "frail", Estimate: 100 * time.Microsecond})
	far := w.Nodes["far"]
	far.Jobs()[0].MarkSuspect(Span{Lo: 0, Hi: 4})
	w.Settle()
	w.Pass(time.Second)
	w.Submit("node", 1000, Terms{Name: "narrow", Estimate: 100 * time.Millisecond})
	frail := 0
	w.Turns("node", 300*time.Millisecond, 100, func(r Run) bool {
		if r.Terms.Name == "frail" {
			frail++
		}
		for h := range far.Leases.Downlink("node").Holds(far.Jobs()[0].ID) {
			if h.StartRecorded && !slices.ContainsFunc(w.Runs["node"], func(r Run) bool { return r.Terms.Name == "frail" }) {
				t.Fatalf("the start of %v is recorded, and it waits", h.Span)
			}
		}
		return frail == 2
	})
	if frail == 0 {
		t.Error("none starts beside the owner's")
	}
}
