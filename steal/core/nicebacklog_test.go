package core_test

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
)

// A timedNode is a node with two cores, on which each task takes as long as its program needs.
type timedNode struct {
	*Core
	now      time.Duration
	runTimes map[string]time.Duration // by program
	running  []timedRun
	starts   map[string][]Piece // by program
}

type timedRun struct {
	Finished
	endsAt time.Duration
}

func (n *timedNode) handle(ev Event) {
	for _, e := range n.Step(n.now, ev) {
		if r, ok := e.(Run); ok {
			ran := n.runTimes[r.Terms.Name]
			n.running = append(n.running, timedRun{Finished{Piece: r.Piece, State: task.Done, Ran: ran}, n.now + ran})
			n.starts[r.Terms.Name] = append(n.starts[r.Terms.Name], r.Piece)
		}
	}
}

// runUntil lets tasks end until a program has started so many.
func (n *timedNode) runUntil(program string, starts int) {
	for len(n.starts[program]) < starts {
		slices.SortStableFunc(n.running, func(a, b timedRun) int { return cmp.Compare(a.endsAt, b.endsAt) })
		next := n.running[0]
		n.now, n.running = next.endsAt, n.running[1:]
		n.handle(next.Finished)
	}
}

// TestAJobGetsItsShareBehindABacklog submits a job of short tasks behind so many jobs with a higher nice value that its share is
// too small to oversubscribe the cores.
func TestAJobGetsItsShareBehindABacklog(t *testing.T) {
	const jobs, tasks, long, short = 1000, 200, time.Second, 5 * time.Millisecond
	for _, nice := range []struct{ backlog, urgent int8 }{{19, 0}, {0, -15}} {
		t.Run(fmt.Sprint(nice), func(t *testing.T) {
			n := &timedNode{now: time.Hour, runTimes: map[string]time.Duration{"backlog": long, "urgent": short}, starts: make(map[string][]Piece)}
			n.Core = New(Config{ID: "home", Incarnation: 1, Kinds: []task.Kind{task.KindProc}, Cores: 2}, n.now)
			n.handle(Tick{})
			for range jobs {
				n.handle(Submit{Terms: Terms{Name: "backlog", Kind: task.KindProc, Nice: nice.backlog}, N: 1})
			}
			const before = 6
			n.runUntil("backlog", before)
			n.handle(Submit{Terms: Terms{Name: "urgent", Kind: task.KindProc, Nice: nice.urgent}, N: tasks})
			n.runUntil("urgent", 1)
			if ahead := len(n.starts["backlog"]) - before; ahead > 0 {
				t.Errorf("%d jobs of the backlog start before the urgent job", ahead)
			}

			n.runUntil("urgent", tasks)
			light, _ := fair.WeightOf(int(nice.backlog))
			heavy, _ := fair.WeightOf(int(nice.urgent))
			want := (tasks * short).Seconds() * float64(jobs*light) / float64(heavy) / long.Seconds()
			if got := float64(len(n.starts["backlog"]) - before); got < 0.75*want || got > 1.25*want {
				t.Errorf("%v jobs of the backlog start beside the urgent job, but their share is %.0f", got, want)
			}
			if !slices.IsSortedFunc(n.starts["backlog"], func(a, b Piece) int { return cmp.Compare(a.Job.Seq, b.Job.Seq) }) {
				t.Error("the backlog does not start in the order of submission")
			}
		})
	}
}
