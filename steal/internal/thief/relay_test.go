package thief_test

import (
	"testing"
	"time"

	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/lease"
	"github.com/filchsched/filch/steal/internal/thief"
)

// TestOneAsksForMany: one thief of a rack dials the far home, and all get its work at once.
func TestOneAsksForMany(t *testing.T) {
	w, speaker, others := NewRack(t, 6)
	w.Step("home", Submit{Ref: 1, Terms: Terms{Name: "f", Kind: "func", Estimate: time.Second}, N: 1000})
	for _, id := range append(others, speaker) { // the speaker last
		w.Know(id, "home", 8, time.Hour)
	}
	w.Pass(10 * time.Millisecond)
	for _, id := range w.Order[1:] {
		if len(w.Runs[id]) != 2 {
			t.Errorf("%s runs %d tasks on 2 cores", id, len(w.Runs[id]))
		}
		if n := len(Messages[Offer](w, id, "home")); (n > 0) != (id == speaker) {
			t.Errorf("%s asks home %d times; %s speaks for the rack", id, n, speaker)
		}
	}
}

// TestAMiddleGathersOutcomes: outcomes that several thieves report within a moment go up as one report. The first outcome does not
// wait for the others, nor do those of the middle's own runs.
func TestAMiddleGathersOutcomes(t *testing.T) {
	w, speaker, others := NewRack(t, 6)
	w.Step("home", Submit{Ref: 1, Terms: Terms{Name: "f", Kind: "func", Estimate: time.Second}, N: 1000})
	for _, id := range append(others, speaker) {
		w.Know(id, "home", 8, time.Hour)
	}
	w.Pass(10 * time.Millisecond)
	reports := func() (n, tasks int) {
		for _, r := range Messages[Report](w, speaker, "home") {
			n++
			tasks += len(r.Outcomes)
		}
		return n, tasks
	}
	for k, id := range others {
		w.Done(id, time.Second)
		if n, _ := reports(); n != 1 {
			t.Fatalf("%d reports after %d peers have ended something", n, k+1)
		}
	}
	w.Pass(lease.ReportBatchDelay)
	if n, tasks := reports(); n != 2 || tasks != 2*len(others) {
		t.Errorf("%d reports of %d tasks after %v", n, tasks, lease.ReportBatchDelay)
	}
	w.Done(others[0], time.Second)
	w.Done(speaker, time.Second)
	if _, tasks := reports(); tasks != 2*len(others)+2+2 {
		t.Errorf("%d tasks are reported when the middle has run some itself", tasks)
	}
}

// TestWaitingMembersFormNoCycle: a member does not keep the offer of one that it waits for itself.
func TestWaitingMembersFormNoCycle(t *testing.T) {
	w, speaker, others := NewRack(t, 3)
	w.Deaf["home"] = true
	w.Know(others[0], "home", 8, time.Hour)
	w.Know(speaker, "home", 8, time.Hour)
	w.Pass(10 * time.Millisecond)
	w.Step(speaker, Candidates{})
	w.Nodes[speaker].SetUnsentOffer(others[0], thief.Offer{Number: 99})
	w.Nodes[speaker].State.WakeAt(w.Now)
	w.Pass(10 * time.Millisecond)
	if got := Messages[NoWork](w, others[0], speaker); len(got) != 1 {
		t.Errorf("a member that waits for the speaker keeps the speaker's offer\n%v", w)
	}
}

// TestAnInvitingPeerIsAskedDirectly: its work starts nowhere else, so neither the group's speaker nor the last feeder is asked instead.
func TestAnInvitingPeerIsAskedDirectly(t *testing.T) {
	w, speaker, others := NewRack(t, 3)
	c := w.Nodes[others[0]]
	c.Thief.SetLastVictim(speaker, w.Now)
	c.Thief.AcceptInvitation("home", time.Second)
	if p, source, ok := c.Thief.RouteToWork(); !ok || p != "home" || source != "home" {
		t.Errorf("asks %s for the work of %s", p, source)
	}
}

// TestTheLastFeederIsAskedAgain, but not before a nearer peer that has much, nor for long.
func TestTheLastFeederIsAskedAgain(t *testing.T) {
	w, speaker, others := NewRack(t, 4)
	c, near := w.Nodes[others[0]], others[1]
	c.Thief.SetLastVictim("home", w.Now)
	for _, test := range []struct {
		surplus, later time.Duration
		want           PeerID
	}{{time.Second, 0, "home"}, {thief.MinLargeSurplus, 0, near}, {time.Second, thief.LastVictimTTL, near}, {0, thief.LastVictimTTL, speaker}} {
		c.State.Now = w.Now + test.later
		c.Thief.UpdateVictims([]Candidate{{Peer: near, Level: 6, Surplus: test.surplus}})
		if p, _, ok := c.Thief.RouteToWork(); !ok || p != test.want {
			t.Errorf("%s has %v, %v after the last grant: asks %s, want %s", near, test.surplus, test.later, p, test.want)
		}
	}
}
