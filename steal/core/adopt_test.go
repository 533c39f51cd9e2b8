package core

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// An outlived job is one of a run at "home" that "peer" executes commands of, when home's process ends.
type outlived struct {
	*concert
	job   JobID
	terms Terms
	out   []Piece // that the peer runs
}

// outlive has the peer run some commands, ends the home's process and starts it again.
func outlive(t *testing.T, more func(*Terms)) *outlived {
	w := &outlived{concert: owned(t, 10, more)}
	for _, r := range w.runs["peer"] {
		w.out = append(w.out, r.Piece)
	}
	j := w.nodes["home"].allJobs[0]
	w.job, w.terms = j.id, j.terms
	w.step("peer", Drain{}) // it hands back what it has not started, and takes nothing more
	w.settle()
	w.sent = nil
	w.reboot()
	return w
}

// adopt has the run come back to its node.
func (w *outlived) adopt() {
	ev := Adopt{Job: w.job, Terms: w.terms, Tasks: 10}
	for _, p := range w.out {
		ev.Out = append(ev.Out, p.Span)
	}
	w.step("home", ev)
	w.settle()
}

// ends returns how the tasks that were out have ended at the restarted home.
func (w *outlived) ends() (states []task.State) {
	for _, p := range w.out {
		for _, c := range commitsOf(w.concert, "home", p.Lo) {
			states = append(states, c.State)
		}
	}
	return states
}

func (w *outlived) halted() bool {
	return slices.ContainsFunc(w.did["peer"], func(e Effect) bool { _, ok := e.(Halt); return ok })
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
					w.step("peer", c.end)
				}
				w.settle()
			}
			if c.early {
				end()
			}
			w.pass(time.Second)
			w.adopt()
			if !c.early {
				w.pass(time.Second)
				end()
			}
			w.pass(c.within)
			w.pass(100 * time.Millisecond)
			if got := w.ends(); !slices.Equal(got, slices.Repeat([]task.State{c.want}, len(w.out))) {
				t.Errorf("outcomes %v, want %v\n%v", got, c.want, w)
			}
			if w.halted() {
				t.Error("a command was stopped")
			}
			if n := len(w.runs["home"]); n > 0 {
				t.Errorf("%d start anew", n)
			}
		})
	}
}

// TestWhatNoPeerHasGoesBackToItsRun, which starts it anew, once no earlier lease can be valid.
func TestWhatNoPeerHasGoesBackToItsRun(t *testing.T) {
	for _, late := range []time.Duration{0, 2 * time.Second, LeaseTTL + time.Second} {
		w := outlive(t, nil)
		w.lost = between("home", "peer")
		w.pass(late)
		w.adopt()
		if left := LeaseTTL - late - time.Millisecond; left > 0 {
			w.pass(left)
			if got := w.ends(); len(got) > 0 {
				t.Errorf("back after %v: %v before the lease is over", late, got)
			}
		}
		w.pass(2 * time.Millisecond)
		if got := w.ends(); len(got) != len(w.out) || got[0] != task.Cancelled {
			t.Errorf("back after %v: %v", late, got)
		}
		w.step("home", Forget{w.job})
		if w.nodes["home"].Knows(w.job) {
			t.Errorf("back after %v: its job is remembered", late)
		}
	}
}

// TestARestartedHomeWaitsForItsRuns: until they have had time to come back, it stops nothing that may be theirs.
func TestARestartedHomeWaitsForItsRuns(t *testing.T) {
	w := outlive(t, nil)
	w.pass(2 * time.Second)
	if n := len(messages[Drop](w.concert, "home", "peer")) + len(messages[Recorded](w.concert, "home", "peer")) + len(messages[Ack](w.concert, "home", "peer")); n > 0 || w.halted() {
		t.Errorf("%d answers, halted %v, before the run is back", n, w.halted())
	}
	w.pass(2 * time.Second)
	if !w.halted() {
		t.Error("the command of a run that has not come back runs on")
	}
}

// TestARestartedHomeAnswersOthersAtOnce: peers that hold nothing of an earlier incarnation's jobs wait for no run.
func TestARestartedHomeAnswersOthersAtOnce(t *testing.T) {
	w := outlive(t, nil)
	w.order = append(w.order, "other")
	w.boot("other", 2)
	w.submit("home", 5, Terms{Name: "new"})
	w.know("other", "home", 1, time.Hour)
	w.pass(100 * time.Millisecond)
	if n := w.runsOf("other", "new"); n == 0 {
		t.Error("nothing runs elsewhere")
	}
	w.adopt()
	id := w.nodes["home"].allJobs[0].id
	w.step("home", CancelJob{id})
	w.settle()
	for peer := range w.runs {
		w.done(peer, time.Millisecond)
	}
	w.pass(time.Millisecond)
	if !slices.Contains(w.did["home"], Effect(Stopped{id})) {
		t.Error("a cancelled job waits for what an earlier incarnation has granted of another")
	}
}
