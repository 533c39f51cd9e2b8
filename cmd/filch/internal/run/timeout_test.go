package run

import (
	"testing"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/parallel"
)

// TestTimekeeper checks that a limit that becomes known, or shrinks, applies to attempts that are already running.
func TestTimekeeper(t *testing.T) {
	k := newTimeoutTracker(parallel.Timeout{Percent: 100})
	slow, endSlow := k.begin(t.Context(), nil)
	defer endSlow(false)
	for range 3 {
		_, end := k.begin(t.Context(), nil)
		end(true)
	}
	<-slow.Done() // the median is close to zero, so this attempt times out
	if k.running == nil || len(k.running) != 1 {
		t.Errorf("%d run", len(k.running))
	}
	unlimited, end := newTimeoutTracker(parallel.Timeout{}).begin(t.Context(), nil)
	end(true)
	if unlimited != t.Context() {
		t.Error("a context without a limit was made another")
	}
}

// TestPace checks that a startPacer spaces out starts, and that the end of the run ends the wait.
func TestPace(t *testing.T) {
	p := startPacer{interval: time.Hour}
	s := cli.NewStopper(t.Context())
	if !p.wait(s.StartCtx) {
		t.Error("the first one waits for nothing")
	}
	waited := make(chan bool)
	go func() { waited <- p.wait(s.StartCtx) }()
	s.Finish(nil)
	if <-waited {
		t.Error("it started although the run was over")
	}
}
