//go:build system

package differential

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

// The variables of the environment that control TestCarriedCommandsActAsAtHome.
const (
	seedsVariable  = "FILCH_DIFFERENTIAL"        // the number of seeds
	firstVariable  = "FILCH_DIFFERENTIAL_SEED"   // the first seed; the default is 1
	themeVariable  = "FILCH_DIFFERENTIAL_THEME"  // if set, only seeds with this main theme are played
	binaryVariable = "FILCH_DIFFERENTIAL_BINARY" // the absolute path of a filch to test instead of this tree's
)

// failFastVariable passes the flag -failfast on to the process inside the namespaces.
const failFastVariable = "FILCH_DIFFERENTIAL_FAILFAST"

// Seeds run in batches, which share a project directory and three jobs. Batches are small because filch keeps a job at
// home for a while after each conflict.
const (
	batchSize     = 10
	batchesAtOnce = 3
	seedsAtOnce   = 5 // in each batch
)

// On an overloaded machine, few commands may reach other nodes. The test then plays up to extraBatches more batches
// before it fails for that reason.
const extraBatches = 10

// maxPrinted is the number of failures that are printed with their history.
const maxPrinted = 20

// TestCarriedCommandsActAsAtHome plays scenarios on real nodes and has the oracle judge each of them.
func TestCarriedCommandsActAsAtHome(t *testing.T) {
	steady.OnRequest(t, os.Getenv(seedsVariable) != "", "make differential")
	count, nextSeeds := number(t, seedsVariable), seedSource(t)
	t.Setenv(failFastVariable, cmp.Or(os.Getenv(failFastVariable), flag.Lookup("test.failfast").Value.String()))
	packages := []string{"./actor", "../../cmd/filch"}
	if os.Getenv(binaryVariable) != "" {
		packages = packages[:1]
	}
	spaces.Isolated(t, 15*time.Minute+time.Duration(count)*3*time.Second, func(t *testing.T, programs []string) {
		syscall.Umask(0o022)
		c := startCluster(t, cmp.Or(os.Getenv(binaryVariable), programs[len(programs)-1]), programs[0])
		total := tally{commits: make(map[string]int)}
		c.playSeeds(t, nextSeeds(count), &total)
		// A run that filch has kept at home proves nothing. Each peer usually commits for every second seed.
		enough := func() bool { return min(total.commits["root"], total.commits["user"]) >= count/5 }
		for extra := 0; extra < extraBatches && !enough() && !t.Failed(); extra++ {
			c.playSeeds(t, nextSeeds(batchSize), &total)
		}
		if t.Log(&total); !enough() && !t.Failed() {
			t.Error("too few commands have committed changes from other nodes")
		}
	}, packages...)
}

func number(t *testing.T, variable string) int {
	n, err := strconv.Atoi(cmp.Or(os.Getenv(variable), "1"))
	if err != nil || n < 1 {
		t.Fatalf("%s is %q, but must be a positive number", variable, os.Getenv(variable))
	}
	return n
}

// seedSource returns a function that yields the next count of the seeds that the environment asks for.
func seedSource(t *testing.T) func(count int) []uint64 {
	next, only := uint64(number(t, firstVariable)), os.Getenv(themeVariable)
	if only != "" && !slices.ContainsFunc(themes, func(th theme) bool { return th.name == only }) {
		t.Fatalf("%s is %q, but generate.go has no such theme", themeVariable, only)
	}
	return func(count int) (seeds []uint64) {
		for ; len(seeds) < count; next++ {
			if only == "" || mainTheme(next).name == only {
				seeds = append(seeds, next)
			}
		}
		return seeds
	}
}

// inDirectoryMode reports whether a seed is among the quarter that runs in directory mode.
func inDirectoryMode(seed uint64) bool { return (seed-1)/10%4 == 1 }

// playSeeds divides seeds into batches of one mode, and plays them.
func (c *cluster) playSeeds(t *testing.T, seeds []uint64, total *tally) {
	batches := slices.Collect(slices.Chunk(slices.DeleteFunc(slices.Clone(seeds), inDirectoryMode), batchSize))
	seeds = slices.DeleteFunc(seeds, func(seed uint64) bool { return !inDirectoryMode(seed) })
	batches = slices.AppendSeq(batches, slices.Chunk(seeds, batchSize))
	slices.SortFunc(batches, slices.Compare)
	inParallel(batchesAtOnce, batches, func(seeds []uint64) {
		if t.Failed() && os.Getenv(failFastVariable) == "true" {
			return
		}
		if err := c.playBatch(t, seeds, total); err != nil {
			t.Errorf("the batch of seed %d: %v", seeds[0], err)
		}
	})
}

func (c *cluster) playBatch(t *testing.T, seeds []uint64, total *tally) (err error) {
	directoryMode := inDirectoryMode(seeds[0])
	project := filepath.Join(c.work, fmt.Sprint("batch", seeds[0]))
	if err := os.Mkdir(project, 0o755); err != nil {
		return err
	}
	var plays []*Play
	for _, seed := range seeds {
		play, err := NewPlay(Generate(seed), filepath.Join(project, fmt.Sprint("seed", seed)))
		if err != nil {
			return err
		}
		plays = append(plays, play)
	}
	var jobs []*job
	defer func() {
		for _, j := range jobs {
			err = errors.Join(err, j.end())
		}
	}()
	for _, peer := range []string{"root", "user", smallDiskJob: "small"} {
		j, err := c.startJob(project, peer, directoryMode)
		if err != nil {
			return err
		}
		jobs = append(jobs, j)
	}
	inParallel(seedsAtOnce, plays, func(play *Play) {
		h, err := play.Run(func(program int) {
			role := Role(filepath.Base(play.dir), program)
			c.roles.Store(role, part{play, program})
			fmt.Fprintln(jobs[play.history.Scenario.Jobs[program]].input, role)
		})
		total.add(t, h, err)
	})
	return nil
}

// inParallel calls do for each item, for at most limit of them at once.
func inParallel[T any](limit int, items []T, do func(T)) {
	var running sync.WaitGroup
	tokens := make(chan struct{}, limit)
	for _, item := range items {
		tokens <- struct{}{}
		running.Go(func() {
			do(item)
			<-tokens
		})
	}
	running.Wait()
}

// A tally counts what the scenarios have exercised.
type tally struct {
	mu                       sync.Mutex
	seeds, reordered, failed int
	commands                 int
	remote                   int            // commands that ended on another node
	commits                  map[string]int // by node, those of them that changed a file
	reruns                   int            // commands that ran at home after a remote attempt
	fullDisks                int            // attempts in which a write has found the disk full
}

// add judges a history and counts it. err is the error of its play.
func (y *tally) add(t *testing.T, h *History, err error) {
	var verdict Verdict
	if err == nil {
		verdict, err = Judge(h)
	}
	y.mu.Lock()
	defer y.mu.Unlock()
	y.seeds++
	if err != nil {
		seed := h.Scenario.Seed
		y.failed++
		t.Errorf("seed %d (theme %s, directory mode %t): %v", seed, mainTheme(seed).name, inDirectoryMode(seed), err)
		if y.failed <= maxPrinted {
			t.Logf("to repeat it: make differential SEED=%d SCENARIOS=1\n%v", seed, h)
		}
		return
	}
	if verdict == Reordered {
		t.Logf("seed %d passed only with reordering", h.Scenario.Seed)
		y.reordered++
	}
	for _, run := range h.Runs[editor+1:] {
		y.commands++
		for _, attempt := range run.Attempts {
			if slices.ContainsFunc(attempt.Events, func(e Event) bool { return e.Result.Err == "ENOSPC" }) {
				y.fullDisks++
			}
		}
		switch final := run.final(); {
		case final.Remote:
			y.remote++
			if changesFiles(final.Events) {
				y.commits[run.Node]++
			}
		case len(run.Attempts) > 1:
			y.reruns++
		}
	}
}

func (y *tally) String() string {
	return fmt.Sprintf("%d seeds: %d failed, %d passed only with reordering. Of %d commands in the passed seeds, %d ended remotely "+
		"(%d committed changes from root's node and %d from the user's), %d were rerun at home, and %d started at home. "+
		"%d attempts ran out of disk space.",
		y.seeds, y.failed, y.reordered, y.commands, y.remote, y.commits["root"], y.commits["user"], y.reruns, y.commands-y.remote-y.reruns, y.fullDisks)
}
