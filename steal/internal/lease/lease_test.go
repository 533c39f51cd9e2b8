package lease_test

import (
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/lease"
)

// TestCommandStopsAtItsDeadline: a holder without acknowledgements stops its
// commands after 7 s, before its grantor, after 10 s, grants them again.
func TestCommandStopsAtItsDeadline(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 1, Terms{Kind: task.KindProc})
	w.Settle()
	if len(w.Runs["thief"]) != 1 || w.Runs["thief"][0].Leash == 0 {
		t.Fatalf("not running on a leash: %+v", w.Runs)
	}
	w.Deaf["home"], w.Deaf["thief"] = true, true
	cut := w.Now
	var halted, queued time.Duration
	for w.Now < cut+15*time.Second {
		w.Pass(100 * time.Millisecond)
		if halted == 0 && Did[Halt](w, "thief") {
			halted = w.Now - cut
		}
		if st := w.Nodes["home"].Jobs()[0].StateOf(0); st == lease.Queued && queued == 0 {
			queued = w.Now - cut
		}
	}
	if halted == 0 || halted > HolderTTL+time.Second/2 {
		t.Errorf("the command is stopped after %v", halted)
	}
	if queued < HolderTTL+time.Second || queued > LeaseTTL+time.Second {
		t.Errorf("home takes it back after %v", queued)
	}
}

// TestAFrozenGrantorBlamesItself: its deadlines as grantor are shifted by the time it was frozen.
func TestAFrozenGrantorBlamesItself(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 1, Terms{})
	w.Pass(time.Second)
	w.Now += 30 * time.Second
	w.Step("home", Tick{})
	if st := w.Nodes["home"].Jobs()[0].StateOf(0); st != lease.Held {
		t.Errorf("it takes back what its thief still runs: %v", st)
	}
	if w.Nodes["home"].Stats().FrozenSteps != 1 {
		t.Error("the freeze is not counted")
	}
}

// TestManySilentHoldersAreOurOwnFault: the grantor suspects itself if more than a third are silent at once.
func TestManySilentHoldersAreOurOwnFault(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1, "c": 1})
	w.Members()
	w.Pass(5 * time.Second)
	for range 3 {
		w.Submit("home", 1, Terms{})
		w.Settle()
	}
	w.Pass(time.Second)
	w.Deaf["home"] = true
	cut := w.Now
	w.Pass(LeaseTTL + 2*time.Second)
	home := w.Nodes["home"]
	if home.Stats().LeasesExpired != 0 || home.Stats().SuspectedSelf == 0 {
		t.Fatalf("after %v: %+v", w.Now-cut, home.Stats())
	}
	w.Pass(LeaseTTL)
	if home.Stats().LeasesExpired < 2 {
		t.Fatalf("it waits for ever: %+v", home.Stats())
	}
}

// TestKilledHoldersAreNotOurOwnFault checks that their tasks return after one lease, even if none was reported as started.
func TestKilledHoldersAreNotOurOwnFault(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.Members()
	w.Pass(5 * time.Second)
	for range 2 {
		w.Submit("home", 1, Terms{})
		w.Settle()
	}
	w.Pass(time.Second)
	w.Deaf["home"] = true
	for _, holder := range []PeerID{"a", "b"} {
		w.Did["home"] = nil
		w.Step("home", Broken{Peer: holder, Epoch: EpochOf(w.Nodes[holder].Leases.Uplink("home"))})
		if Did[Probe](w, "home") {
			w.Step("home", Down{Peer: holder, Since: w.Now})
		}
	}
	w.Pass(LeaseTTL + BeatEvery)
	if stats := w.Nodes["home"].Stats(); stats.LeasesExpired != 2 {
		t.Errorf("%d of 2 leases have expired, and %d were extended", stats.LeasesExpired, stats.SuspectedSelf)
	}
}

// TestALargeSetGoesInPages: a set of more claims than a frame takes.
func TestALargeSetGoesInPages(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 32})
	w.Members()
	w.Pass(5 * time.Second)
	w.Nodes["thief"].SetStealWindow("home", 4000)
	w.Submit("home", 3000, Terms{Estimate: 10 * time.Microsecond})
	w.Settle()
	home, thief := w.Nodes["home"], w.Nodes["thief"]
	u := thief.Leases.Uplink("home")
	h := u.JobList()[0]
	for i := range uint64(3000) {
		h.SplitSlotAt(i)
	}
	held := thief.Held()
	w.Sent = nil
	w.Step("thief", Broken{Peer: "home", Up: true, Epoch: EpochOf(u)})
	w.Pass(2 * time.Second)
	if n := len(Messages[Page](w, "thief", "home")); n < 2 {
		t.Fatalf("%d pages for %d claims", n, len(u.Claims()))
	}
	if thief.Held() != held || home.Stats().LeasesExpired != 0 {
		t.Errorf("the thief held %d, and holds %d", held, thief.Held())
	}
	for _, f := range w.Sent {
		if m, ok := f.Frame.Msg.(Drop); ok {
			t.Errorf("%s is told to drop %d pieces", f.To, len(m.Pieces))
		}
	}
}

// TestCancelHasTwoAnswers: accepted at once, stopped when the holder has confirmed it.
func TestCancelHasTwoAnswers(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 3, Terms{})
	w.Settle()
	w.Did["home"] = nil
	w.Step("home", CancelJob{Job: w.Nodes["home"].Jobs()[0].ID})
	w.Settle()
	if !Did[CancelAccepted](w, "home") || Did[Stopped](w, "home") {
		t.Fatalf("after the cancel: %+v", w.Did["home"])
	}
	for _, r := range w.Runs["thief"] {
		w.Step("thief", Finished{Piece: r.Piece, State: task.Cancelled})
	}
	w.Settle()
	if !Did[Stopped](w, "home") {
		t.Fatalf("the holder has stopped, and home does not say so: %+v", w.Did["home"])
	}
}

// TestACancelOfWhatHasEndedTellsNothing: it cancelled nothing, so the story has no line of it.
func TestACancelOfWhatHasEndedTellsNothing(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1})
	w.Submit("home", 1, Terms{})
	w.Done("home", time.Second)
	home := w.Nodes["home"]
	w.Step("home", CancelJob{Job: home.Jobs()[0].ID})
	if text := strings.Join(home.Explain(home.Jobs()[0].ID, 0), "\n"); strings.Contains(text, "cancelled") || !Did[Stopped](w, "home") {
		t.Errorf("of a job that had ended:\n%s", text)
	}
}

// TestUnconfirmedCancelNamesTheNode: a holder that vanished may still run it.
func TestUnconfirmedCancelNamesTheNode(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 1, Terms{})
	w.Settle()
	w.Deaf["home"], w.Deaf["thief"] = true, true
	w.Step("home", CancelJob{Job: w.Nodes["home"].Jobs()[0].ID})
	w.Pass(LeaseTTL + 2*time.Second)
	for _, e := range w.Did["home"] {
		if u, ok := e.(Unconfirmed); ok && len(u.Peers) == 1 && u.Peers[0] == "thief" {
			return
		}
	}
	t.Errorf("no peer is named: %+v", w.Did["home"])
}

// TestALeaseCountsFromItsHeartbeat: a slow acknowledgement does not prolong it.
func TestALeaseCountsFromItsHeartbeat(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Submit("home", 1, Terms{Kind: task.KindProc})
	w.Pass(5 * time.Second)
	u := w.Nodes["thief"].Leases.Uplink("home")
	w.Deaf["thief"] = true
	w.Pass(BeatEvery * 5 / 2)
	sent := u.LastHeartbeatSentAt()
	w.Deaf["thief"] = false
	w.Settle()
	if got := u.Lanes()[0].ExpiresAt() - sent; sent == w.Now || got != HolderTTL {
		t.Errorf("the lease ends %v after the heartbeat was sent that was acknowledged", got)
	}
}

// TestASetHasABeginningAndAnEnd: pages without either are refused, and not kept.
func TestASetHasABeginningAndAnEnd(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Submit("home", 1, Terms{})
	w.Pass(2 * time.Second)
	home, u := w.Nodes["home"], w.Nodes["thief"].Leases.Uplink("home")
	claims := make([]Claim, lease.MaxClaimsPerFrame)
	for k := range claims {
		claims[k] = Claim{Piece: Piece{Job: JobID{Home: "x", Seq: 1}, Span: Span{Lo: 0, Hi: 1}, Attempt: Attempt{Incarnation: 1, N: 1}}, State: ClaimUnstarted}
	}
	say := func(m Message) {
		w.Step("home", Received{From: "thief", Up: true, Frame: Frame{Inc: 1, Epoch: EpochOf(u), Seq: u.NextControlSeq(), Msg: m}})
	}
	w.Deaf["thief"] = true
	say(Page{}) // as if nothing were held
	if home.Out(home.Jobs()[0].ID, 0) != 1 || len(Messages[Refused](w, "home", "thief")) != 1 {
		t.Error("a page that belongs to nothing is taken for a set")
	}
	say(Beat{N: 1000, Full: true, More: true})
	for range 2 * lease.MaxClaimsPerHolder / lease.MaxClaimsPerFrame {
		say(Page{Claims: claims, More: true})
	}
	if n := len(home.Leases.Downlink("thief").ReceivedClaims()); n > lease.MaxClaimsPerHolder {
		t.Errorf("%d claims of a set without an end are kept", n)
	}
}

// TestAnAckFollowsTheDropsOfItsSet: otherwise the holder would have a lease for what it is about to be told to stop.
func TestAnAckFollowsTheDropsOfItsSet(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 1, Terms{})
	w.Settle()
	w.Deaf["thief"] = true
	w.Step("home", CancelJob{Job: w.Nodes["home"].Jobs()[0].ID})
	u := w.Nodes["thief"].Leases.Uplink("home")
	w.Step("thief", Broken{Peer: "home", Up: true, Epoch: EpochOf(u)})
	w.Sent = nil
	w.Pass(time.Second)
	for _, f := range w.Sent {
		if _, ok := f.Frame.Msg.(Drop); ok && f.From == "home" {
			return
		}
		if _, ok := f.Frame.Msg.(Ack); ok && f.From == "home" {
			t.Fatal("the set is acknowledged before what it shows is dropped")
		}
	}
	t.Fatal("nothing is dropped")
}

// TestRangeIsFewRecords: a bag of a million indices is one record at first, and
// some hundred while it is worked at.
func TestRangeIsFewRecords(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "a": 4, "b": 4})
	for _, c := range w.Nodes {
		c.State.Config.Check = false
	}
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 1e6, Terms{Estimate: 10 * time.Microsecond, Kind: task.KindFunc})
	w.Settle()
	most, ended := 0, 0
	for round := 0; round < 400; round++ {
		ended += w.Done("a", 10*time.Microsecond) + w.Done("b", 10*time.Microsecond)
		w.Know("a", "home", 0, time.Second)
		w.Know("b", "home", 0, time.Second)
		w.Settle()
		if round%20 == 0 {
			w.Pass(100 * time.Millisecond)
		}
		j := w.Nodes["home"].Jobs()[0]
		most = max(most, j.RecordCount())
	}
	if ended < 50000 {
		t.Errorf("only %d tasks ended in 400 rounds", ended)
	}
	if most > 500 {
		t.Errorf("%d records at home", most)
	}
}
