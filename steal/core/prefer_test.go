package core_test

import (
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// labelledConcert is three nodes of two cores, of which home is in rack r1, a in r2 and has a GPU, and b in r3.
func labelledConcert(t *testing.T) *Concert {
	w := NewConcert(t, map[PeerID]int{"home": 2, "a": 2, "b": 2})
	w.Nodes["home"].State.Config.Labels = []string{"rack=r1"}
	w.Nodes["a"].State.Config.Labels = []string{"gpu=yes", "rack=r2"}
	w.Nodes["b"].State.Config.Labels = []string{"rack=r3"}
	labelled(w)
	w.Pass(5 * time.Second)
	return w
}

func labelled(w *Concert) {
	var list []Member
	for _, id := range w.Order {
		list = append(list, Member{Peer: id, Cores: int32(w.Nodes[id].Machine.Cores()), Labels: w.Nodes[id].State.Config.Labels})
	}
	for _, id := range w.Order {
		w.Step(id, Members{List: list})
	}
}

func runsPerNode(w *Concert) [3]int {
	return [3]int{len(w.Runs["home"]), len(w.Runs["a"]), len(w.Runs["b"])}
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
			w.Submit("home", test.n, Terms{Kind: task.KindProc, Prefer: []string{test.prefer}})
			w.Pass(PreferenceTimeout * 9 / 10)
			if got := runsPerNode(w); got != test.soon {
				t.Errorf("after %v: %v, want %v\n%s", PreferenceTimeout*9/10, got, test.soon, strings.Join(w.Nodes["home"].Explain(w.Nodes["home"].Jobs()[0].ID, test.n-1), "\n"))
			}
			w.Pass(5 * time.Second)
			if got := runsPerNode(w); got != test.late {
				t.Errorf("later: %v, want %v", got, test.late)
			}
		})
	}
}

func TestTasksAreSpreadOverTheValuesOfALabel(t *testing.T) {
	w := labelledConcert(t)
	w.Submit("home", 3, Terms{Kind: task.KindProc, Spread: "rack"})
	w.Pass(5 * time.Second)
	if got := runsPerNode(w); got != [3]int{1, 1, 1} {
		t.Errorf("three tasks over three racks: %v", got)
	}
	w.Done("home", time.Second) // and what has ended counts
	w.Step("home", Extend{Job: w.Nodes["home"].Jobs()[0].ID, N: 2})
	w.Pass(PreferenceTimeout / 2)
	if got := runsPerNode(w); got[1] != 2 && got[2] != 2 {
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
			w.Nodes["a"].State.Config.Labels = []string{"!gpu=yes", "gpu=yes"}
			labelled(w)
			w.Submit("home", 6, Terms{Kind: test.kind, Where: Where{Require: test.require}})
			w.Pass(10 * time.Second)
			if got := runsPerNode(w); got != test.want {
				t.Errorf("%v, want %v", got, test.want)
			}
			if why := strings.Join(w.Nodes["home"].Explain(w.Nodes["home"].Jobs()[0].ID, 5), "\n"); test.require == nil && !strings.Contains(why, "the node is reserved for jobs that require gpu=yes") {
				t.Errorf("the reason is missing:\n%s", why)
			}
		})
	}
	w := labelledConcert(t)
	w.Nodes["a"].State.Config.Labels = []string{"!gpu=yes", "gpu=yes"}
	w.Submit("a", 1, Terms{Kind: task.KindFunc, Where: Where{Local: true}})
	w.Settle()
	if len(w.Runs["a"]) != 1 {
		t.Error("a program's own function does not run there")
	}
}
