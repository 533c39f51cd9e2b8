package core_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// A capped concert has a tenant with a ceiling on all nodes. Each second the homes tell each other what they use.
type capped struct {
	*Concert
	news map[PeerID][]Use // the last
}

func newCapped(t *testing.T, share string, cores map[PeerID]int) *capped {
	s, err := task.ParseShare(share)
	if err != nil {
		t.Fatal(err)
	}
	w := &capped{NewConcert(t, cores), make(map[PeerID][]Use)}
	for _, id := range w.Order {
		cfg := w.Nodes[id].State.Config
		cfg.Shares = []task.Share{s}
		w.Nodes[id] = NewNode(cfg, w.Now)
	}
	w.Members()
	return w
}

// second passes one second, in which each home hears what the others used a second before it. It returns how many tasks run at its end.
func (w *capped) second() (running int) {
	old := maps.Clone(w.news)
	for _, id := range w.Order {
		w.news[id] = w.Nodes[id].Uses()
		for k := range old[id] {
			old[id][k].Idle += time.Second
		}
	}
	for _, id := range w.Order {
		var list []HomeUse
		for _, o := range w.Order {
			for _, u := range old[o] {
				list = append(list, HomeUse{Home: o, Use: u})
			}
		}
		w.Step(id, UsedElsewhere{List: list})
	}
	w.Settle()
	w.Pass(time.Second)
	for _, id := range w.Order {
		running += len(w.Runs[id])
	}
	return running
}

// TestOneHomeHasTheWholeCeiling on as many nodes as it takes, and not one task more.
func TestOneHomeHasTheWholeCeiling(t *testing.T) {
	w := newCapped(t, "lab=1,max=cpu:5", map[PeerID]int{"home": 2, "a": 4, "b": 4})
	w.Submit("home", 40, Terms{Kind: task.KindProc, As: "lab/x"})
	ended := 0
	for k := range 60 {
		if n := w.second(); n > 5 || n < 5 && k > 5 && ended < 35 {
			t.Fatalf("%d run after %d s below a ceiling of 5", n, k)
		}
		if k == 10 {
			home := w.Nodes["home"]
			if why := strings.Join(home.Explain(home.Jobs()[0].ID, 39), "\n"); !strings.Contains(why, "cores: tenant lab is using 5 in the cluster, and its ceiling is 5") {
				t.Errorf("it waits, and the reason is\n%s", why)
			}
		}
		if k%3 == 2 {
			for _, id := range w.Order {
				ended += w.Done(id, time.Second)
			}
		}
	}
	if ended != 40 {
		t.Errorf("%d of 40 have ended", ended)
	}
}

// TestSeveralHomesComeBelowTheCeiling that they have exceeded in their first second, stay there, and all get their part of it.
func TestSeveralHomesComeBelowTheCeiling(t *testing.T) {
	for _, homes := range []int{2, 3, 10} {
		cores := make(map[PeerID]int)
		for k := range homes {
			cores[PeerID(fmt.Sprint("n", k))] = 8
		}
		w := newCapped(t, "lab=1,max=cpu:8", cores)
		for _, id := range w.Order {
			w.Submit(id, 2000, Terms{Kind: task.KindProc, As: "lab", Where: Where{Local: true}})
		}
		ran := make(map[PeerID]int)
		sum := 0
		for k := range 400 {
			n := w.second()
			if k >= 100 && n > 8 {
				t.Fatalf("%d homes: %d run after %d s below a ceiling of 8", homes, n, k)
			}
			if k >= 100 {
				sum += n
			}
			for i, id := range w.Order {
				if i == k%homes || homes < 5 { // few homes have tasks that are shorter than the news are old
					if n := w.Done(id, time.Second); k >= 100 {
						ran[id] += n
					}
				}
			}
		}
		if sum < 300*8*8/10 {
			t.Errorf("%d homes: %.1f run on average below a ceiling of 8", homes, float64(sum)/300)
		}
		for _, id := range w.Order {
			if ran[id] == 0 {
				t.Errorf("%d homes: nothing of %s has run in 300 s: %v", homes, id, ran)
			}
		}
		t.Logf("%d homes: %.1f run on average, %v", homes, float64(sum)/300, ran)
	}
}

// TestGangsOfSeveralHomesShareACeiling that has room for one of them: they start in turn, and no home waits for a part of what the other one needs.
func TestGangsOfSeveralHomesShareACeiling(t *testing.T) {
	w := newCapped(t, "lab=1,max=cpu:4", map[PeerID]int{"a": 8, "b": 8})
	gang := Terms{Kind: task.KindProc, As: "lab", Gang: 4, Where: Where{Local: true}}
	for _, id := range w.Order {
		w.Submit(id, 2000, gang)
	}
	ran := make(map[PeerID]int)
	for k := range 400 {
		if n := w.second(); k >= 100 && n > 4 {
			t.Fatalf("%d run after %d s below a ceiling of 4", n, k)
		}
		for _, id := range w.Order {
			if n := w.Done(id, time.Second); k >= 100 {
				ran[id] += n
			}
		}
	}
	if ran["a"] < 200 || ran["b"] < 200 {
		t.Errorf("in 300 s have run %v, want 200 of each home at least", ran)
	}
	w.Submit("a", 8, Terms{Kind: task.KindProc, As: "lab", Gang: 8})
	a := w.Nodes["a"]
	if why := strings.Join(a.Explain(a.Jobs()[1].ID, 0), "\n"); !strings.Contains(why, "a gang of 8 tasks needs 8, but the ceiling of tenant lab is 4, so it can never start") {
		t.Errorf("a gang is above the ceiling, and the reason is\n%s", why)
	}
}
