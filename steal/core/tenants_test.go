package core

import (
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// served runs tasks of a fixed length on a node's one core, one after another. It
// calls f with every task that starts there, until f returns true.
func (w *concert) served(id PeerID, takes time.Duration, f func(Run) (enough bool)) {
	for range 100000 {
		if len(w.runs[id]) == 0 {
			w.pass(takes)
			continue
		}
		for _, r := range w.runs[id] {
			if f(r) {
				return
			}
		}
		w.pass(takes)
		w.done(id, takes)
	}
	w.t.Fatal("it goes on for ever")
}

// TestOneTaskDoesNotWaitBehindAThousand: two homes at one peer.
func TestOneTaskDoesNotWaitBehindAThousand(t *testing.T) {
	const takes = 100 * time.Millisecond
	w := newConcert(t, map[PeerID]int{"many": 0, "one": 0, "peer": 1})
	w.members()
	w.pass(3 * time.Second)
	peer := w.nodes["peer"]
	peer.uplinkTo("many").stealWindow, peer.uplinkTo("one").stealWindow = maxStealWindow, maxStealWindow
	// The peer holds all of one home's before the other comes.
	w.submit("many", 1000, Terms{Name: "f", Kind: task.KindProc, Estimate: 100 * time.Microsecond})
	w.pass(time.Second)
	held := peer.Held()
	peer.estimator.current["f"] = &runTimeEstimate{mean: takes, p90: takes, samples: 1}
	u := peer.uplinkTo("one")
	peer.thief.lastOfferNumber++
	u.offer = ownOffer{number: peer.thief.lastOfferNumber, standing: true}
	w.pass(time.Second)
	o := Offer{N: u.offer.number, Standing: true, Cores: 1, Tasks: 1, Time: time.Second, Kinds: peer.cfg.Kinds}
	u.send(o)
	w.step("one", Received{From: "peer", Up: true, Frame: Frame{Inc: 1, Epoch: u.epoch, Seq: u.controlSeq, Msg: o}})
	w.submit("one", 1, Terms{Name: "f"})
	w.settle()
	begin, before, waited := w.now, 0, time.Duration(-1)
	w.served("peer", takes, func(r Run) bool {
		if r.Piece.Job.Home == "one" {
			waited = w.now - begin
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
		w := newConcert(t, map[PeerID]int{"far": 0, "node": 1})
		cfg := w.nodes["node"].cfg
		cfg.PeersNice = test.nice
		w.nodes["node"] = New(cfg, w.now)
		w.members()
		w.pass(3 * time.Second)
		node := w.nodes["node"]
		node.uplinkTo("far").stealWindow = maxStealWindow
		w.submit("far", 1000, Terms{Name: "f", Kind: task.KindProc, Estimate: 100 * time.Microsecond})
		w.pass(time.Second)
		node.estimator.current["f"] = &runTimeEstimate{mean: takes, p90: takes, samples: 1}
		w.submit("node", 1000, Terms{Name: "f"})
		begin, own, others := w.now, 0, 0
		var firstOwn, firstOther time.Duration
		w.served("node", takes, func(r Run) bool {
			if r.Piece.Job.Home == "node" {
				if own++; own == 1 {
					firstOwn = w.now - begin
				}
			} else if others++; others == 2 { // the first runs already
				firstOther = w.now - begin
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
	w := newConcert(t, map[PeerID]int{"node": 1})
	w.step("node", Tick{})
	w.submit("node", 1000, Terms{Name: "f", Nice: 0, Estimate: takes})
	w.submit("node", 1000, Terms{Name: "g", Nice: 5, Estimate: takes})
	count := map[string]int{}
	w.served("node", takes, func(r Run) bool {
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
	w := newConcert(t, map[PeerID]int{"node": 4})
	w.step("node", Tick{})
	w.submit("node", 1, Terms{Estimate: time.Second, Needs: task.Resources{Cores: 3 * task.One}})
	node := w.nodes["node"]
	if paid := node.runs[w.runs["node"][0].Piece].advanceCharge.Paid(); paid != 3*time.Second {
		t.Errorf("three cores for a second cost %v in advance", paid)
	}
	w.done("node", 100*time.Millisecond)
	if s := node.allJobs[0].tenant.leaf.Service(); s != 300*time.Millisecond {
		t.Errorf("three cores for 100 ms cost %v", s)
	}
}

// TestATenantWithoutTasksLeavesItsShareToOthers, also when no core becomes free after its last one.
func TestATenantWithoutTasksLeavesItsShareToOthers(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"node": 1, "peer": 0})
	w.members()
	w.pass(3 * time.Second)
	w.hold("node", Terms{As: "a"})
	w.submit("peer", 1, Terms{Name: "short", Kind: task.KindProc, As: "b", Estimate: time.Second})
	w.pass(10 * time.Second)
	if n := w.runsOf("node", "short"); n != 1 {
		t.Fatalf("%d start beside the other tenant, want 1", n)
	}
	w.end("node", "short", time.Second)
	w.pass(10 * time.Second)
	for part := range w.nodes["node"].allJobs[0].tenant.leaf.Levels() {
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
	b := newBench(t, Config{Cores: 4, Shares: shares, Warn: func(line string) { said = append(said, line) }})
	for _, cores := range []int{2, 4, 8, 4} {
		b.step("node", Resize{Cores: cores})
	}
	if len(said) != 1 || !strings.Contains(said[0], "cores: the tenants' minimums add up to 6, but this node has only 4") {
		t.Errorf("the minima are scaled down, and the node says %q", said)
	}
}
