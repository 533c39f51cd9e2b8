package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/internal/job/fit"
	"github.com/filchsched/filch/internal/job/jobspec"
	"github.com/filchsched/filch/steal/cost"
)

// TestDecideAlone: a node on its own decides, too, and reports that it is alone; a task that no node can run is no
// error.
func TestDecideAlone(t *testing.T) {
	n, err := Start(t.Context(), withSquare(1))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Drain(context.Background())
	d, err := n.Decide(t.Context(), Spec{Function: "square", InBytes: 8})
	if err != nil || !d.Local || d.Target != n.ID() || !d.Placeable() || !d.Expires.After(time.Now()) {
		t.Errorf("%+v, %v", d, err)
	}
	if text := d.Explain(); !strings.Contains(text, "square should run locally, on ") || strings.Contains(text, "than the next") || len(d.Candidates) != 1 || d.Candidates[0].Total.P90 < d.Candidates[0].Total.P50 {
		t.Errorf("%s", text)
	}
	n.Report(d, 400*time.Millisecond, nil)
	far := Spec{Function: "square", InBytes: 100 << 20}
	if d, err := n.Decide(t.Context(), far); err != nil || !strings.Contains(d.Reason, "is a guess") {
		t.Errorf("%+v, %v", d, err)
	}
	if d, err := n.Decide(t.Context(), far, Avoid(n.ID())); err != nil || d.Reason != cost.Nowhere.String() {
		t.Errorf("%+v, %v", d, err)
	}
	if d, err := n.Decide(t.Context(), Spec{Function: "cube"}); err != nil || !d.Local { // the program runs it by itself
		t.Errorf("%+v, %v", d, err)
	}
	for _, s := range []Spec{{}, {Function: "f", Command: &Command{}}, {Function: "f", InBytes: -1},
		{Function: "f", Energy: -1}, {Function: "f", Zones: make([]string, fit.MaxNamed+1)}} {
		if _, err := n.Decide(t.Context(), s); err == nil {
			t.Errorf("%+v: no error", s)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := n.Decide(ctx, Spec{Function: "square"}); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: %v", err)
	}
}

// BenchmarkDecide is a decision of a node that knows a thousand others.
func BenchmarkDecide(b *testing.B) {
	n, err := Start(b.Context(), Config{Workers: 1, Functions: map[string]Function{"square": square}})
	if err != nil {
		b.Fatal(err)
	}
	defer n.Drain(context.Background())
	if _, err := n.Decide(b.Context(), Spec{Function: "square"}); err != nil {
		b.Fatal(err)
	}
	d := n.work.decider
	d.refreshedAt = 1 << 62 // never again: those to come are made up
	for k := range 999 {
		d.model.Update(cost.Peer{
			ID: fmt.Sprintf("peer-%d", k), Kinds: []task.Kind{task.KindFunc}, Knows: true, Cores: 1 + k%8, Machine: cost.Machine{Score: 0.5 + float64(k%7)/4},
			RTT: time.Duration(k%50) * time.Millisecond, Load: cost.Load{Heard: true, Free: k % 2, Queued: time.Duration(k%5) * time.Second, At: 1},
		})
	}
	s := Spec{Function: "square", InBytes: 1 << 16}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := n.Decide(b.Context(), s); err != nil {
			b.Fatal(err)
		}
	}
}

// A command that travels as a shell with its line is shown, and its time is estimated, by that line.
func TestTheLineOfAShellIsWhatACommandIsCalled(t *testing.T) {
	for _, c := range []struct {
		argv                  []string
		line, program, showed string
	}{
		{[]string{"bash", "-c", "sleep 1 &> x"}, "bash -c 'sleep 1 &> x'", "sleep", "sleep 1 &> x"},
		{[]string{"bash", "-c", "sleep 1"}, "", "bash", "bash -c 'sleep 1'"},
		{[]string{"/bin/gzip", "a b"}, "/bin/gzip 'a b'", "gzip", "/bin/gzip 'a b'"},
		{nil, "sleep 1; ls", "sleep", "sleep 1; ls"},
	} {
		if got := jobspec.ProgramName(c.argv, c.line); got != c.program {
			t.Errorf("%q: runs %q, want %q", c.argv, got, c.program)
		}
		body, err := (&command.Body{Argv: c.argv, Line: c.line, Seq: 1}).Append(nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := command.Show(body); got != c.showed {
			t.Errorf("%q: shown as %q, want %q", c.argv, got, c.showed)
		}
	}
}
