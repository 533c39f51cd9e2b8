package slack

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

var epoch = time.Unix(1, 0)

// TestUnusedCores checks the first report for each kind of blocked call.
func TestUnusedCores(t *testing.T) {
	for _, c := range []struct {
		name string
		usage
		want int
	}{
		{"commands hold all cores, so all workers sleep", usage{cores: 2, idleWorkers: 2}, 0},
		{"a function computes beside a command", usage{cores: 2, idleWorkers: 1, functionCores: 1}, 0},
		{"children use all workers", usage{cores: 4, functionCores: 1, waits: 50}, 0},
		{"five parents join children on other nodes", usage{cores: 1, idleWorkers: 1, functionCores: 5}, 5},
		{"four parents wait and one computes", usage{cores: 2, idleWorkers: 1, functionCores: 5}, 4},
		{"one download", usage{cores: 1, idleWorkers: 1, functionCores: 1, transfers: 1}, 1},
		{"the second download holds its core", usage{cores: 1, idleWorkers: 1, functionCores: 2, transfers: 2}, 1},
		{"one call waits and one computes", usage{cores: 1, functionCores: 2, waits: 1, waitingTasks: 1}, 1},
	} {
		if got, _ := new(window).unusedCores(epoch, c.usage); got != c.want {
			t.Errorf("%s: %d unused cores, want %d", c.name, got, c.want)
		}
	}
}

// TestTheWindowGrowsWhileAWorkerIsIdle also checks that it shrinks again when the calls have ended.
func TestTheWindowGrowsWhileAWorkerIsIdle(t *testing.T) {
	var w window
	waiting := func(calls int) usage {
		return usage{cores: 1, idleWorkers: 1, functionCores: calls, waits: calls, waitingTasks: calls}
	}
	now := epoch
	for calls := 2; calls <= 100; calls++ {
		before, again := w.unusedCores(now, waiting(calls))
		now = now.Add(again)
		after, _ := w.unusedCores(now, waiting(calls))
		if before != calls-1 || again != growthInterval || after != calls {
			t.Fatalf("%d calls wait: %d unused cores, and %d after %v", calls, before, after, again)
		}
	}
	busy := usage{cores: 1, functionCores: 101, waits: 100, waitingTasks: 100, resumingTasks: 50}
	if got, again := w.unusedCores(now.Add(time.Hour), busy); got != 100 || again != 0 {
		t.Errorf("with a busy worker: %d unused cores, and another check after %v", got, again)
	}
	now = now.Add(time.Hour)
	w.unusedCores(now, waiting(0))
	if got, _ := w.unusedCores(now, waiting(2)); got != 1 {
		t.Errorf("the next job begins with a window of %d", got)
	}
}

// TestACoreThatWorksAgainAtOnceIsReported changes the number of idle workers while the previous report is being sent.
func TestACoreThatWorksAgainAtOnceIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		two := func() int { return 2 }
		r := NewReporter(two, two)
		var reports []core.Event
		tell := func(events ...core.Event) error {
			reports = append(reports, events...)
			r.SetIdle(0)
			return nil
		}
		r.SetIdle(1)
		go r.Run(t.Context(), tell, func() time.Duration { return 0 })
		synctest.Wait()
		if want := []core.Event{core.Slack{Cores: 1}, core.Slack{Cores: 0}}; !slices.Equal(reports, want) {
			t.Errorf("the reports are %v, want %v", reports, want)
		}
	})
}
