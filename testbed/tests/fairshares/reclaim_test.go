//go:build system && linux

package fairshares

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

// A longCase describes a job of 20 one-second tasks that arrives while ten-minute commands from the first laptop hold
// every worker.
type longCase struct {
	name  string
	yield string // of the long commands
	small load
	third bool                       // a job of five-second tasks from the first laptop is running as well
	fault func(*testing.T, *cluster) // happens just before the small job arrives
	share float64                    // of the small job, in workers; zero if it must not reclaim any
	most  int                        // tasks that it may run at once
}

// TestASmallJobGetsItsShareBesideLongCommands checks that the small job has 80 % of its share within five seconds,
// and that it stays within the bound of one task for each worker. A nice job gets no worker of a server.
func TestASmallJobGetsItsShareBesideLongCommands(t *testing.T) {
	isolated(t, func(t *testing.T, program string) {
		for laptop, homes := range []string{"one home node", "two home nodes"} {
			for _, c := range []longCase{
				{name: "", share: 8, most: allWorkers},
				{name: " with --yield freeze", yield: "freeze", share: 8, most: allWorkers},
				{name: " with --yield requeue", yield: "requeue", share: 8, most: allWorkers},
				{name: " with a third job", third: true, share: []float64{allWorkers / 3.0, 8}[laptop], most: allWorkers},
				{name: " with a stopped server", fault: stopServer, share: 6, most: allWorkers - serverWorkers},
				{name: " with nice 10", small: load{nice: 10}, most: 2 * laptopWorkers},
			} {
				c.name = fmt.Sprint("long commands at ", homes, c.name)
				c.small.home, c.small.length, c.small.tasks = laptop, time.Second, 20
				sideBySide(t, c.name, func(t *testing.T) { c.run(t, program) })
			}
		}
	})
}

func (l longCase) run(t *testing.T, program string) {
	const patience = 5.0
	c := startCluster(t, uniform(program))
	long := c.start(t, load{length: 10 * time.Minute, yield: l.yield})
	running := func() int { return long.timeline(t).at(uptime(t)) }
	steady.Until(t, "the long commands hold every worker", func() bool { return running() >= allWorkers }, running)
	if l.third {
		c.start(t, load{length: 5 * time.Second})
	}
	time.Sleep(headStart)
	if l.fault != nil {
		l.fault(t, c)
	}
	arrival := uptime(t)
	small := c.start(t, l.small)
	select {
	case <-small.exited:
	case <-time.After(time.Minute):
		t.Fatalf("the small job has started only %d tasks in a minute", len(small.timeline(t)))
	}
	tasks, end := small.timeline(t), uptime(t)
	if small.err != nil || len(tasks) != small.tasks {
		t.Errorf("the small job started %d tasks, want %d; its error is %v", len(tasks), small.tasks, small.err)
	}
	enough, reached, peak := 0.8*l.share, math.Inf(1), 0
	for _, i := range tasks {
		n := tasks.at(i.start)
		if peak = max(peak, n); float64(n) >= enough {
			reached = min(reached, i.start-arrival)
		}
	}
	t.Logf("the small job, every 0.5 s: %s", tasks.series(arrival, end, 0.5))
	t.Logf("RESULT %s: 80 %% of %.1f workers after %.1f s, at most %d tasks at once beside %d long commands, done after %.1f s",
		l.name, l.share, reached, peak, long.timeline(t).at(end), end-arrival)
	if reached > patience {
		t.Errorf("the small job did not hold %.1f workers within %g s", enough, patience)
	}
	if peak > l.most {
		t.Errorf("the small job ran %d tasks at once, want at most %d", peak, l.most)
	}
}
