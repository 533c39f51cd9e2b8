//go:build system

package node

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// TestCommandsLeaveNoSlack checks that the cores of running commands do not count as idle, although commands need no
// worker of the engine and so all workers sleep.
func TestCommandsLeaveNoSlack(t *testing.T) {
	t.Parallel()
	const cores = 2
	echo := func(_ context.Context, arg []byte) ([]byte, error) { return arg, nil }
	n := cluster(t, Config{Workers: cores, Functions: map[string]Function{"echo": echo}})[0]
	submitSleeping(t, n, Common{}, 10)
	w := n.work
	steady.Until(t, "commands hold all cores and all workers sleep",
		func() bool { return w.tally.BusyCores() >= cores && w.slack.idleWorkers.Load() == cores },
		func() string {
			return fmt.Sprintf("%d busy cores, %d idle workers", w.tally.BusyCores(), w.slack.idleWorkers.Load())
		})
	if idle := w.slack.unusedCores(); idle != 0 {
		t.Errorf("%d cores count as idle while commands hold all of them", idle)
	}
}

// submitSleeping submits commands that sleep until the job is cancelled, which happens when the test ends.
func submitSleeping(t *testing.T, n *Node, demands Common, tasks int) *Job {
	t.Helper()
	commands := slices.Repeat([]Command{{Argv: []string{"sleep", "600"}}}, tasks)
	j, err := n.SubmitCommands(t.Context(), CommandJob{Common: demands, Anywhere: true, Umask: -1, Commands: commands})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _, err := j.Cancel(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return j
}
