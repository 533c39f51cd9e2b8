package run

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/internal/shell"
	"github.com/filchsched/filch/cmd/filch/internal/throttle"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/peaks"
)

// An execution is a run whose commands are executed: rows go in at feed, each
// becomes a task of one bag (task.go), and what a task printed goes out through the
// sequencer. Back-pressure holds it together: Submit blocks while enough
// rows wait, and tasks block in the sequencer while our output is not read.
type execution struct {
	options *runOptions // those of plan
	plan    *runPlan
	words   []string     // the command, word by word
	peaks   *peaks.Peaks // with --mem auto
	shell   *shell.Shell
	inputs  *intake            // its rows are used by feedAll only
	jobs    int                // at once, at most
	jobsOf  func(cpus int) int // what jobs is with so many usable CPUs
	stopper *cli.Stopper

	runCommand func(context.Context, proc.Command) proc.Result
	streams    streams // of filch, for commands that print there themselves
	output     *parallel.Sequencer
	notices    io.Writer
	errors     io.Writer       // standard error, beside the status
	slots      *parallel.Slots // nil if the template does not ask
	times      *timekeeper
	log        *joblog
	listing    chan os.Signal // asks for the commands that run; nil: there is no such signal
	status     *status
	latest     *parallel.Latest // nil: commands have no lines of their own on the terminal
	shown      *liveOutput      // what the command of filch exec has printed so far; nil: outputs are printed as a whole
	gates      startGates
	failed     atomic.Int64
	atOnce     atomic.Int32 // commands that run
	places     sync.Once    // for takePlaces
	spread     *spread      // nil: the run is on its own

	node      localHome                // of this machine, which counts the commands that run here; nil: there is none
	strangers *control.NotRunningError // nodes of this machine that a run on its own could not ask; nil: none

	haltMu sync.Mutex // guards halter
	halter *parallel.Halter
}

// startGates are the conditions that hold a command back although it has a core.
type startGates struct {
	pace      pace                // for --delay
	throttle  *throttle.Throttle  // for --load, --memfree and similar flags
	suspender *throttle.Suspender // nil: commands are not stopped for want of memory
	asker     asker               // for --interactive
}

// execute runs the command of every row and returns when all have ended, or
// when the run was stopped, and with it every command that was running.
func execute(x *execution, std streams) error {
	if x.plan.setsNice {
		if err := setNice(x.options.job.demands.Nice); err != nil {
			return fmt.Errorf("--nice: %w", err)
		}
	}
	runner, err := x.options.runner, error(nil)
	if runner == nil {
		if runner, err = proc.New(proc.Config{Notice: func(why string) { x.notice("%s", why) }, Ending: x.plan.ending}); err != nil {
			return err
		}
		defer runner.Close()
		runner.WarmUp()
		defer stopTogether(runner)()
	}
	x.runCommand, x.streams = runner.Run, std
	if x.options.literal {
		x.shown = newLiveOutput(std)
	}
	if x.peaks = x.options.job.measured(); x.peaks != nil {
		x.plan.grow = x.peaks.Give(&x.plan.needs, x.program())
		defer x.peaks.Save()
	}
	if x.log, err = x.plan.openJoblog(); err != nil {
		return err
	}
	defer x.log.close()
	if x.spread, err = newSpread(x.stopper.Feeding, x, runner); err != nil {
		return err
	}
	defer x.spread.close()
	if x.options.runner == nil && len(listSignals) > 0 {
		x.listing = make(chan os.Signal, 1)
		signal.Notify(x.listing, listSignals...)
		defer signal.Stop(x.listing)
	}
	x.status = x.newStatus(std.err)
	defer x.status.close()
	if !x.options.quiet {
		for _, n := range limitNotices(runner, x.plan.needs) {
			fmt.Fprintln(std.err, "filch: "+n)
		}
	}
	stdout := io.Writer(std.out)
	if x.options.runner == nil { // else this process goes on, and must not hold the other end of a pipe up
		stdout = watchReader(std.out, x.stopper.Stop)
	}
	return x.execute(x.stopper.UntilAbandoned(stdout, std.out), x.stopper.UntilAbandoned(std.err, std.err))
}

// execute is the same with its surroundings set up.
func (x *execution) execute(stdout, stderr io.Writer) error {
	if x.usesSlot() {
		x.slots = new(parallel.Slots)
	}
	x.times = newTimekeeper(x.plan.timeout)
	halt := x.plan.halt
	halt.AllWell = x.options.speaks().wellExit
	x.halter = parallel.NewHalter(halt)
	x.gates.pace.every = x.plan.delay
	x.errors = x.status.beside(stderr)
	if x.options.print.latestLine && x.options.print.lineBuffer && render.IsTerminal(x.streams.out) {
		x.latest = parallel.NewLatest(x.status.beside(stdout), func() (int, int) { return render.TerminalSize(x.streams.out) })
		if render.IsTerminal(x.streams.err) {
			x.errors = x.latest.Beside(x.errors)
		}
	}
	x.notices = x.errors
	if x.options.quiet {
		x.notices = io.Discard
	}
	var err error
	if x.gates.throttle, err = x.options.throttle.NewThrottle(cli.UsableCPUs(), x.notice); err != nil {
		return err
	}
	x.gates.suspender = x.options.throttle.NewSuspender()
	x.output = parallel.NewSequencer(x.status.beside(x.inputs.saved.printed(stdout)), x.errors,
		parallel.Arrange{KeepOrder: x.options.print.keepOrder, Tag: x.inputs.tags && x.plan.parset == nil, TagReturns: x.options.speaks().tagsReturns})
	defer x.output.Close()
	defer x.inputs.saved.close()
	if x.shown != nil {
		x.shown.to, x.shown.stop = [2]io.Writer{x.status.beside(stdout), x.errors}, func(err error) { x.stopper.Stop(asWriteError(err)) }
	}

	if x.plan.parset != nil { // writing nothing fails, too, where standard output does
		if _, err := io.WriteString(stdout, x.plan.parset.begin()); err != nil {
			return asWriteError(err)
		}
	}
	if err = x.runRows(); errors.Is(err, cli.ErrNoMoreCommands) {
		err = nil
	}
	if x.cutShort() {
		err = errors.Join(err, x.output.Drain())
	}
	if err != nil {
		return err
	}
	if n := x.failed.Load(); n > 0 {
		x.haltMu.Lock()
		defer x.haltMu.Unlock()
		return cli.ExitCode(x.halter.AtEnd(n))
	}
	return nil
}

// begin does what has to wait for the first row.
func (x *execution) begin(row parallel.Row) error {
	header, err := x.inputs.saved.begin(row)
	if err != nil || header == "" {
		return err
	}
	out, _, finish := x.output.Live(0, "")
	_, err = io.WriteString(out, header)
	return errors.Join(err, finish())
}

// cutShort reports whether the run ended before its inputs did, although the reader of its output is still
// interested.
func (x *execution) cutShort() bool {
	_, halted := x.halted()
	return x.stopper.Writing.Err() == nil && (halted || x.stopper.Feeding.Err() != nil && x.stopper.Running.Err() == nil)
}

// capacity is what so many commands at a time may use of this machine: a core each, or as much as one holds, and whole cores together. Commands that hold several cores get no
// more of them than there are.
func (x *execution) capacity(jobs int) task.Resources {
	r := task.Resources{Cores: task.Count((x.plan.needs.CoresOrOne() * task.Amount(jobs)).Ceil())}
	if x.plan.needs.Cores > task.One {
		r.Cores = min(r.Cores, task.Count(cli.UsableCPUs()))
	}
	if x.plan.needs.Memory > 0 {
		r.Memory = usableMemory()
	}
	return r
}

// procsFor is the GOMAXPROCS of a run. A goroutine that waits for a command is in a system call.
// As long as one place in the Go scheduler is free, the runtime leaves a goroutine its place for the first 10 ms of
// that; with none free, a thread of the runtime wakes every 20 µs to find one to take over, which
// costs a tenth of what a short command does.
func procsFor(jobs int) int {
	return max(runtime.GOMAXPROCS(0), min(2*jobs, 4*runtime.NumCPU()))
}

// takePlaces raises GOMAXPROCS when a second command starts beside the first. It stays: every change stops the whole program.
func (x *execution) takePlaces() {
	x.places.Do(func() { runtime.GOMAXPROCS(procsFor(x.jobs)) })
}

// manyQueued is how many inputs are read ahead to know how many there are: about 100 MB of
// memory.
const manyQueued = 1 << 20

// halts counts the end of a task with this exit code, and reports whether the run halts because of it. From then on
// halted says so; halt follows when the output of the task is written.
func (x *execution) halts(exit int) bool {
	x.haltMu.Lock()
	defer x.haltMu.Unlock()
	return x.halter.Ended(exit)
}

// knowTotal tells the halter how many tasks there are.
func (x *execution) knowTotal(n int64) {
	x.status.total(n)
	x.haltMu.Lock()
	halts := x.halter.Total(n)
	x.haltMu.Unlock()
	if halts {
		x.halt()
	}
}

// halt ends the run as --halt says.
func (x *execution) halt() {
	code, _ := x.halted()
	if x.plan.halt.Now {
		if !x.options.literal && !x.options.asksSemaphore() { // exec has one command, and halts for its exit code
			x.notice("halting: stopping the running commands (--halt %s)", x.options.halt)
		}
		x.stopper.Stop(cli.ExitCode(code))
		return
	}
	x.notice("halting: starting no more commands and waiting for the running ones to finish (--halt %s)", x.options.halt)
	x.stopper.Finish(cli.ExitCode(code))
}

func (x *execution) halted() (int, bool) {
	x.haltMu.Lock()
	defer x.haltMu.Unlock()
	return x.halter.Halted()
}

// notice tells the user something about the run, unless they want it quiet.
func (x *execution) notice(format string, args ...any) {
	fmt.Fprintf(x.notices, "filch: %s\n", carry.Printable(fmt.Sprintf(format, args...)))
}

// complaint is what to say about a command that failed: nothing if it ran, for then
// it has spoken for itself.
func complaint(err error) string {
	var ran *proc.ExitError
	if err == nil || errors.As(err, &ran) && !errors.As(err, new(*proc.Failure)) {
		return ""
	}
	return "filch: " + strings.TrimPrefix(err.Error(), "filch: ")
}

// A pace keeps the starts of commands apart. It is safe for concurrent use.
type pace struct {
	every time.Duration

	mu   sync.Mutex
	next time.Time
}

// wait waits for the caller's turn to start; false if ctx ends first.
func (p *pace) wait(ctx context.Context) bool {
	if p.every == 0 {
		return ctx.Err() == nil
	}
	p.mu.Lock()
	now := time.Now()
	if p.next.Before(now) {
		p.next = now
	}
	mine := p.next
	p.next = mine.Add(p.every)
	p.mu.Unlock()
	timer := time.NewTimer(time.Until(mine))
	defer timer.Stop()
	select {
	case <-timer.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// giveHeld gives the home the next row of a run with --delay. The home has no other one that waits, so that none holds a core until its time has come. The
// caller has feeding.
func (c *client) giveHeld() error {
	if c.due = len(c.held) == 0; c.due {
		return nil
	}
	var i uint64
	i, c.held = c.held[0], c.held[1:]
	c.mu.Lock()
	c.open[i].post = c.at
	c.mu.Unlock()
	return c.at.extend(i)
}

// delayNext has the home get the next row when --delay has passed.
func (c *client) delayNext() {
	time.AfterFunc(c.run.gates.pace.every, func() {
		c.feeding.Lock()
		defer c.feeding.Unlock()
		if c.hasEnded() {
			return
		}
		if err := c.giveHeld(); err != nil {
			c.run.stopper.Stop(err)
		}
	})
}
