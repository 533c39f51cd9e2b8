package lease_test

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// An outlived job is one of a run at "home" that "peer" executes commands of, when home's process ends.
type outlived struct {
	*Concert
	job   JobID
	terms Terms
	out   []Piece // that the peer runs
}

// outlive has the peer run some commands, ends the home's process and starts it again.
func outlive(t *testing.T, more func(*Terms)) *outlived {
	w := &outlived{Concert: Owned(t, 10, more)}
	for _, r := range w.Runs["peer"] {
		w.out = append(w.out, r.Piece)
	}
	j := w.Nodes["home"].Jobs()[0]
	w.job, w.terms = j.ID, j.Terms
	w.Step("peer", Drain{}) // it hands back what it has not started, and takes nothing more
	w.Settle()
	w.Sent = nil
	reboot(w.Concert)
	return w
}

// adopt has the run come back to its node.
func (w *outlived) adopt() {
	ev := Adopt{Job: w.job, Terms: w.terms, Tasks: 10}
	for _, p := range w.out {
		ev.Out = append(ev.Out, p.Span)
	}
	w.Step("home", ev)
	w.Settle()
}

// ends returns how the tasks that were out have ended at the restarted home.
func (w *outlived) ends() (states []task.State) {
	for _, p := range w.out {
		for _, c := range CommitsOf(w.Concert, "home", p.Lo) {
			states = append(states, c.State)
		}
	}
	return states
}

func (w *outlived) halted() bool {
	return slices.ContainsFunc(w.Did["peer"], func(e Effect) bool { _, ok := e.(Halt); return ok })
}

// TestARunComesBackToItsRestartedNode: its commands at peers go on, and their outcomes come to it, also of those that have ended in between.
func TestARunComesBackToItsRestartedNode(t *testing.T) {
	for _, c := range []struct {
		name    string
		end     Finished
		retries uint8
		early   bool // it ends while the node is down
		want    task.State
		within  time.Duration
	}{
		{name: "runs on", end: Finished{State: task.Done}, want: task.Done},
		{name: "has ended", end: Finished{State: task.Done}, early: true, want: task.Done},
		{name: "fails", end: Finished{State: task.Failed, Exit: 1}, want: task.Failed},
		{name: "has failed", end: Finished{State: task.Failed, Exit: 1}, early: true, want: task.Failed},
		{name: "fails and is tried again", end: Finished{State: task.Failed, Exit: 1}, retries: 1, want: task.Cancelled, within: LeaseTTL},
		{name: "has failed and is tried again", end: Finished{State: task.Failed, Exit: 1}, retries: 1, early: true, want: task.Cancelled, within: LeaseTTL},
		{name: "is stopped", end: Finished{State: task.Cancelled}, want: task.Cancelled, within: LeaseTTL},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := outlive(t, func(t *Terms) { t.Retries = c.retries })
			end := func() {
				for _, p := range w.out {
					c.end.Piece, c.end.Ran = p, time.Second
					w.Step("peer", c.end)
				}
				w.Settle()
			}
			if c.early {
				end()
			}
			w.Pass(time.Second)
			w.adopt()
			if !c.early {
				w.Pass(time.Second)
				end()
			}
			w.Pass(c.within)
			w.Pass(100 * time.Millisecond)
			if got := w.ends(); !slices.Equal(got, slices.Repeat([]task.State{c.want}, len(w.out))) {
				t.Errorf("outcomes %v, want %v\n%v", got, c.want, w)
			}
			if w.halted() {
				t.Error("a command was stopped")
			}
			if n := len(w.Runs["home"]); n > 0 {
				t.Errorf("%d start anew", n)
			}
		})
	}
}

// TestWhatNoPeerHasGoesBackToItsRun, which starts it anew, once no earlier lease can be valid.
func TestWhatNoPeerHasGoesBackToItsRun(t *testing.T) {
	for _, late := range []time.Duration{0, 2 * time.Second, LeaseTTL + time.Second} {
		w := outlive(t, nil)
		w.Lost = between("home", "peer")
		w.Pass(late)
		w.adopt()
		if left := LeaseTTL - late - time.Millisecond; left > 0 {
			w.Pass(left)
			if got := w.ends(); len(got) > 0 {
				t.Errorf("back after %v: %v before the lease is over", late, got)
			}
		}
		w.Pass(2 * time.Millisecond)
		if got := w.ends(); len(got) != len(w.out) || got[0] != task.Cancelled {
			t.Errorf("back after %v: %v", late, got)
		}
		w.Step("home", Forget{Job: w.job})
		if w.Nodes["home"].Knows(w.job) {
			t.Errorf("back after %v: its job is remembered", late)
		}
	}
}

// TestARestartedHomeWaitsForItsRuns: until they have had time to come back, it stops nothing that may be theirs.
func TestARestartedHomeWaitsForItsRuns(t *testing.T) {
	w := outlive(t, nil)
	w.Pass(2 * time.Second)
	if n := len(Messages[Drop](w.Concert, "home", "peer")) + len(Messages[Recorded](w.Concert, "home", "peer")) + len(Messages[Ack](w.Concert, "home", "peer")); n > 0 || w.halted() {
		t.Errorf("%d answers, halted %v, before the run is back", n, w.halted())
	}
	w.Pass(2 * time.Second)
	if !w.halted() {
		t.Error("the command of a run that has not come back runs on")
	}
}

// TestARestartedHomeAnswersOthersAtOnce: peers that hold nothing of an earlier incarnation's jobs wait for no run.
func TestARestartedHomeAnswersOthersAtOnce(t *testing.T) {
	w := outlive(t, nil)
	w.Order = append(w.Order, "other")
	w.Boot("other", 2)
	w.Submit("home", 5, Terms{Name: "new"})
	w.Know("other", "home", 1, time.Hour)
	w.Pass(100 * time.Millisecond)
	if n := w.RunsOf("other", "new"); n == 0 {
		t.Error("nothing runs elsewhere")
	}
	w.adopt()
	id := w.Nodes["home"].Jobs()[0].ID
	w.Step("home", CancelJob{Job: id})
	w.Settle()
	for peer := range w.Runs {
		w.Done(peer, time.Millisecond)
	}
	w.Pass(time.Millisecond)
	if !slices.Contains(w.Did["home"], Effect(Stopped{Job: id})) {
		t.Error("a cancelled job waits for what an earlier incarnation has granted of another")
	}
}
