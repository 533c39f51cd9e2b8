package story

import (
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

var clock = Clock{Now: time.Hour, Wall: time.Date(2026, 1, 2, 10, 0, 0, 0, time.UTC)}

var told = core.Story{
	Home: true, State: "committed",
	Lines: []core.Line{
		{At: time.Hour - time.Minute, What: "granted to", Span: core.Span{Lo: 0, Hi: 4}, Attempt: core.Attempt{Incarnation: 1, N: 7}, Peer: "A", Why: "it offered room",
			Choice: core.Choice{Level: 6, Here: 2 * time.Second, Queue: 50 * time.Millisecond, Transfer: time.Millisecond, Task: time.Second, Return: 2 * time.Millisecond, Age: 3 * time.Second}},
		{At: time.Hour - time.Second, What: "committed from", Span: core.Span{Lo: 2, Hi: 3}, Attempt: core.Attempt{Incarnation: 1, N: 7}, Peer: "B", Why: "failed, exit 3", Ended: task.Failed},
	},
	Refusals: []core.RefusalCount{{Peer: "C", Reason: "label missing", Tasks: 1200, Times: 12}},
	Failures: 1,
}

// TestAnAccountForPeople has times of day, names, and every estimate with its unit.
func TestAnAccountForPeople(t *testing.T) {
	a := []control.Account{Of("H", &told, clock), {ByID: "A", Events: []control.Incident{}, Holders: []control.Holder{{NodeID: "A", Attempt: 7, State: "running", LentTo: "B"}}}, {ByID: "C"}}
	Name(a, strings.ToLower)
	want := []string{
		"09:59:00.000 granted to a with tasks 0-3: it offered room; expected: here in 2s, there in 51ms (queue 50ms, transfer 1ms), run 1s, return 2ms; level rack, load data 3s old",
		"09:59:59.000 committed from b: failed, exit 3",
		"now committed",
		"failures 1, charged losses 0, blamed on nodes 0, suspect false",
		"c: refused 12 times: label missing",
		"as a tells:",
		"held by a: running, lent on to b",
	}
	if got := Lines(a); !slices.Equal(got, want) {
		t.Errorf("it says\n%s\nnot\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if s := State(&told); s != control.TaskFailed {
		t.Errorf("it is %s", s)
	}
	if p := Peers(&a[0]); !slices.Equal(p, []string{"A", "B"}) {
		t.Errorf("it was with %v", p)
	}
	if e := a[0].Events[0].Estimates; e.Level != "rack" || e.LoadAge != 3 || a[0].Events[1].Estimates != nil {
		t.Errorf("%+v", e)
	}
}

// TestAsking sends a question and its answer.
func TestAsking(t *testing.T) {
	near, far := net.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = Answer(far, func(q control.Explaining) control.Explained {
			a := Of("H", &told, clock)
			a.State = q.Task
			return control.Explained{Account: &a}
		})
	}()
	if a, err := Ask(near, control.Explaining{Task: "x/1.1/2"}); err != nil || a.Account.State != "x/1.1/2" || len(a.Account.Events) != 2 {
		t.Errorf("%+v, %v", a, err)
	}
	<-done
}

// TestFramesThatAnnounceTooMuch allocate nothing.
func TestFramesThatAnnounceTooMuch(t *testing.T) {
	near, far := net.Pipe()
	go func() {
		var q control.Explaining
		_ = read(near, &q, maxAsk)
		near.Write([]byte{0xff, 0xff, 0xff, 0xff})
	}()
	if _, err := Ask(far, control.Explaining{}); err == nil || !strings.Contains(err.Error(), "4294967295 bytes") {
		t.Errorf("%v", err)
	}
	near.Close()
}
