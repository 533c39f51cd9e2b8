package main

import (
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/cmd/filch/parallel"
)

// A limit that becomes known, or shrinks, holds for attempts that run already.
func TestTimekeeper(t *testing.T) {
	k := newTimekeeper(parallel.Timeout{Percent: 100})
	slow, endSlow := k.begin(t.Context(), nil)
	defer endSlow(false)
	for range 3 {
		_, end := k.begin(t.Context(), nil)
		end(true)
	}
	<-slow.Done() // of a median of next to nothing
	if k.running == nil || len(k.running) != 1 {
		t.Errorf("%d run", len(k.running))
	}
	unlimited, end := newTimekeeper(parallel.Timeout{}).begin(t.Context(), nil)
	end(true)
	if unlimited != t.Context() {
		t.Error("a context without a limit was made another")
	}
}

// Starts are kept apart, and the end of the run ends the wait.
func TestPace(t *testing.T) {
	p := pace{every: time.Hour}
	s := newStopper(t.Context())
	if !p.wait(s.feed) {
		t.Error("the first one waits for nothing")
	}
	waited := make(chan bool)
	go func() { waited <- p.wait(s.feed) }()
	s.finish(nil)
	if <-waited {
		t.Error("it started although the run was over")
	}
}

// TestArgumentsThatAreMissingOrTooMany are told in the verb's own words, before any node is asked.
func TestArgumentsThatAreMissingOrTooMany(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"explain":     "filch: explain: missing argument: give one task, as JOB/INDEX or RUN/NUMBER (see filch explain --help)",
		"explain ":    "filch: explain: missing argument: give one task",
		"explain a b": `filch: explain: unexpected argument "b": give only one task`,
		"wait":        "filch: wait: missing argument: give a job",
		"cancel ":     "filch: cancel: missing argument: give a job",
		"steals now":  `filch: steals: unexpected argument "now": this command takes only flags`,
	} {
		if _, errs, code := finish(t, filch(t, strings.Split(line, " ")...)); code != 255 || !strings.HasPrefix(errs, want) {
			t.Errorf("%q: exit %d: %s", line, code, errs)
		}
	}
}
