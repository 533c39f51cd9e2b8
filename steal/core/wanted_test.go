package core_test

import (
	"testing"
	"time"

	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

func timesWanted(w *Concert, id PeerID) (n int) {
	for _, e := range w.Did[id] {
		if _, ok := e.(Wanted); ok {
			n++
		}
	}
	return n
}

// TestWantedOnce: the owner is notified once that peers wait, however long they do, and again only after Appetite has returned
// 0.
func TestWantedOnce(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1, "thief": 2})
	w.Members()
	home := w.Nodes["home"]
	w.Pass(time.Minute)
	if n := timesWanted(w, "home"); n != 1 {
		t.Fatalf("notified %d times in an idle minute", n)
	}
	if n := home.Appetite(); n != 2 {
		t.Errorf("appetite %d for a thief with two cores", n)
	}
	w.Pass(time.Minute)
	if n := timesWanted(w, "home"); n != 1 {
		t.Fatalf("notified %d times", n)
	}
	w.Submit("home", 100, Terms{Estimate: time.Second})
	w.Settle()
	if n := home.Appetite(); n != 0 {
		t.Errorf("appetite %d beside a backlog", n)
	}
	for home.Jobs()[0].CommittedCount() < 100 {
		w.Done("home", time.Second)
		w.Done("thief", time.Second)
		w.Pass(10 * time.Millisecond)
	}
	w.Pass(10 * time.Second)
	if n := timesWanted(w, "home"); n != 2 {
		t.Errorf("notified %d times, though peers wait again", n)
	}
	if n := home.Appetite(); n != 2 {
		t.Errorf("appetite %d", n)
	}
}

// TestAppetiteLessWhatIsQueued: tasks that wait here already and may leave are subtracted.
func TestAppetiteLessWhatIsQueued(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1, "thief": 3})
	w.Members()
	w.Pass(10 * time.Second)
	w.Submit("home", 3, Terms{Estimate: 10 * time.Microsecond})
	w.Settle()
	home := w.Nodes["home"]
	queued := int(home.Jobs()[0].QueuedCount())
	if n := home.Appetite(); n != max(0, 3-queued) {
		t.Errorf("appetite %d, while %d tasks wait here", n, queued)
	}
}

// TestWantedAgainAfterABacklog: an owner that got appetite 0 is notified when the queue does not suffice for the waiting peers
// any more, though they have waited all the while.
func TestWantedAgainAfterABacklog(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1, "thief": 3})
	w.Members()
	w.Pass(10 * time.Second)
	home := w.Nodes["home"]
	SetRTT(home.Leases.Uplink("thief"), 100*time.Millisecond) // so that short tasks stay
	w.Submit("home", 5, Terms{Estimate: 2 * time.Millisecond})
	w.Settle()
	if n := home.Appetite(); n != 0 || len(home.OfferingPeers()) != 1 || len(w.Runs["thief"]) > 0 {
		t.Fatalf("appetite %d, %d offers", n, len(home.OfferingPeers()))
	}
	before := timesWanted(w, "home")
	for home.Jobs()[0].CommittedCount() < 4 {
		w.Done("home", 2*time.Millisecond) // all in the same moment
	}
	w.Pass(2 * AppetiteInterval)
	if n := timesWanted(w, "home") - before; n != 1 {
		t.Errorf("notified %d times after the backlog", n)
	}
}
