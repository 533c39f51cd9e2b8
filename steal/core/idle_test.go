package core_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/lease"
)

// TestIdleNodesStayAsleep: a node that neither holds nor lends anything has no alarms except for the heartbeats of standing offers.
func TestIdleNodesStayAsleep(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"a": 1, "b": 1})
	w.Members()
	w.Pass(10 * time.Second)
	w.Sent = nil
	end, wakes := w.Now+time.Minute, 0
	for w.Now < end {
		due, ok := w.Nodes["a"].Next()
		if !ok || due > end {
			break
		}
		w.Pass(due - w.Now)
		wakes++
	}
	beats := len(Messages[Beat](w, "a", "b"))
	if beats == 0 || beats > int(time.Minute/lease.IdleHeartbeatInterval)+1 || len(w.Sent) != 2*beats+2*len(Messages[Beat](w, "b", "a")) {
		t.Errorf("%d heartbeats, %d frames in all", beats, len(w.Sent))
	}
	if wakes > 4*beats {
		t.Errorf("%d alarms, %d heartbeats", wakes, beats)
	}
}

// TestIdleChannelHasALeaseReady: at whatever point between two heartbeats work appears, it starts when the
// grant arrives, and the next heartbeat goes out at once. So a holder that falls silent afterwards has had a whole lease.
func TestIdleChannelHasALeaseReady(t *testing.T) {
	for phase := time.Duration(0); phase < lease.IdleHeartbeatInterval; phase += lease.IdleHeartbeatInterval / 8 {
		w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
		w.Members()
		w.Pass(10*time.Second + phase)
		w.Sent = nil
		w.Submit("home", 1, Terms{Kind: task.KindProc})
		w.Deaf["home"] = true
		w.Settle()
		if len(w.Runs["thief"]) != 1 {
			t.Fatalf("phase %v: the thief does not run it: it has no lease ready\n%v", phase, w)
		}
		w.Pass(BeatEvery)
		if len(Messages[Beat](w, "thief", "home")) == 0 {
			t.Errorf("phase %v: no heartbeat after the grant\n%v", phase, w)
		}
		w.Pass(LeaseTTL - BeatEvery - time.Millisecond)
		if home := w.Nodes["home"]; home.Stats().LeasesExpired > 0 {
			t.Errorf("phase %v: it is taken back before a lease's time has passed", phase)
		}
		w.Pass(2 * BeatEvery)
		if home := w.Nodes["home"]; home.Stats().LeasesExpired == 0 {
			t.Errorf("phase %v: it is not taken back", phase)
		}
	}
}

// TestNoCommandStartsAtTheEndOfALease, which would end with it. A function, which outlives the lease, does.
func TestNoCommandStartsAtTheEndOfALease(t *testing.T) {
	for _, test := range []struct {
		kind task.Kind
		runs int
	}{{task.KindProc, 0}, {task.KindFunc, 1}} {
		w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
		w.Members()
		w.Pass(10 * time.Second)
		u := w.Nodes["thief"].Leases.Uplink("home")
		w.Deaf["home"] = true
		w.Pass(u.RenewedAt() + HolderTTL - lease.MinLeaseToStart/2 - w.Now)
		if !u.IsOpen() {
			t.Fatal("the thief has given up already")
		}
		w.Submit("home", 1, Terms{Kind: test.kind})
		w.Settle()
		if n := len(w.Runs["thief"]); n != test.runs {
			t.Errorf("%v: %d run", test.kind, n)
		}
		w.Deaf["home"] = false
		w.Pass(time.Second)
		if len(w.Runs["thief"]) != 1 || Did[Halt](w, "thief") {
			t.Errorf("%v: after the acknowledgement: %d run", test.kind, len(w.Runs["thief"]))
		}
	}
}

// TestAFreezeIsNoticedWhereSomethingIsLent: to the second, however far the end of the next lease is.
func TestAFreezeIsNoticedWhereSomethingIsLent(t *testing.T) {
	for phase := time.Duration(0); phase < 2*LeaseTTL; phase += 300 * time.Millisecond {
		w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
		w.Members()
		w.Pass(10*time.Second + phase)
		w.Submit("home", 1, Terms{})
		for range 4 {
			if due, ok := w.Nodes["home"].Next(); !ok || due > w.Now+BeatEvery {
				t.Fatalf("phase %v: the next alarm is %v away", phase, due-w.Now)
			}
			w.Pass(700 * time.Millisecond)
		}
	}
}

// TestIdleNodesShareWakeUps: twelve idle nodes have standing offers at several others each. However far apart they have started,
// a node wakes up twice in the time between two heartbeats at most.
func TestIdleNodesShareWakeUps(t *testing.T) {
	cores := make(map[PeerID]int)
	var list []Member
	for id := PeerID("a"); id <= "l"; id = PeerID(rune(id[0] + 1)) {
		cores[id] = 1
		list = append(list, Member{Peer: id})
	}
	w := NewConcert(t, cores)
	for _, id := range w.Order {
		w.Step(id, Members{List: list})
		w.Pass(370 * time.Millisecond)
	}
	w.Pass(20 * time.Second)
	wakes, most := make(map[PeerID]int), 2*int(time.Minute/lease.IdleHeartbeatInterval+1)
	for end := w.Now + time.Minute; w.Now < end; {
		next, awake := end, make(map[PeerID]bool)
		for _, n := range w.Nodes {
			if due, ok := n.Next(); ok {
				next = min(next, due)
			}
		}
		for id, n := range w.Nodes {
			due, ok := n.Next()
			awake[id] = ok && due == next
		}
		w.Sent = nil
		w.Pass(next - w.Now)
		for _, f := range w.Sent {
			awake[f.From], awake[f.To] = true, true
		}
		for id, is := range awake {
			if is {
				wakes[id]++
			}
		}
	}
	for _, id := range w.Order {
		if n := wakes[id]; n < most/4 || n > most {
			t.Errorf("%s wakes up %d times in a minute, want at most %d", id, n, most)
		}
	}
}
