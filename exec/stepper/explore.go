package stepper

import (
	"fmt"
	"os"
	"regexp"
	"runtime/debug"
	"strings"
	"sync"
)

// A Program sets up fresh state and declares its threads and final checks by calling methods of the Scene. It is called
// once per run.
type Program func(*Scene)

// A Scene is the handle through which a Program sets up one run.
type Scene struct{ x *explorer }

// Go adds a thread. The threads start when the program has returned. The run
// fails if the thread does not end.
func (s *Scene) Go(name string, run func()) { s.x.add(name, run, false) }

// Daemon adds a thread that need not end: it may be left blocked
// when the others have ended.
func (s *Scene) Daemon(name string, run func()) { s.x.add(name, run, true) }

// Finally adds a function that is called at the end of each run that has not
// failed, when no thread can take a step any more.
func (s *Scene) Finally(check func()) { s.x.finally = append(s.x.finally, check) }

// Options configure an exploration.
type Options struct {
	// Full enumerates every interleaving, also those that differ only in
	// the order of independent steps.
	Full bool
	// Sample, if positive, performs that many random runs instead of an exhaustive search.
	Sample int
	// Seed seeds the choices of Sample.
	Seed uint64
	// MaxSteps bounds the steps of one run; 0 means DefaultMaxSteps.
	MaxSteps int
	// Schedule, if not empty, replays a single run. Take it from Failure.Schedule.
	Schedule string
}

// DefaultMaxSteps is the default limit on the steps of a run. Programs that are small enough to enumerate take a few
// hundred steps, so a longer run is busy-waiting.
const DefaultMaxSteps = 5000

// Stats counts the runs and steps of an exploration.
type Stats struct {
	Runs  int64 // executions of the program that completed
	Cut   int64 // executions cut short because they would repeat an earlier one
	Steps int64 // operations on shared variables (steps) in all executions
	Depth int   // operations in the longest execution
}

// Add adds the figures of another exploration.
func (s *Stats) Add(t Stats) {
	s.Runs += t.Runs
	s.Cut += t.Cut
	s.Steps += t.Steps
	s.Depth = max(s.Depth, t.Depth)
}

func (s Stats) String() string {
	return fmt.Sprintf("%d interleavings (and %d cut short), %d steps, at most %d in one", s.Runs, s.Cut, s.Steps, s.Depth)
}

// exploreMu serialises explorations, because they share the variable currentThread.
var exploreMu sync.Mutex

// Explore runs the program in every interleaving until one fails. The error
// is a *Failure, or an error if the schedule does not fit the program.
func Explore(o Options, program Program) (Stats, error) {
	exploreMu.Lock()
	defer exploreMu.Unlock()
	x := &explorer{options: o, program: program}
	defer x.stopCoroutines()
	if o.MaxSteps <= 0 {
		x.options.MaxSteps = DefaultMaxSteps
	}
	if err := x.initSearch(); err != nil {
		return Stats{}, err
	}
	for {
		x.runOnce()
		if x.failure != "" {
			return x.stats, x.buildFailure()
		}
		if !x.prepareNextRun() {
			return x.stats, nil
		}
	}
}

// explorer is one exploration, and its current run.
type explorer struct {
	options Options
	program Program
	stats   Stats
	search
	coroutines []*coroutine

	// These fields describe the current execution of the program (run).
	runID      uint64 // the run's number, counted from 1
	threads    []*thread
	finally    []func()
	running    bool    // the threads have started
	unwinding  bool    // the remaining threads are being abandoned
	nextThread *thread // the thread that takes the next step; nil when the run is over
	completed  bool    // the run completed rather than being cut short
	failure    string

	// These fields are used only to print a trace of a failure.
	tracing      bool
	trace        []string
	numUnnamed   int
	seenPointers []any // pointers seen so far; traces show their position in this list
}

// add adds a thread to the run.
func (x *explorer) add(name string, run func(), daemon bool) {
	id := len(x.threads)
	if id == MaxThreads || x.running {
		panic(fmt.Sprintf("stepper: thread %s is one too many, or added when the run has begun", name))
	}
	if id == len(x.coroutines) {
		x.coroutines = append(x.coroutines, newCoroutine())
	}
	t := &thread{x: x, id: id, name: name, run: run, daemon: daemon, coroutine: x.coroutines[id]}
	t.coroutine.t = t
	x.threads = append(x.threads, t)
}

// enroll makes a shared variable part of the current execution of the program.
func (x *explorer) enroll(v *variable) {
	if v.runID != x.runID {
		v.runID, v.lastStep, v.syncClock = x.runID, 0, vectorClock{}
	}
}

// runOnce executes the program once, in one interleaving.
func (x *explorer) runOnce() {
	x.runID = nextRunID()
	x.threads, x.finally = x.threads[:0], x.finally[:0]
	x.failure, x.completed = "", false
	x.trace, x.seenPointers, x.numUnnamed = nil, nil, 0
	x.depth = 0
	x.program(&Scene{x})
	for _, t := range x.threads {
		t.resume() // runs the thread up to its first operation on a shared variable
	}
	x.running = true
	x.nextThread = x.choose()
	for x.nextThread != nil {
		t := x.nextThread
		t.resume()
		if t.done {
			x.nextThread = x.choose()
		}
	}
	x.running = false
	if x.completed && x.failure == "" {
		x.runFinalChecks()
	}
	x.unwind()
	x.stats.Steps += int64(x.depth)
	x.stats.Depth = max(x.stats.Depth, x.depth)
	if x.completed {
		x.stats.Runs++
	} else {
		x.stats.Cut++
	}
}

// runFinalChecks calls the functions that Finally has added.
func (x *explorer) runFinalChecks() {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case failurePanic:
			x.fail(string(p))
		default:
			x.fail(fmt.Sprintf("panic at the end: %v\n%s", p, debug.Stack()))
		}
	}()
	for _, check := range x.finally {
		check()
	}
}

// unwind terminates the threads that have not finished.
func (x *explorer) unwind() {
	x.unwinding = true
	for _, t := range x.threads {
		if !t.done {
			t.resume()
		}
	}
	x.unwinding = false
}

// stopCoroutines stops the coroutines.
func (x *explorer) stopCoroutines() {
	for _, c := range x.coroutines {
		c.stop()
	}
}

// fail ends the run; only the first reason counts.
func (x *explorer) fail(reason string) {
	if x.failure == "" {
		x.failure = reason
	}
}

// lastRunID counts runs in the whole process, so that a variable that outlives an exploration never seems to
// belong to a later one. Guarded by exploreMu.
var lastRunID uint64

func nextRunID() uint64 {
	lastRunID++
	return lastRunID
}

// ScheduleVariable names the environment variable that makes Check repeat a single run.
const ScheduleVariable = "STEPPER_SCHEDULE"

// TB is the part of testing.TB that Check uses.
type TB interface {
	Helper()
	Name() string
	Logf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// Check explores the program, and fails the test with a trace if a run fails. If STEPPER_SCHEDULE is set to the
// schedule of a failure, Check replays only that run.
func Check(t TB, o Options, program Program) Stats {
	t.Helper()
	if s := os.Getenv(ScheduleVariable); s != "" {
		o.Schedule = s
	}
	stats, err := Explore(o, program)
	if err != nil {
		t.Fatalf("%v\nTo repeat this run alone set %s to its schedule, with go test -run '%s'.", err, ScheduleVariable, exactTestPattern(t.Name()))
	}
	if o.Schedule != "" {
		t.Logf("the run of schedule %s does not fail", o.Schedule)
	}
	return stats
}

// exactTestPattern returns the pattern that matches only the test of that name.
func exactTestPattern(name string) string {
	parts := strings.Split(name, "/")
	for i, p := range parts {
		parts[i] = "^" + regexp.QuoteMeta(p) + "$"
	}
	return strings.Join(parts, "/")
}
