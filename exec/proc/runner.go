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

// memoryPerStream is the default for Config.MemoryPerStream. Most commands print less than a pipe holds, and for the
// rest the cost of a file is negligible.
const memoryPerStream = scratchSize

// Config configures a Runner. The zero value is valid.
type Config struct {
	MemoryPerStream int64  // bytes kept in memory per stream before spilling; 0 means 64 KiB
	SpillDir        string // where output spills to; "" means os.TempDir()

	// Notice, if not nil, receives messages for the user, for example once per Runner when commands have to wait
	// because the system is out of processes or file descriptors.
	Notice func(string)

	// Ending is the sequence of signals that asks a cancelled command to exit, after which any remaining processes are
	// killed. If nil, it is SIGTERM with a grace period of 2 s.
	Ending []Ask

	// ForOthers is for programs with commands that can also run on other nodes. If it is set, a command that was
	// terminated together with the whole program is Cancelled with ErrShutdown, regardless of its exit code. Otherwise
	// its exit status counts as usual.
	ForOthers bool
}

// A Runner executes commands. It is safe for concurrent use. The caller decides how many commands run at once, up to
// Capacity.
type Runner struct {
	memory    int64
	spillDir  string
	grace     time.Duration
	ending    []Ask // nil means SIGTERM with grace
	starter   starter
	shell     string       // "" if there is no shell
	env       *environment // the caller's, at the time of New
	null      *os.File
	limits    limits
	room      chan struct{} // semaphore with one token per running command
	reserved  int           // number of commands for which threads are created in advance
	procs     int           // highest GOMAXPROCS for which these threads suffice; 0 means any
	running   running
	residents residents
	notice    func(string)
	forOthers bool
}

// A Result holds a command's outcome and output. The caller must close both captures. A capture is nil if the command
// did not start or the stream was sent to a Writer.
//
// Err is nil, a *StartError (Exit is 126 or 127), a *Failure (Exit is 125), a *TimeoutError (Exit is 124), a
// *MemoryError or an *ExitError. If the context was cancelled before the command exited, Err wraps the context's cause.
// A command killed by a signal has Exit 0 and that Signal. Lost output turns any result other than a cancellation into
// a *Failure.
type Result struct {
	task.Outcome
	Start          time.Time
	Stdout, Stderr *Capture

	// BytesRead and BytesWritten count the storage I/O of the command and its reaped descendants. They exclude reads
	// served by the page cache and writes that are still in it, and are 0 if unknown.
	BytesRead, BytesWritten int64

	group int // the process group that the command led, or 0
}

// New returns a Runner. It records the environment and the working directory, which must not change afterwards.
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
	r.shell, _ = findShell() // without a shell, only the commands that need one fail
	return r, nil
}

// WarmUp starts the supervisor in the background, so that the first command need not wait for it.
func (r *Runner) WarmUp() {
	if s, ok := r.starter.(interface{ warmUp() }); ok {
		s.warmUp()
	}
}

// EndStrays terminates the processes that commands have left behind, with SIGTERM and then SIGKILL, and waits for them
// to exit. No Run may be in progress. Without a supervisor it does nothing.
func (r *Runner) EndStrays() {
	if s, ok := r.starter.(interface{ endStrays(first func()) }); ok {
		s.endStrays(r.residents.endAll)
		r.limits.tidy()
	}
}

// Close terminates the processes that commands have left behind, unless LeaveBehind was called, and releases the
// Runner's resources. No Run may be in progress or follow. Captures remain valid.
func (r *Runner) Close() error {
	r.residents.endAll()
	var err error
	if s, ok := r.starter.(io.Closer); ok {
		err = s.Close()
	}
	r.limits.close()
	return errors.Join(err, leaveUnread(), r.null.Close())
}

// Run executes c, waits for it to exit, and returns the result.
//
// If ctx is cancelled, the command's process group gets SIGTERM, and SIGKILL after a grace period; Run returns when the
// group is gone. If the command exits by itself, Run does not wait for processes that it left behind.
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
				r.running.waits.Do(func() { r.notice("a command is waiting to start: " + why) })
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

// runProcess runs l in its own process and records the result in res.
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

// execute starts l once, waits for it to exit, and records the result in res. It returns an error only if l could not
// be started.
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
