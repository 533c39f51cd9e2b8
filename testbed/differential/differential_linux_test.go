//go:build system

package differential

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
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
	modeVariable   = "FILCH_DIFFERENTIAL_MODE"   // the modes in which each seed is played, separated by commas; the default is run
	themeVariable  = "FILCH_DIFFERENTIAL_THEME"  // if set, only seeds with this main theme are played
	binaryVariable = "FILCH_DIFFERENTIAL_BINARY" // the absolute path of a filch to test instead of this tree's

	// fileSystemVariable names the file system of the projects: coarse, btrfs, xfs, tmpfs, or the absolute path of a
	// directory. The default is the file system of the temporary directory.
	fileSystemVariable = "FILCH_DIFFERENTIAL_FS"
)

// failFastVariable passes the flag -failfast on to the process inside the namespaces.
const failFastVariable = "FILCH_DIFFERENTIAL_FAILFAST"

// Seeds run in batches, which share a project directory and the jobs of "filch run". Batches are small because filch keeps
// a job at home for a while after each conflict.
const (
	batchSize     = 10
	batchesAtOnce = 3
	seedsAtOnce   = 5 // in each batch
)

// firstUploads is the number of consecutive seeds that give a job to each of the home nodes.
const firstUploads = 3

// On an overloaded machine, few commands may reach other nodes. The test then plays up to extraBatches more batches
// before it fails for that reason.
const extraBatches = 10

// TestCarriedCommandsActAsAtHome plays scenarios on real nodes and has the oracle judge each of them.
func TestCarriedCommandsActAsAtHome(t *testing.T) {
	steady.OnRequest(t, os.Getenv(seedsVariable) != "", "make differential")
	count, modes := number(t, seedsVariable), selectedModes(t)
	t.Setenv(failFastVariable, cmp.Or(os.Getenv(failFastVariable), flag.Lookup("test.failfast").Value.String()))
	packages := []string{"./actor", "../../cmd/filch"}
	if os.Getenv(binaryVariable) != "" {
		packages = packages[:1]
	}
	spaces.Isolated(t, 15*time.Minute+time.Duration(count*len(modes))*5*time.Second, func(t *testing.T, programs []string) {
		syscall.Umask(0o022)
		c := startCluster(t, cmp.Or(os.Getenv(binaryVariable), programs[len(programs)-1]), programs[0])
		for _, m := range modes {
			t.Run(string(m), func(t *testing.T) { newSeries(t, c, m).play(count) })
		}
	}, packages...)
}

func selectedModes(t *testing.T) (selected []mode) {
	for name := range strings.SplitSeq(cmp.Or(os.Getenv(modeVariable), string(runMode)), ",") {
		if !slices.Contains(allModes, mode(name)) {
			t.Fatalf("%s has the mode %q, but the modes are %v", modeVariable, name, allModes)
		}
		selected = append(selected, mode(name))
	}
	return selected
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

// A series plays seeds in one mode.
type series struct {
	t       *testing.T
	cluster *cluster
	mode    mode
	dir     string // holds the project of each batch
	total   tally
}

func newSeries(t *testing.T, c *cluster, m mode) *series {
	s := &series{t: t, cluster: c, mode: m, dir: filepath.Join(c.work, string(m))}
	s.total.commits = make(map[string]int)
	if err := os.Mkdir(s.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return s
}

// play plays at least count seeds. A series that filch has kept at home proves nothing, and therefore fails.
func (s *series) play(count int) {
	nextSeeds, start := seedSource(s.t), time.Now()
	seeds := nextSeeds(count)
	if s.mode.hasSnapshot() && count > batchSize { // otherwise many jobs would upload the same installed files at once
		s.playSeeds(seeds[:firstUploads])
		seeds = seeds[firstUploads:]
	}
	s.playSeeds(seeds)
	// Each peer usually commits for every second seed.
	enough := func() bool { return min(s.total.commits["root"], s.total.commits["user"]) >= count/5 }
	for extra := 0; extra < extraBatches && !enough() && !s.t.Failed(); extra++ {
		s.playSeeds(nextSeeds(batchSize))
	}
	s.t.Logf("%v A seed took %.2f s.", &s.total, time.Since(start).Seconds()/float64(s.total.seeds))
	if !enough() && !s.t.Failed() {
		s.t.Error("too few commands have committed changes from other nodes")
	}
	if s.total.lateConflicts > 1+s.total.seeds/200 {
		s.t.Errorf("%d seeds ended with a late conflict, which should be rare", s.total.lateConflicts)
	}
	if s.total.share.isTooSmall() {
		s.t.Errorf("fewer than nine in ten commands without a conflict have finished remotely: %v", &s.total.share)
	}
}

// inDirectoryMode reports whether a seed is among the quarter that runs in directory mode, which --home does not have.
func (s *series) inDirectoryMode(seed uint64) bool {
	return !s.mode.hasSnapshot() && (seed-1)/10%4 == 1
}

// playSeeds divides seeds into batches that agree in inDirectoryMode, and plays them.
func (s *series) playSeeds(seeds []uint64) {
	size, atOnce := batchSize, batchesAtOnce
	if s.mode.hasSnapshot() { // a snapshot has the whole project, and would have to follow the edits of other seeds
		size, atOnce = 1, batchesAtOnce*seedsAtOnce
	}
	batches := slices.Collect(slices.Chunk(slices.DeleteFunc(slices.Clone(seeds), s.inDirectoryMode), size))
	seeds = slices.DeleteFunc(seeds, func(seed uint64) bool { return !s.inDirectoryMode(seed) })
	batches = slices.AppendSeq(batches, slices.Chunk(seeds, size))
	slices.SortFunc(batches, slices.Compare)
	inParallel(atOnce, batches, func(seeds []uint64) {
		if s.t.Failed() && os.Getenv(failFastVariable) == "true" {
			return
		}
		if err := s.playBatch(seeds); err != nil {
			s.t.Errorf("the batch of seed %d: %v", seeds[0], err)
		}
	})
}

func (s *series) playBatch(seeds []uint64) error {
	p := project{s.cluster, filepath.Join(s.dir, fmt.Sprint("batch", seeds[0])), s.inDirectoryMode(seeds[0])}
	if err := os.Mkdir(p.dir, 0o755); err != nil {
		return err
	}
	var plays []*Play
	for _, seed := range seeds {
		scenario := s.mode.scenario(seed)
		if isOnNetwork(p.dir) {
			scenario = scenario.WithReadWriteLocks()
		}
		play, err := NewPlay(scenario, filepath.Join(p.dir, fmt.Sprint("seed", seed)))
		if err != nil {
			return err
		}
		plays = append(plays, play)
	}
	jobs := s.mode.submitter(p)
	passed := make(chan *History, len(plays))
	inParallel(seedsAtOnce, plays, func(play *Play) {
		h, err := play.Run(func(programs []int) { jobs.submit(play, programs) })
		if err == nil && s.mode == submitMode && p.reportsLateConflict(h) {
			s.t.Logf("seed %d ended with a conflict that filch wait reports", h.Scenario.Seed)
			s.total.addLateConflict()
		} else if s.judge(h, err) {
			passed <- h
		}
	})
	close(passed)
	var histories []*History
	for h := range passed {
		histories = append(histories, h)
	}
	s.total.addPassed(histories)
	if err := jobs.end(); err != nil || !s.mode.hasSnapshot() {
		return err
	}
	return os.RemoveAll(p.dir) // each later snapshot would index the names in it
}

// maxPrinted is the number of failures that are printed with their history.
const maxPrinted = 20

// judge reports whether a history is correct, and fails the test if it is not. err is the error of its play.
func (s *series) judge(h *History, err error) (passed bool) {
	var verdict Verdict
	if err == nil {
		verdict, err = Judge(h)
	}
	seed := h.Scenario.Seed
	failures := s.total.addVerdict(verdict, err)
	switch {
	case err != nil:
		s.t.Errorf("seed %d (theme %s, directory mode %t): %v", seed, mainTheme(seed).name, s.inDirectoryMode(seed), err)
		if failures <= maxPrinted {
			s.t.Logf("to repeat it: make differential MODES=%s SEED=%d SCENARIOS=1\n%v", s.mode, seed, h)
		}
	case verdict == Reordered:
		s.t.Logf("seed %d passed only with reordering", seed)
	}
	return err == nil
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
