package exec

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/topology/machine"
)

// DefaultSlice is the minimum time that a turn is charged for. At 2 ms the cost of the engine's lock, which is taken
// once per turn, is too small to measure, and two jobs still alternate faster than a person can notice.
const DefaultSlice = 2 * time.Millisecond

// MaxWorkers is the maximum number of workers in one engine.
const MaxWorkers = 4096

// ErrClosed is returned for work submitted after Close.
var ErrClosed = errors.New("exec: engine is closed")

// Config configures an Engine. The zero value uses the whole machine.
type Config struct {
	// Workers is the number of cores to use; 0 means as many as the
	// affinity mask and the cgroup quota allow now.
	Workers int
	// Topology describes the distances between the cores. If nil, this machine's topology is read on first use.
	Topology *machine.Topology
	// Slice is the minimum time that a turn is charged for; 0 means DefaultSlice.
	Slice time.Duration
	// Log receives messages about substitute workers and internal errors; nil discards them.
	Log *slog.Logger
	// NoSubstitutes keeps the engine from adding workers when tasks block outside Ctx.Block.
	NoSubstitutes bool

	// Idle, if set, is called whenever the number of sleeping workers (Engine.Idle) changes. Calls are serialised by
	// the engine's lock, so the last call always carries the current number. The hook must not block, and must not call
	// any method of the engine except Idle. When the engine closes, the final number is 0.
	Idle func(idle int)

	// load replaces processLoad in tests.
	load func() (cpu time.Duration, runnable int, ok bool)
	// cpu replaces currentCPU in tests.
	cpu func(*Ctx) int32
}

// An Engine runs jobs on workers, one per core. All methods are safe for
// concurrent use.
//
// Lock order: a job's inbox.mu is acquired before Engine.mu, and Engine.ctxMu is a leaf lock. No code steals, parks or
// runs a user function while holding any of them, except for the Config.Idle hook.
type Engine struct {
	startTime    time.Time
	log          *slog.Logger
	readLoad     func() (cpu time.Duration, runnable int, ok bool)
	cpuDistances cpuDistances // which CPUs are near each other, for choosing victims; immutable

	// mu guards the queue that divides workers fairly among jobs, and is called the fair lock. It is taken once per
	// turn, and once each time a job gets work in a stack or queue that was marked as empty.
	mu    sync.Mutex
	queue *fair.Queue
	jobs  map[*Job]struct{}
	workerSet
	wideAdmission

	// announcements counts how often workers have been told that there is new work. It is written under mu. Workers
	// poll it without mu while they spin before going to sleep.
	announcements atomic.Uint64
	// hungryWorkers counts the workers that are searching or asleep, so that a task can decide whether to split with a
	// single load.
	hungryWorkers atomic.Int32
	// idle holds the number of sleeping workers. It is written under mu and read without it.
	idle struct {
		hook  func(int) // Config.Idle, which is called when the number changes; immutable
		count atomic.Int32
	}

	stackPool
	watchdog

	// stealsByLevel counts successful steals. It comes last, away from the fields that spinning workers poll.
	stealsByLevel [machine.LevelHost + 1]atomic.Uint64
}

// New starts an engine. Close must be called to release its goroutines.
func New(c Config) (*Engine, error) {
	if c.Workers < 0 || c.Workers > MaxWorkers {
		return nil, fmt.Errorf("exec: Workers is %d; it must be between 0 (all usable cores) and %d", c.Workers, MaxWorkers)
	}
	if c.Slice < 0 {
		return nil, fmt.Errorf("exec: Slice (%v) must not be negative", c.Slice)
	}
	top := c.Topology
	if top == nil {
		top = localTopology()
	}
	if c.Workers == 0 {
		c.Workers = top.Workers()
	}
	if c.Slice == 0 {
		c.Slice = DefaultSlice
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.load == nil {
		c.load = processLoad
	}
	if c.NoSubstitutes {
		c.load = unknownLoad
	}
	if c.cpu == nil {
		c.cpu = currentCPU
	}
	e := &Engine{
		startTime: time.Now(),
		log:       c.Log,
		readLoad:  c.load,
		queue:     fair.NewQueue(c.Slice),
		jobs:      make(map[*Job]struct{}),
	}
	e.cpuDistances = newCPUDistances(top, c.cpu)
	e.idle.hook = c.Idle
	e.watchdog.kick = make(chan struct{}, 1)
	e.watchdog.stop = make(chan struct{})
	e.stackPool.wg.Add(1)
	go e.runWatchdog()
	e.mu.Lock()
	e.setTargetWorkers(c.Workers)
	e.mu.Unlock()
	return e, nil
}

// localTopology returns this machine's topology, which it reads once per process.
var localTopology = sync.OnceValue(func() *machine.Topology {
	t, err := machine.Read()
	if err != nil || len(t.CPUs) == 0 {
		t = &machine.Topology{CPUs: make([]machine.CPU, runtime.GOMAXPROCS(0))}
		for i := range t.CPUs {
			t.CPUs[i] = machine.CPU{OS: i, Core: i}
		}
	}
	return t
})

// now returns the engine's clock: nanoseconds since New, monotonic.
func (e *Engine) now() int64 { return int64(time.Since(e.startTime)) }

// Close cancels every job that is still open, waits for running tasks to return, and stops the workers. It must not be
// called from a task.
func (e *Engine) Close() error { return e.CloseWithin(context.Background()) }

// CloseWithin is like Close, but stops waiting when ctx is done and returns the cause of ctx. Tasks that are still
// running keep their goroutines until they return; the engine's other goroutines exit.
func (e *Engine) CloseWithin(ctx context.Context) error {
	e.mu.Lock()
	if e.closed {
		e.mu.Unlock()
		e.stackPool.wg.Wait()
		return nil
	}
	e.closed = true
	open := make([]*Job, 0, len(e.jobs))
	for j := range e.jobs {
		open = append(open, j)
	}
	e.mu.Unlock()
	for _, j := range open {
		j.Cancel(ErrClosed)
		j.Close()
	}
	var late error
	for _, j := range open {
		select { // wait only after all jobs are cancelled, since a task may wait for another job
		case <-j.done:
		case <-ctx.Done():
			late = context.Cause(ctx)
		}
	}
	e.mu.Lock()
	e.setSubstitutes(0)
	e.draining = true
	e.retireIdleWorkers()
	e.mu.Unlock()
	close(e.watchdog.stop)
	e.stopSpareStacks()
	if late == nil {
		e.stackPool.wg.Wait()
	}
	return late
}

// retireIdleWorkers retires all workers of a closed engine that are not running a task. If all remaining tasks are
// suspended, it keeps one worker for them. The caller holds e.mu.
func (e *Engine) retireIdleWorkers() {
	held := 0
	if len(e.jobs) > 0 {
		for _, w := range e.workers {
			if w.job != nil {
				held++
			}
		}
		held = max(held, 1)
	}
	e.setTargetWorkers(held)
}
