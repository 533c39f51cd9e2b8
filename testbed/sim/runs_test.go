package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// TestRuns restarts nodes beside their runs, by seed, and checks what is promised to a run.
func TestRuns(t *testing.T) {
	for name, gentle := range map[string]bool{"gentle": true, "rough": false} {
		t.Run(name, func(t *testing.T) {
			if *flagSeed != 0 {
				w := newRunsWorld(*flagSeed, true, gentle)
				why := w.playRuns()
				fmt.Println(strings.Join(w.trace, "\n"))
				if why != "" {
					t.Fatalf("seed %d: %s", *flagSeed, why)
				}
				return
			}
			begin := time.Now()
			for seed := *flagFrom; seed < *flagFrom+uint64(*flagSeeds/2); seed++ {
				if why := newRunsWorld(seed, false, gentle).playRuns(); why != "" {
					t.Fatalf("seed %d: %s\nagain: go test ./testbed/sim -run 'TestRuns/%s' -seed %d", seed, why, name, seed)
				}
			}
			t.Logf("%d seeds in %v", *flagSeeds/2, time.Since(begin).Round(time.Millisecond))
		})
	}
}

// twoNodes has a run at n00, with commands of 20 s. n01 waits for work.
func twoNodes(seed uint64, rows int) (*world, *run) {
	w := calm(seed, 2, 1)
	w.lastRef = 100
	w.nodes[0].disk = &disk{incarnation: 1}
	w.advance(5 * time.Second)
	terms := core.Terms{Name: "run", Kind: task.KindProc, Receipts: true, Here: 1}
	return w, w.addRun(w.nodes[0], "run", terms, slices.Repeat([]taskBehavior{{duration: 20 * time.Second}}, rows))
}

// stallHome stops the process of n00 for a while.
func stallHome(w *world, d time.Duration) {
	w.recordFault(d, "n00 is stopped for %v", d)
	w.nodes[0].frozen = true
	w.after(d, w.nodes[0].thaw)
}

// TestARunWaitsForTheEndOfItsNode: one that is only stopped goes on, and renews the leases of peers. So the run waits for a lease from when the node has
// closed the connection.
func TestARunWaitsForTheEndOfItsNode(t *testing.T) {
	renewed := 0
	for seed := uint64(1); seed <= 40; seed++ {
		w, r := twoNodes(seed, 2)
		w.advance(time.Second)
		if !r.rows[1].described || len(r.rows[1].running) != 1 {
			t.Fatalf("no row runs at the peer: %+v", r.rows[1])
		}
		stallHome(w, w.randDuration(5*time.Second, 6*time.Second))
		w.after(w.randDuration(0, 3*time.Second), func() { // so the peer dials again, and its lease is renewed from then
			for _, c := range w.conns {
				w.breakConn(c, true)
			}
		})
		w.onSend = func(m core.Message) {
			if _, ok := m.(core.Ack); !ok || w.nodes[0].frozen {
				return
			}
			w.onSend = nil
			w.after(6*time.Millisecond, func() { // it has arrived, and the run's farewell perhaps not
				w.block(w.nodes[0], w.nodes[1])
				w.block(w.nodes[1], w.nodes[0])
				renewed += len(r.rows[1].running)
			})
		}
		w.advance(time.Minute)
		if w.check.violation != "" || r.rows[1].state != task.Done {
			t.Errorf("seed %d: %s: %+v", seed, w.check.violation, r.rows[1])
		}
	}
	if renewed == 0 {
		t.Error("no lease was renewed")
	}
}

// TestARunDescribesNothingForANodeThatItHasLeft: that node still grants what it has, until it finds that the run has left.
func TestARunDescribesNothingForANodeThatItHasLeft(t *testing.T) {
	for seed := uint64(1); seed <= 20; seed++ {
		w, r := twoNodes(seed, 2)
		stallHome(w, time.Second)
		w.advance(time.Minute)
		if w.check.violation != "" || !r.exited {
			t.Errorf("seed %d: %s", seed, w.check.violation)
		}
	}
}

// TestAStoppedRunHoldsUpNoOther: it neither starts nor reports anything, and its node gives other runs their share all the same.
func TestAStoppedRunHoldsUpNoOther(t *testing.T) {
	w := calm(1, 1, 1)
	w.lastRef = 100
	terms := core.Terms{Name: "run", Kind: task.KindProc, Receipts: true, Here: 1, Where: core.Where{Local: true}}
	rows := slices.Repeat([]taskBehavior{{duration: 100 * time.Millisecond}}, 10)
	stopped := w.addRun(w.nodes[0], "stopped", terms, rows)
	stopped.jobs[0].lastArrival[0] = w.now + time.Minute // what the node says waits
	w.advance(time.Second)
	other := w.addRun(w.nodes[0], "other", terms, slices.Clone(rows))
	w.advance(10 * time.Second)
	if !other.exited || w.check.violation != "" {
		t.Errorf("the other run is still there: %s", w.check.violation)
	}
	w.advance(time.Minute)
	if !stopped.exited {
		t.Error("it does not go on")
	}
}
