package differential

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// playLocally runs the commands of a seed in goroutines, on the same files as the editor.
func playLocally(t *testing.T, seed uint64) *History {
	s := Generate(seed)
	for i := range s.Schedule {
		s.Schedule[i].Pause = 0
	}
	play, err := NewPlay(s, filepath.Join(t.TempDir(), fmt.Sprint("seed", seed)))
	if err != nil {
		t.Fatal(err)
	}
	var commands sync.WaitGroup
	defer commands.Wait()
	h, err := play.Run(func(programs []int) {
		program := programs[0]
		commands.Go(func() {
			process := Process{Dir: play.dir}
			attempt := play.Perform(program, false, func(op Op) (Result, error) { return process.Do(op), nil })
			play.Report(program, Outcome{Attempt: attempt, Node: "home"})
		})
	})
	if err != nil {
		t.Fatalf("seed %d: %v\n%v", seed, err, h)
	}
	return h
}

// TestOracleAcceptsLocalRuns compares the model with the kernel. It judges each history twice: with the order of all
// operations known, and with that order hidden as it is for remote commands.
func TestOracleAcceptsLocalRuns(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o022))
	for seed := range uint64(steady.Rounds(25, 300)) {
		h := playLocally(t, seed)
		if verdict, err := Judge(h); err != nil || verdict != Local {
			t.Fatalf("seed %d: verdict %d, error %v\n%v", seed, verdict, err, h)
		}
		for _, run := range h.Runs[editor+1:] {
			run.final().Remote = true
		}
		// splitByFile drops the locks of commands that only read, so it cannot explain that another command found one taken.
		lockWasTaken := strings.Contains(fmt.Sprint(h), "EAGAIN")
		if !newSearch(h, inOrder).succeeds() || !lockWasTaken && !newSearch(h, splitByFile).succeeds() {
			t.Fatalf("seed %d: the search does not find the order that really happened\n%v", seed, h)
		}
	}
}
