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
	options      *runOptions // those of plan
	plan         *runPlan
	commandWords []string     // the command, word by word
	memoryPeaks  *peaks.Peaks // with --mem auto
	shell        *shell.Shell
	inputs       *runInputs         // its rows are used by feedAll only
	maxJobs      int                // at once, at most
	jobsForCPUs  func(cpus int) int // what jobs is with so many usable CPUs
	stopper      *cli.Stopper

	runCommand     func(context.Context, proc.Command) proc.Result
	streams        streams // of filch, for commands that print there themselves
	output         *parallel.Sequencer
	notices        io.Writer
	stderr         io.Writer       // standard error, beside the status
	slots          *parallel.Slots // nil if the template does not ask
	timeouts       *timeoutTracker
	joblog         *joblog
	listRequests   chan os.Signal // asks for the commands that run; nil: there is no such signal
	status         *statusLine
	latestLines    *parallel.Latest // nil: commands have no lines of their own on the terminal
	liveOutput     *liveOutput      // what the command of filch exec has printed so far; nil: outputs are printed as a whole
	gates          startGates
	failedCount    atomic.Int64
	runningCount   atomic.Int32 // commands that run
	raiseProcsOnce sync.Once    // for raiseMaxProcs
	distributor    *distributor // nil: the run is on its own

	node         sessionDialer            // of this machine, which counts the commands that run here; nil: there is none
	foreignNodes *control.NotRunningError // nodes of this machine that a run on its own could not ask; nil: none

	haltMu sync.Mutex // guards halter
	halter *parallel.Halter
}

// startGates are the conditions that hold a command back although it has a core.
type startGates struct {
	pacer     startPacer          // for --delay
	throttle  *throttle.Throttle  // for --load, --memfree and similar flags
	suspender *throttle.Suspender // nil: commands are not stopped for want of memory
	prompter  prompter            // for --interactive
}

// setUpAndExecute runs the command of every row and returns when all have ended, or
// when the run was stopped, and with it every command that was running.
func setUpAndExecute(x *execution, std streams) error {
	if x.plan.setsNice {
		if err := setNice(x.options.job.demands.Nice); err != nil {
			return fmt.Errorf("--nice: %w", err)
		}
	}
	runner, err := x.options.runner, error(nil)
	if runner == nil {
		if runner, err = proc.New(proc.Config{Notice: func(why string) { x.notice("%s", why) }, Ending: x.plan.termSequence}); err != nil {
			return err
		}
		defer runner.Close()
		runner.WarmUp()
		defer forwardJobControl(runner)()
	}
	x.runCommand, x.streams = runner.Run, std
	if x.options.literal {
		x.liveOutput = newLiveOutput(std)
	}
	if x.memoryPeaks = x.options.job.memoryPeaks(); x.memoryPeaks != nil {
		x.plan.memoryRetries = x.memoryPeaks.Give(&x.plan.needs, x.programName())
		defer x.memoryPeaks.Save()
	}
	if x.joblog, err = x.plan.openJoblog(); err != nil {
		return err
	}
	defer x.joblog.close()
	if x.distributor, err = newDistributor(x.stopper.Feeding, x, runner); err != nil {
		return err
	}
	defer x.distributor.close()
	if x.options.runner == nil && len(listSignals) > 0 {
		x.listRequests = make(chan os.Signal, 1)
		signal.Notify(x.listRequests, listSignals...)
		defer signal.Stop(x.listRequests)
	}
	x.status = x.startStatusLine(std.err)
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
	x.timeouts = newTimeoutTracker(x.plan.timeout)
	halt := x.plan.halt
	halt.AllWell = x.options.activeDialect().haltDoneExitCode
	x.halter = parallel.NewHalter(halt)
	x.gates.pacer.interval = x.plan.delay
	x.stderr = x.status.wrapWriter(stderr)
	if x.options.print.latestLine && x.options.print.lineBuffer && render.IsTerminal(x.streams.out) {
		x.latestLines = parallel.NewLatest(x.status.wrapWriter(stdout), func() (int, int) { return render.TerminalSize(x.streams.out) })
		if render.IsTerminal(x.streams.err) {
			x.stderr = x.latestLines.Beside(x.stderr)
		}
	}
	x.notices = x.stderr
	if x.options.quiet {
		x.notices = io.Discard
	}
	var err error
	if x.gates.throttle, err = x.options.throttle.NewThrottle(cli.UsableCPUs(), x.notice); err != nil {
		return err
	}
	x.gates.suspender = x.options.throttle.NewSuspender()
	x.output = parallel.NewSequencer(x.status.wrapWriter(x.inputs.results.outputWriter(stdout)), x.stderr,
		parallel.Arrange{KeepOrder: x.options.print.keepOrder, Tag: x.inputs.tagsOutput && x.plan.parset == nil, TagReturns: x.options.activeDialect().tagsAfterCR})
	defer x.output.Close()
	defer x.inputs.results.close()
	if x.liveOutput != nil {
		x.liveOutput.writers, x.liveOutput.onWriteError = [2]io.Writer{x.status.wrapWriter(stdout), x.stderr}, func(err error) { x.stopper.Stop(asWriteError(err)) }
	}

	if x.plan.parset != nil { // writing nothing fails, too, where standard output does
		if _, err := io.WriteString(stdout, x.plan.parset.preamble()); err != nil {
			return asWriteError(err)
		}
	}
	if err = x.runRows(); errors.Is(err, cli.ErrNoMoreCommands) {
		err = nil
	}
	if x.wasCutShort() {
		err = errors.Join(err, x.output.Drain())
	}
	if err != nil {
		return err
	}
	if n := x.failedCount.Load(); n > 0 {
		x.haltMu.Lock()
		defer x.haltMu.Unlock()
		return cli.ExitCode(x.halter.AtEnd(n))
	}
	return nil
}

// writeResultsHeader does what has to wait for the first row.
func (x *execution) writeResultsHeader(row parallel.Row) error {
	header, err := x.inputs.results.openTable(row)
	if err != nil || header == "" {
		return err
	}
	out, _, finish := x.output.Live(0, "")
	_, err = io.WriteString(out, header)
	return errors.Join(err, finish())
}

// wasCutShort reports whether the run ended before its inputs did, although the reader of its output is still
// interested.
func (x *execution) wasCutShort() bool {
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

// maxProcsFor is the GOMAXPROCS of a run. A goroutine that waits for a command is in a system call.
// As long as one place in the Go scheduler is free, the runtime leaves a goroutine its place for the first 10 ms of
// that; with none free, a thread of the runtime wakes every 20 µs to find one to take over, which
// costs a tenth of what a short command does.
func maxProcsFor(jobs int) int {
	return max(runtime.GOMAXPROCS(0), min(2*jobs, 4*runtime.NumCPU()))
}

// raiseMaxProcs raises GOMAXPROCS when a second command starts beside the first. It stays: every change stops the whole program.
func (x *execution) raiseMaxProcs() {
	x.raiseProcsOnce.Do(func() { runtime.GOMAXPROCS(maxProcsFor(x.maxJobs)) })
}

// maxReadAheadForTotal is how many inputs are read ahead to know how many there are: about 100 MB of
// memory.
const maxReadAheadForTotal = 1 << 20

// countForHalt counts the end of a task with this exit code, and reports whether the run halts because of it. From then on
// halted says so; halt follows when the output of the task is written.
func (x *execution) countForHalt(exit int) bool {
	x.haltMu.Lock()
	defer x.haltMu.Unlock()
	return x.halter.Ended(exit)
}

// setTotal tells the halter how many tasks there are.
func (x *execution) setTotal(n int64) {
	x.status.setTotal(n)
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
		if !x.options.literal && !x.options.usesSemaphore() { // exec has one command, and halts for its exit code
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

// failureMessage is what to say about a command that failed: nothing if it ran, for then
// it has spoken for itself.
func failureMessage(err error) string {
	var ran *proc.ExitError
	if err == nil || errors.As(err, &ran) && !errors.As(err, new(*proc.Failure)) {
		return ""
	}
	return "filch: " + strings.TrimPrefix(err.Error(), "filch: ")
}

// A pace keeps the starts of commands apart. It is safe for concurrent use.
type startPacer struct {
	interval time.Duration

	mu        sync.Mutex
	nextStart time.Time
}

// wait waits for the caller's turn to start; false if ctx ends first.
func (p *startPacer) wait(ctx context.Context) bool {
	if p.interval == 0 {
		return ctx.Err() == nil
	}
	p.mu.Lock()
	now := time.Now()
	if p.nextStart.Before(now) {
		p.nextStart = now
	}
	mine := p.nextStart
	p.nextStart = mine.Add(p.interval)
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

// releaseDelayedRow gives the home the next row of a run with --delay. The home has no other one that waits, so that none holds a core until its time has come. The
// caller has feeding.
func (c *client) releaseDelayedRow() error {
	if c.delayElapsed = len(c.delayedRows) == 0; c.delayElapsed {
		return nil
	}
	var i uint64
	i, c.delayedRows = c.delayedRows[0], c.delayedRows[1:]
	c.mu.Lock()
	c.unfinished[i].session = c.currentSession
	c.mu.Unlock()
	return c.currentSession.addRow(i)
}

// scheduleNextRow has the home get the next row when --delay has passed.
func (c *client) scheduleNextRow() {
	time.AfterFunc(c.run.gates.pacer.interval, func() {
		c.feedMu.Lock()
		defer c.feedMu.Unlock()
		if c.hasStoppedStarting() {
			return
		}
		if err := c.releaseDelayedRow(); err != nil {
			c.run.stopper.Stop(err)
		}
	})
}
