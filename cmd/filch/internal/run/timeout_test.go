package run

import (
	"testing"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/parallel"
)

// A limit that becomes known, or shrinks, holds for attempts that run already.
func TestTimekeeper(t *testing.T) {
	k := newTimeoutTracker(parallel.Timeout{Percent: 100})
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
	unlimited, end := newTimeoutTracker(parallel.Timeout{}).begin(t.Context(), nil)
	end(true)
	if unlimited != t.Context() {
		t.Error("a context without a limit was made another")
	}
}

// Starts are kept apart, and the end of the run ends the wait.
func TestPace(t *testing.T) {
	p := startPacer{interval: time.Hour}
	s := cli.NewStopper(t.Context())
	if !p.wait(s.Feeding) {
		t.Error("the first one waits for nothing")
	}
	waited := make(chan bool)
	go func() { waited <- p.wait(s.Feeding) }()
	s.Finish(nil)
	if <-waited {
		t.Error("it started although the run was over")
	}
}
