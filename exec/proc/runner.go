package proc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// memoryPerStream is kept in memory of a stream by default. Most commands
// print less than a pipe holds; those that print more don't notice the file.
const memoryPerStream = scratchSize

// Config sets a Runner up. The zero value works.
type Config struct {
	MemoryPerStream int64  // bytes kept in memory per stream before spilling; 0 means 64 KiB
	SpillDir        string // where output spills to; "" means os.TempDir()

	// Notice gets a sentence when commands have to wait because the system allows no more processes or open files, once
	// for each Runner; nil: it is dropped.
	Notice func(string)

	// Ending is how a cancelled command is asked to end, signal by signal; nil: TERM, with 2 s to act on it. What is left then is killed.
	Ending []Ask

	// ForOthers is for a program with commands that can also run elsewhere. A command that was ended together with the
	// whole program is then Cancelled (ErrShutdown), whatever its exit code; otherwise every end is the command's own.
	ForOthers bool
}

// A Runner executes commands. It is safe for concurrent use; how many commands
// run at the same time is the caller's business, up to Capacity.
type Runner struct {
	memory    int64
	spillDir  string
	grace     time.Duration
	ending    []Ask // nil: TERM, with grace
	starter   starter
	shell     string       // "" where there is none
	env       *environment // of the caller, as New found it
	null      *os.File
	limits    limits
	room      chan struct{} // holds one for every command that runs
	reserved  int           // for how many commands threads are made beforehand
	procs     int           // the most that GOMAXPROCS may be for these threads to be enough; 0: any
	running   running
	residents residents
	notice    func(string)
	forOthers bool
}

// A Result is how a command ended and what it printed. The caller owns the captures and closes
// both. They are nil if the command did not start, and for a stream that
// went elsewhere.
//
// Err is nil, a *StartError (Exit is 126 or 127), a *Failure (Exit is 125), a
// *TimeoutError (Exit is 124), a *MemoryError, an *ExitError, or, when the context was cancelled before the command ended, an
// error that wraps the context's cause. A command ended by a signal has Exit 0
// and that Signal. Output that was lost makes a *Failure of any other end.
type Result struct {
	task.Outcome
	Start          time.Time
	Stdout, Stderr *Capture

	// What the command and its waited-for descendants moved from and to storage, bytes; not
	// what came out of the page cache or is still in there. 0 where it is not known.
	BytesRead, BytesWritten int64

	group int // the process group that it led; 0: none
}

// New makes a Runner. It takes note of the environment and the working
// directory, which must not change afterwards.
func New(c Config) (*Runner, error) {
	if c.MemoryPerStream < 0 {
		return nil, fmt.Errorf("proc: MemoryPerStream is %d; it must not be negative", c.MemoryPerStream)
	}
	null, err := os.Open(os.DevNull)
	if err != nil {
		return nil, &Failure{Op: "cannot open the null device as standard input for commands", Err: err}
	}
	limit := leastProcessLimit()
	if limit.free < leastProcesses {
		null.Close()
		return nil, limit.tooLow()
	}
	most := roomFor(openFiles(), limit.free)
	r := &Runner{
		memory:    c.MemoryPerStream,
		spillDir:  c.SpillDir,
		grace:     grace,
		ending:    c.Ending,
		env:       callersEnvironment(),
		null:      null,
		notice:    c.Notice,
		forOthers: c.ForOthers,
		room:      make(chan struct{}, most),
	}
	if limit.free < fewProcesses {
		r.reserved = most
		r.procs = makeRoomFor(most, limit.free >= supervisedProcesses)
	}
	if r.memory == 0 {
		r.memory = memoryPerStream
	}
	if r.spillDir == "" {
		r.spillDir = os.TempDir()
	}
	r.starter = newStarter(r.reserved)
	if limit.free < supervisedProcesses {
		r.starter = newChildStarter()
	}
	r.shell, _ = findShell() // without one, commands that need it will say so
	return r, nil
}

// WarmUp begins what the first command would have to wait for, and returns at once.
func (r *Runner) WarmUp() {
	if s, ok := r.starter.(interface{ warmUp() }); ok {
		s.warmUp()
	}
}

// EndStrays ends what commands left behind, as a cancelled command is ended, and returns when it has ended. No Run may be
// under way. Without a supervisor it does nothing.
func (r *Runner) EndStrays() {
	if s, ok := r.starter.(interface{ endStrays(first func()) }); ok {
		s.endStrays(r.residents.endAll)
		r.limits.tidy()
	}
}

// Close ends what commands left behind, as a cancelled command is ended, unless LeaveBehind was called, and frees what
// the Runner holds. No Run may be under way, and none may follow. Captures outlive it.
func (r *Runner) Close() error {
	r.residents.endAll()
	var err error
	if s, ok := r.starter.(io.Closer); ok {
		err = s.Close()
	}
	r.limits.close()
	return errors.Join(err, leaveUnread(), r.null.Close())
}

// Run executes c, blocks until it has ended, and tells what it ended in.
//
// When ctx is cancelled the command's process group gets TERM, and after a
// grace period KILL; Run returns when the group is gone. Processes that a
// command left behind when it ended by itself are not waited for.
func (r *Runner) Run(ctx context.Context, c Command) Result {
	for {
		res := r.runOnce(ctx, c)
		if !c.grows(&res) {
			return res
		}
		res.Stdout.Close()
		res.Stderr.Close()
	}
}

func (r *Runner) runOnce(ctx context.Context, c Command) Result {
	room := ctx.Err() == nil && r.enter(ctx)
	res := Result{Start: time.Now()}
	if !room {
		res.cancelled(ctx, "not started")
		return res
	}
	defer r.leave()
	if r.procs > 0 {
		limitProcs(r.procs) // the caller may have raised it since New
	}
	if c.Leash != nil {
		var cancel context.CancelFunc
		ctx, cancel = c.Leash.bind(ctx)
		defer cancel()
	}
	if c.Waits == nil && r.notice != nil {
		c.Waits = func(why string) {
			if why != "" {
				r.running.waits.Do(func() { r.notice("a command waits: " + why) })
			}
		}
	}
	locks, err := take(ctx, &c)
	if locks == nil && err == nil {
		res.cancelled(ctx, "not started")
		return res
	}
	defer release(locks)
	c.Used.has(c.Grants)
	c.kept = namesOf(locks)
	if err != nil {
		res.notStarted(err)
		return res
	}
	free, ok, err := keepMemory(ctx, &c)
	switch {
	case err != nil:
		res.notStarted(err)
		return res
	case !ok:
		res.cancelled(ctx, "not started")
		return res
	}
	defer free()
	l, err := r.prepare(&c)
	if err != nil {
		res.notStarted(err)
		return res
	}
	l.locks, l.joined, l.used = locks, c.Joined, c.Used
	if l.out, err = r.outlet(c.Stdout, l.gone); err == nil {
		l.err, err = r.outlet(c.Stderr, l.gone)
	}
	if err != nil {
		res.notStarted(err)
		return res
	}
	if c.Printed != nil {
		c.Printed.watch(&l.out, &l.err)
	}
	if c.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = c.Leash.limit(ctx, c.Timeout)
		defer cancel()
	}
	if !r.runResident(ctx, &c, l, &res) {
		r.runProcess(ctx, &c, l, &res)
	}
	return res
}

// runProcess runs l in a process of its own, and records the end in res.
func (r *Runner) runProcess(ctx context.Context, c *Command, l *launch, res *Result) {
	w, err := r.prepareLimits(c, l)
	if err != nil {
		res.notStarted(err)
		return
	}
	defer w.drop(r, l)
	if w.tooLittle() {
		res.outOfMemory(&MemoryError{Limit: c.Memory})
	} else if err := r.attempt(ctx, l, w, res); err != nil {
		res.notStarted(explain(l, err))
	}
}

// execute starts l, waits for its end and records that in res. An error says that l could
// not be started.
func (r *Runner) execute(ctx context.Context, by starter, l *launch, w *limited, res *Result) error {
	started := Clock()
	p, err := by.start(l)
	if err != nil {
		return err
	}
	defer p.release()
	defer r.running.add(p, l)()
	l.used.runs(p)
	defer l.used.runs(nil)
	s := stopWith(ctx, p, l.leash, r.asks(), l.gone)
	w.watch(p)
	rest := passSignals(l.signals, p)
	e, err := p.wait()
	rest()
	w.rest()
	if _, ok := err.(syscall.Errno); ok || errors.As(err, new(*insideError)) {
		if s.finish() {
			res.stopped(ctx)
			return nil
		}
		return err
	}
	res.ended(e, err)
	if !l.foreground {
		res.group = p.pid()
	}
	w.report(res)
	res.Stdout, res.Stderr = l.out.capture(), l.err.capture()
	if stopped := s.finish(); stopped {
		res.stopped(ctx)
	} else if e.leashed {
		res.State, res.Err = task.Cancelled, fmt.Errorf("stopped: %w", l.leash.why())
	} else if (res.Err == nil || errors.As(res.Err, new(*ExitError))) && r.shutDown(p, e, started) {
		res.State, res.Err = task.Cancelled, fmt.Errorf("stopped: %w", ErrShutdown)
	}
	res.outputLost(l.out.Err(), l.err.Err())
	return nil
}

func (r *Runner) newSpool() *Spool {
	return &Spool{limit: r.memory, create: func() (*os.File, error) { return createSpill(r.spillDir) }}
}
