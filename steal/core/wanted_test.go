package core

import (
	"testing"
	"time"
)

func (w *concert) wanted(id PeerID) (n int) {
	for _, e := range w.did[id] {
		if _, ok := e.(Wanted); ok {
			n++
		}
	}
	return n
}

// TestWantedOnce: the owner is notified once that peers wait, however long they do, and again only after Appetite has returned
// 0.
func TestWantedOnce(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 1, "thief": 2})
	w.members()
	home := w.nodes["home"]
	w.pass(time.Minute)
	if n := w.wanted("home"); n != 1 {
		t.Fatalf("notified %d times in an idle minute", n)
	}
	if n := home.Appetite(); n != 2 {
		t.Errorf("appetite %d for a thief with two cores", n)
	}
	w.pass(time.Minute)
	if n := w.wanted("home"); n != 1 {
		t.Fatalf("notified %d times", n)
	}
	w.submit("home", 100, Terms{Estimate: time.Second})
	w.settle()
	if n := home.Appetite(); n != 0 {
		t.Errorf("appetite %d beside a backlog", n)
	}
	for home.allJobs[0].committedCount < 100 {
		w.done("home", time.Second)
		w.done("thief", time.Second)
		w.pass(10 * time.Millisecond)
	}
	w.pass(10 * time.Second)
	if n := w.wanted("home"); n != 2 {
		t.Errorf("notified %d times, though peers wait again", n)
	}
	if n := home.Appetite(); n != 2 {
		t.Errorf("appetite %d", n)
	}
}

// TestAppetiteLessWhatIsQueued: tasks that wait here already and may leave are subtracted.
func TestAppetiteLessWhatIsQueued(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 1, "thief": 3})
	w.members()
	w.pass(10 * time.Second)
	w.submit("home", 3, Terms{Estimate: 10 * time.Microsecond})
	w.settle()
	home := w.nodes["home"]
	queued := int(home.allJobs[0].queue.Len())
	if n := home.Appetite(); n != max(0, 3-queued) {
		t.Errorf("appetite %d, while %d tasks wait here", n, queued)
	}
}

// TestWantedAgainAfterABacklog: an owner that got appetite 0 is notified when the queue does not suffice for the waiting peers
// any more, though they have waited all the while.
func TestWantedAgainAfterABacklog(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 1, "thief": 3})
	w.members()
	w.pass(10 * time.Second)
	home := w.nodes["home"]
	home.uplinks["thief"].rtt = 100 * time.Millisecond // so that short tasks stay
	w.submit("home", 5, Terms{Estimate: 2 * time.Millisecond})
	w.settle()
	if n := home.Appetite(); n != 0 || len(home.offeringPeers) != 1 || len(w.runs["thief"]) > 0 {
		t.Fatalf("appetite %d, %d offers", n, len(home.offeringPeers))
	}
	before := w.wanted("home")
	for home.allJobs[0].committedCount < 4 {
		w.done("home", 2*time.Millisecond) // all in the same moment
	}
	w.pass(2 * appetiteInterval)
	if n := w.wanted("home") - before; n != 1 {
		t.Errorf("notified %d times after the backlog", n)
	}
}
