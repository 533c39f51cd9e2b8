package core

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// TestIdleNodesStayAsleep: a node that neither holds nor lends anything has no alarms except for the heartbeats of standing offers.
func TestIdleNodesStayAsleep(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"a": 1, "b": 1})
	w.members()
	w.pass(10 * time.Second)
	w.sent = nil
	end, wakes := w.now+time.Minute, 0
	for w.now < end {
		due, ok := w.nodes["a"].Next()
		if !ok || due > end {
			break
		}
		w.pass(due - w.now)
		wakes++
	}
	beats := len(messages[Beat](w, "a", "b"))
	if beats == 0 || beats > int(time.Minute/idleHeartbeatInterval)+1 || len(w.sent) != 2*beats+2*len(messages[Beat](w, "b", "a")) {
		t.Errorf("%d heartbeats, %d frames in all", beats, len(w.sent))
	}
	if wakes > 4*beats {
		t.Errorf("%d alarms, %d heartbeats", wakes, beats)
	}
}

// TestIdleChannelHasALeaseReady: at whatever point between two heartbeats work appears, it starts when the
// grant arrives, and the next heartbeat goes out at once. So a holder that falls silent afterwards has had a whole lease.
func TestIdleChannelHasALeaseReady(t *testing.T) {
	for phase := time.Duration(0); phase < idleHeartbeatInterval; phase += idleHeartbeatInterval / 8 {
		w := newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
		w.members()
		w.pass(10*time.Second + phase)
		w.sent = nil
		w.submit("home", 1, Terms{Kind: task.KindProc})
		w.deaf["home"] = true
		w.settle()
		if len(w.runs["thief"]) != 1 {
			t.Fatalf("phase %v: the thief does not run it: it has no lease ready\n%v", phase, w)
		}
		w.pass(BeatEvery)
		if len(messages[Beat](w, "thief", "home")) == 0 {
			t.Errorf("phase %v: no heartbeat after the grant\n%v", phase, w)
		}
		w.pass(LeaseTTL - BeatEvery - time.Millisecond)
		if home := w.nodes["home"]; home.Stats().LeasesExpired > 0 {
			t.Errorf("phase %v: it is taken back before a lease's time has passed", phase)
		}
		w.pass(2 * BeatEvery)
		if home := w.nodes["home"]; home.Stats().LeasesExpired == 0 {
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
		w := newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
		w.members()
		w.pass(10 * time.Second)
		u := w.nodes["thief"].uplinks["home"]
		w.deaf["home"] = true
		w.pass(u.ackedBeatSentAt + HolderTTL - minLeaseToStart/2 - w.now)
		if u.state != linkOpen {
			t.Fatal("the thief has given up already")
		}
		w.submit("home", 1, Terms{Kind: test.kind})
		w.settle()
		if n := len(w.runs["thief"]); n != test.runs {
			t.Errorf("%v: %d run", test.kind, n)
		}
		w.deaf["home"] = false
		w.pass(time.Second)
		if len(w.runs["thief"]) != 1 || did[Halt](w, "thief") {
			t.Errorf("%v: after the acknowledgement: %d run", test.kind, len(w.runs["thief"]))
		}
	}
}

// TestAFreezeIsNoticedWhereSomethingIsLent: to the second, however far the end of the next lease is.
func TestAFreezeIsNoticedWhereSomethingIsLent(t *testing.T) {
	for phase := time.Duration(0); phase < 2*LeaseTTL; phase += 300 * time.Millisecond {
		w := newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
		w.members()
		w.pass(10*time.Second + phase)
		w.submit("home", 1, Terms{})
		for range 4 {
			if due, ok := w.nodes["home"].Next(); !ok || due > w.now+BeatEvery {
				t.Fatalf("phase %v: the next alarm is %v away", phase, due-w.now)
			}
			w.pass(700 * time.Millisecond)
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
	w := newConcert(t, cores)
	for _, id := range w.order {
		w.step(id, Members{list})
		w.pass(370 * time.Millisecond)
	}
	w.pass(20 * time.Second)
	wakes, most := make(map[PeerID]int), 2*int(time.Minute/idleHeartbeatInterval+1)
	for end := w.now + time.Minute; w.now < end; {
		next, awake := end, make(map[PeerID]bool)
		for _, n := range w.nodes {
			if due, ok := n.Next(); ok {
				next = min(next, due)
			}
		}
		for id, n := range w.nodes {
			due, ok := n.Next()
			awake[id] = ok && due == next
		}
		w.sent = nil
		w.pass(next - w.now)
		for _, f := range w.sent {
			awake[f.from], awake[f.to] = true, true
		}
		for id, is := range awake {
			if is {
				wakes[id]++
			}
		}
	}
	for _, id := range w.order {
		if n := wakes[id]; n < most/4 || n > most {
			t.Errorf("%s wakes up %d times in a minute, want at most %d", id, n, most)
		}
	}
}

// TestASettlingListOpensNoChannel checks that a node takes new lifelines only from a list of members that is stable.
func TestASettlingListOpensNoChannel(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"a": 1, "b": 1, "c": 1})
	all := []Member{{Peer: "a"}, {Peer: "b"}, {Peer: "c"}}
	for _, step := range []struct {
		event Event
		want  []PeerID
	}{
		{SettlingMembers{all}, nil},
		{Members{all}, []PeerID{"b", "c"}},
		{SettlingMembers{[]Member{all[0], all[2]}}, []PeerID{"c"}},
		{SettlingMembers{all}, []PeerID{"c"}},
	} {
		w.step("a", step.event)
		w.pass(time.Second)
		if got := w.nodes["a"].thief.lifelines; !slices.Equal(got, step.want) {
			t.Fatalf("after %T%v the lifelines are %v, want %v", step.event, step.event, got, step.want)
		}
	}
}
