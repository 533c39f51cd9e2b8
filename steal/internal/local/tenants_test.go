package local_test

import (
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/local"
	"github.com/filchsched/filch/steal/internal/thief"
)

// TestOneTaskDoesNotWaitBehindAThousand: two homes at one peer.
func TestOneTaskDoesNotWaitBehindAThousand(t *testing.T) {
	const takes = 100 * time.Millisecond
	w := NewConcert(t, map[PeerID]int{"many": 0, "one": 0, "peer": 1})
	w.Members()
	w.Pass(3 * time.Second)
	peer := w.Nodes["peer"]
	peer.SetStealWindow("many", MaxStealWindow)
	peer.SetStealWindow("one", MaxStealWindow)
	// The peer holds all of one home's before the other comes.
	w.Submit("many", 1000, Terms{Name: "f", Kind: task.KindProc, Estimate: 100 * time.Microsecond})
	w.Pass(time.Second)
	held := peer.Held()
	peer.SetRunTime("f", takes)
	u := peer.Leases.UplinkTo("one")
	offer := thief.Offer{Number: peer.Thief.NextOfferNumber(), Standing: true}
	peer.SetUnsentOffer("one", offer)
	w.Pass(time.Second)
	o := Offer{N: Field[thief.Offer](u.Policy, "offer", "Offer").Number, Standing: true, Cores: 1, Tasks: 1, Time: time.Second, Kinds: peer.State.Config.Kinds}
	u.Send(o)
	w.Step("one", Received{From: "peer", Up: true, Frame: Frame{Inc: 1, Epoch: EpochOf(u), Seq: *Field[uint64](u, "controlSeq"), Msg: o}})
	w.Submit("one", 1, Terms{Name: "f"})
	w.Settle()
	begin, before, waited := w.Now, 0, time.Duration(-1)
	w.Served("peer", takes, func(r Run) bool {
		if r.Piece.Job.Home == "one" {
			waited = w.Now - begin
			return true
		}
		before++
		return before > 50
	})
	t.Logf("beside %d of another home that were there before, one task waited %v, for %d others", held, waited, before)
	if waited < 0 || before > 3 {
		t.Errorf("it waits for %d others", before)
	}
}

// TestOwnWorkBesidePeers: each has its weight, in whatever order they came.
func TestOwnWorkBesidePeers(t *testing.T) {
	const takes = 100 * time.Millisecond
	for _, test := range []struct {
		nice     int
		from, to float64 // the peers' share
	}{{0, 0.45, 0.55}, {5, 0.2, 0.3}, {-5, 0.7, 0.8}, {19, 0, 0.04}} {
		w := NewConcert(t, map[PeerID]int{"far": 0, "node": 1})
		cfg := w.Nodes["node"].State.Config
		cfg.PeersNice = test.nice
		w.Nodes["node"] = NewNode(cfg, w.Now)
		w.Members()
		w.Pass(3 * time.Second)
		node := w.Nodes["node"]
		node.SetStealWindow("far", MaxStealWindow)
		w.Submit("far", 1000, Terms{Name: "f", Kind: task.KindProc, Estimate: 100 * time.Microsecond})
		w.Pass(time.Second)
		node.SetRunTime("f", takes)
		w.Submit("node", 1000, Terms{Name: "f"})
		begin, own, others := w.Now, 0, 0
		var firstOwn, firstOther time.Duration
		w.Served("node", takes, func(r Run) bool {
			if r.Piece.Job.Home == "node" {
				if own++; own == 1 {
					firstOwn = w.Now - begin
				}
			} else if others++; others == 2 { // the first runs already
				firstOther = w.Now - begin
			}
			return own+others == 60
		})
		share := float64(others) / 60
		t.Logf("peers' nice %d: they have %.2f of the node; the owner's first task waited %v, the peers' next %v", test.nice, share, firstOwn, firstOther)
		if share < test.from || share > test.to {
			t.Errorf("peers' nice %d: they have %.2f of the node, want %.2f to %.2f", test.nice, share, test.from, test.to)
		}
	}
}

// TestNiceActsWithinAHome: between the jobs of one home; how many jobs that has does not matter to others.
func TestNiceActsWithinAHome(t *testing.T) {
	const takes = 100 * time.Millisecond
	w := NewConcert(t, map[PeerID]int{"node": 1})
	w.Step("node", Tick{})
	w.Submit("node", 1000, Terms{Name: "f", Nice: 0, Estimate: takes})
	w.Submit("node", 1000, Terms{Name: "g", Nice: 5, Estimate: takes})
	count := map[string]int{}
	w.Served("node", takes, func(r Run) bool {
		count[r.Terms.Name]++
		return count["f"]+count["g"] == 200
	})
	if g := count["g"]; g < 40 || g > 60 { // 335 of 1359 are 49 of 200
		t.Errorf("nice 5 has %d of 200", g)
	}
}

// TestWideTasksPayForTheirCores: run time × cores is charged, at first by
// estimate and then as measured.
func TestWideTasksPayForTheirCores(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 4})
	w.Step("node", Tick{})
	w.Submit("node", 1, Terms{Estimate: time.Second, Needs: task.Resources{Cores: 3 * task.One}})
	node := w.Nodes["node"]
	if paid := node.Machine.RunOf(w.Runs["node"][0].Piece).AdvanceCharge().Paid(); paid != 3*time.Second {
		t.Errorf("three cores for a second cost %v in advance", paid)
	}
	w.Done("node", 100*time.Millisecond)
	if s := tenantOf(node.Jobs()[0]).Leaf().Service(); s != 300*time.Millisecond {
		t.Errorf("three cores for 100 ms cost %v", s)
	}
}

// TestATenantWithoutTasksLeavesItsShareToOthers, also when no core becomes free after its last one.
func TestATenantWithoutTasksLeavesItsShareToOthers(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 1, "peer": 0})
	w.Members()
	w.Pass(3 * time.Second)
	holdCores(w, "node", Terms{As: "a"})
	w.Submit("peer", 1, Terms{Name: "short", Kind: task.KindProc, As: "b", Estimate: time.Second})
	w.Pass(10 * time.Second)
	if n := w.RunsOf("node", "short"); n != 1 {
		t.Fatalf("%d start beside the other tenant, want 1", n)
	}
	w.End("node", "short", time.Second)
	w.Pass(10 * time.Second)
	for part := range tenantOf(w.Nodes["node"].Jobs()[0]).Leaf().Levels() {
		if part != 1 {
			t.Errorf("the only tenant is entitled to %.2f", part)
		}
	}
}

// TestScaledMinimaAreSaidOnce though the cores of the process change often.
func TestScaledMinimaAreSaidOnce(t *testing.T) {
	var said []string
	var shares []task.Share
	for _, text := range []string{"a=1,min=cpu:3", "b=1,min=cpu:3"} {
		s, err := task.ParseShare(text)
		if err != nil {
			t.Fatal(err)
		}
		shares = append(shares, s)
	}
	b := NewBench(t, Config{Cores: 4, Shares: shares, Warn: func(line string) { said = append(said, line) }})
	for _, cores := range []int{2, 4, 8, 4} {
		b.Step("node", Resize{Cores: cores})
	}
	if len(said) != 1 || !strings.Contains(said[0], "cores: the tenants' minimums add up to 6, but this node has only 4") {
		t.Errorf("the minima are scaled down, and the node says %q", said)
	}
}

// tenantOf returns the place of a job in the fair-share tree.
func tenantOf(j *LocalJob) *local.Tenant { return *Field[*local.Tenant](j.Policy, "tenant") }
