package core_test

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

const roundTasks, roundRunTime = 12, time.Second

// afterOneRound returns three nodes that have finished a job, and the tasks that each of them has run.
func afterOneRound(t *testing.T) (*Concert, map[PeerID][]uint64) {
	w := NewConcert(t, map[PeerID]int{"home": 1, "a": 1, "b": 1})
	w.Members()
	feed(w, roundTasks, roundRunTime)
	w.Know("a", "home", 0, time.Minute)
	w.Know("b", "home", 0, time.Minute)
	w.Settle()
	return w, finishRound(w)
}

// finishRound lets equally fast nodes run a round, and returns the tasks of each.
func finishRound(w *Concert) map[PeerID][]uint64 {
	ran := make(map[PeerID][]uint64)
	for range roundTasks / len(w.Order) {
		w.Pass(roundRunTime)
		for _, id := range w.Order {
			for _, r := range w.Runs[id] {
				ran[id] = append(ran[id], r.Piece.Lo)
			}
			slices.Sort(ran[id])
			w.Done(id, roundRunTime)
		}
	}
	return ran
}

// grantedAtOnce returns how many tasks the home node grants in the step in which a job is submitted.
func grantedAtOnce(w *Concert, job Submit) (n uint64) {
	w.Sent = nil
	w.Step("home", job)
	for _, g := range slices.Concat(Messages[Grant](w, "home", "a"), Messages[Grant](w, "home", "b")) {
		for _, p := range g.Parts {
			n += p.Len()
		}
	}
	return n
}

func nextRound() Submit {
	return Submit{Ref: 2, Terms: Terms{Name: "f", Kind: task.KindFunc, Estimate: roundRunTime}, N: roundTasks}
}

func TestARoundKeepsItsPlacement(t *testing.T) {
	w, first := afterOneRound(t)
	if n := grantedAtOnce(w, nextRound()); n != 8 {
		t.Fatalf("the peers got %d tasks at once, and should get their 8\n%v", n, w)
	}
	w.Settle()
	second := finishRound(w)
	for id, want := range first {
		if !slices.Equal(second[id], want) {
			t.Errorf("%s ran %v and then %v", id, want, second[id])
		}
	}
}

func TestOtherJobsAreNotDealt(t *testing.T) {
	for name, change := range map[string]func(*Concert, *Submit){
		"another function": func(_ *Concert, s *Submit) { s.Terms.Name = "g" },
		"another size":     func(_ *Concert, s *Submit) { s.N++ },
		"a limit":          func(_ *Concert, s *Submit) { s.Terms.Where.MaxRunning = 3 },
		"other files":      func(_ *Concert, s *Submit) { s.Files = []Files{{Span: Span{Hi: roundTasks}, Bytes: 1 << 20}} },
		"a long pause":     func(w *Concert, _ *Submit) { w.Pass(11 * time.Second) },
		"a competing job":  func(w *Concert, _ *Submit) { w.Submit("home", 1, Terms{Name: "g"}) },
		"another home node": func(w *Concert, _ *Submit) {
			w.Step("home", Candidates{List: []Candidate{{Peer: "a", Surplus: time.Minute, Home: true}}})
		},
	} {
		w, _ := afterOneRound(t)
		job := nextRound()
		change(w, &job)
		if n := grantedAtOnce(w, job); n == 8 {
			t.Errorf("%s: the tasks were dealt\n%v", name, w)
		}
	}
}

func TestDealtTasksLeaveASilentPeer(t *testing.T) {
	w, _ := afterOneRound(t)
	w.Deaf["b"] = true
	grantedAtOnce(w, nextRound())
	done := 0
	for range 60 {
		w.Pass(roundRunTime)
		done += w.Done("home", roundRunTime) + w.Done("a", roundRunTime)
	}
	if done != roundTasks {
		t.Errorf("the other nodes ran %d of %d tasks", done, roundTasks)
	}
}
