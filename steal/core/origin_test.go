package core

import (
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// TestWhatIsNotInASnapshotWaitsForItsMachine: such tasks run nowhere until a Supply, and others of their job do not wait.
func TestWhatIsNotInASnapshotWaitsForItsMachine(t *testing.T) {
	const n = 40
	w := newConcert(t, map[PeerID]int{"node": 1, "a": 2})
	w.members()
	w.pass(2 * time.Second)
	w.submit("node", n, Terms{Name: "exec p", Kind: task.KindProc, Origin: true})
	on, tried := false, make(map[uint64]int)
	run := func(until func() bool) {
		t.Helper()
		for end := w.now + 20*time.Second; !until(); {
			if w.now > end {
				t.Fatal("it does not go on")
			}
			w.pass(10 * time.Millisecond)
			for _, id := range w.order {
				runs := w.runs[id]
				w.runs[id] = nil
				for _, r := range runs {
					f := Finished{Piece: r.Piece, State: task.Done, Ran: 10 * time.Millisecond}
					if r.Piece.Lo%4 == 0 && !on {
						tried[r.Piece.Lo]++
						f.State, f.Exit, f.Smell, f.Reason = task.Failed, 125, true, cause.OriginAway.With("~/data/model.bin: "+cause.OnlyAtOrigin)
					}
					w.step(id, f)
				}
			}
			w.settle()
		}
	}
	done := func() (done int) {
		for _, e := range w.did["node"] {
			if c, ok := e.(Commit); ok && c.State == task.Done {
				done += int(c.Piece.Len())
			}
		}
		return done
	}
	run(func() bool { return done() == n-n/4 && len(tried) == n/4 })
	w.pass(time.Minute)
	for i, times := range tried {
		if times > 1 {
			t.Errorf("task %d was started %d times", i, times)
		}
	}
	job := JobID{}
	for id := range w.nodes["node"].jobs {
		job = id
	}
	if why := strings.Join(w.nodes["node"].WaitsFor(job), "; "); !strings.Contains(why, "~/data/model.bin") {
		t.Errorf("it waits for %q", why)
	}
	on = true
	w.step("node", Supply{Job: job})
	run(func() bool { return done() == n })
}

// TestAPausedCommandGivesUpItsCore pauses each command as it starts on one core, until the limit stops further starts.
func TestAPausedCommandGivesUpItsCore(t *testing.T) {
	b := newBench(t, Config{Cores: 1})
	b.submit("node", 100, Terms{Name: "exec p", Kind: task.KindProc, Origin: true, Where: Where{Local: true}})
	for range 2 * maxIdleRunsPerCore {
		b.pass(10 * time.Millisecond)
		for _, r := range b.runs["node"] {
			b.step("node", Idle{Piece: r.Piece, On: true})
		}
	}
	started := b.runs["node"]
	if len(started) != maxIdleRunsPerCore+1 {
		t.Fatalf("%d commands have started", len(started))
	}
	for _, r := range started {
		b.step("node", Idle{Piece: r.Piece})
	}
	b.step("node", Finished{Piece: started[0].Piece, State: task.Done, Ran: time.Second})
	if b.pass(100 * time.Millisecond); len(b.runs["node"]) != len(started) {
		t.Error("a command has started although the others have taken their core back")
	}
}
