package core

import (
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// labelledConcert is three nodes of two cores, of which home is in rack r1, a in r2 and has a GPU, and b in r3.
func labelledConcert(t *testing.T) *concert {
	w := newConcert(t, map[PeerID]int{"home": 2, "a": 2, "b": 2})
	w.nodes["home"].cfg.Labels = []string{"rack=r1"}
	w.nodes["a"].cfg.Labels = []string{"gpu=yes", "rack=r2"}
	w.nodes["b"].cfg.Labels = []string{"rack=r3"}
	w.labelled()
	w.pass(5 * time.Second)
	return w
}

func (w *concert) labelled() {
	var list []Member
	for _, id := range w.order {
		list = append(list, Member{Peer: id, Cores: int32(w.nodes[id].cores), Labels: w.nodes[id].cfg.Labels})
	}
	for _, id := range w.order {
		w.step(id, Members{list})
	}
}

func (w *concert) ran() [3]int {
	return [3]int{len(w.runs["home"]), len(w.runs["a"]), len(w.runs["b"])}
}

func TestAPreferredNodeComesFirst(t *testing.T) {
	for _, test := range []struct {
		name       string
		prefer     string
		n          uint64
		soon, late [3]int
	}{
		{"one task", "gpu=yes", 1, [3]int{0, 1, 0}, [3]int{0, 1, 0}},
		{"as many as it has cores", "gpu=yes", 2, [3]int{0, 2, 0}, [3]int{0, 2, 0}},
		{"more", "gpu=yes", 6, [3]int{0, 2, 2}, [3]int{2, 2, 2}},
		{"home", "rack=r1", 2, [3]int{2, 0, 0}, [3]int{2, 0, 0}},
		{"no such node", "gpu=no", 2, [3]int{2, 0, 0}, [3]int{2, 0, 0}},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := labelledConcert(t)
			w.submit("home", test.n, Terms{Kind: task.KindProc, Prefer: []string{test.prefer}})
			w.pass(preferenceTimeout * 9 / 10)
			if got := w.ran(); got != test.soon {
				t.Errorf("after %v: %v, want %v\n%s", preferenceTimeout*9/10, got, test.soon, strings.Join(w.nodes["home"].Explain(w.nodes["home"].allJobs[0].id, test.n-1), "\n"))
			}
			w.pass(5 * time.Second)
			if got := w.ran(); got != test.late {
				t.Errorf("later: %v, want %v", got, test.late)
			}
		})
	}
}

func TestTasksAreSpreadOverTheValuesOfALabel(t *testing.T) {
	w := labelledConcert(t)
	w.submit("home", 3, Terms{Kind: task.KindProc, Spread: "rack"})
	w.pass(5 * time.Second)
	if got := w.ran(); got != [3]int{1, 1, 1} {
		t.Errorf("three tasks over three racks: %v", got)
	}
	w.done("home", time.Second) // and what has ended counts
	w.step("home", Extend{Job: w.nodes["home"].allJobs[0].id, N: 2})
	w.pass(preferenceTimeout / 2)
	if got := w.ran(); got[1] != 2 && got[2] != 2 {
		t.Errorf("two more: %v", got)
	}
}

func TestANodeKeepsOutJobsThatDoNotRequireItsLabel(t *testing.T) {
	for _, test := range []struct {
		name    string
		kind    task.Kind
		require []string
		want    [3]int
	}{
		{"others", task.KindProc, nil, [3]int{2, 0, 2}},
		{"those that do", task.KindProc, []string{"gpu=yes"}, [3]int{0, 2, 0}},
		{"functions", task.KindFunc, nil, [3]int{2, 0, 2}},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := labelledConcert(t)
			w.nodes["a"].cfg.Labels = []string{"!gpu=yes", "gpu=yes"}
			w.labelled()
			w.submit("home", 6, Terms{Kind: test.kind, Where: Where{Require: test.require}})
			w.pass(10 * time.Second)
			if got := w.ran(); got != test.want {
				t.Errorf("%v, want %v", got, test.want)
			}
			if why := strings.Join(w.nodes["home"].Explain(w.nodes["home"].allJobs[0].id, 5), "\n"); test.require == nil && !strings.Contains(why, "the node is reserved for jobs that require gpu=yes") {
				t.Errorf("the reason is missing:\n%s", why)
			}
		})
	}
	w := labelledConcert(t)
	w.nodes["a"].cfg.Labels = []string{"!gpu=yes", "gpu=yes"}
	w.submit("a", 1, Terms{Kind: task.KindFunc, Where: Where{Local: true}})
	w.settle()
	if len(w.runs["a"]) != 1 {
		t.Error("a program's own function does not run there")
	}
}
