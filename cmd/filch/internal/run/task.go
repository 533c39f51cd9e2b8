package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/internal/shell"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// exitSkipped is what the job log has for a row that an expression leaves out, as with parallel.
const exitSkipped = -2

// A finished is a task that has ended, with what was tried last.
type finished struct {
	row      parallel.Row
	line     string
	result   proc.Result
	attempts int
	leash    *proc.Leash // that its command runs on; nil: none
	used     *proc.Used  // what its command uses; nil: it is not measured
	late     bool        // its time was up
	skipped  bool        // an expression has left it out, so it did not run
	counted  bool        // --halt has counted it
	halts    bool        // and halts the run because of it

	link       *session.Job // the job at the node that has the row; nil: no node has it
	beforeHalt func()       // reports the end to the home; nil: the home has it already

	// Of a task that may have run elsewhere.
	host           string          // "" is here
	sent           int64           // bytes that travelled there
	detail         string          // how it failed, as package command tells it
	stdout, stderr parallel.Stream // in place of the result's; nil: those
}

// streams are what the command printed.
func (f *finished) streams() (stdout, stderr parallel.Stream) {
	if f.stdout != nil {
		return f.stdout, f.stderr
	}
	return f.result.Stdout, f.result.Stderr
}

func (f *finished) discard() {
	stdout, stderr := f.streams()
	stdout.Close()
	stderr.Close()
}

// pass says that a row will print nothing, so that others do not wait for it.
func (x *execution) pass(row parallel.Row) {
	if x.options.print.keepOrder {
		x.output.Put(parallel.Output{Seq: row.Seq}) // the one that broke the output has said so
		x.log.pass(row.Seq)
	}
}

// unmade is the result of a row that cannot be made a command.
func unmade(err error) proc.Result {
	return proc.Result{Outcome: task.Outcome{State: task.Failed, Exit: proc.ExitFilchFailed, Err: err}, Start: time.Now()}
}

func (x *execution) attemptOnce(ctx context.Context, c proc.Command, f *finished) {
	x.timed(ctx, f, func(ctx context.Context) proc.Result { return x.perform(ctx, c, f) })
}

// timed has a command run for no longer than --timeout allows.
func (x *execution) timed(ctx context.Context, f *finished, perform func(context.Context) proc.Result) {
	timed, end := x.times.begin(ctx, f.leash)
	f.result = perform(timed)
	var late timedOut
	f.late = f.result.State == task.Cancelled && errors.As(context.Cause(timed), &late)
	end(f.result.State != task.Cancelled)
	if f.late {
		f.result.State, f.result.Exit = task.Failed, cli.ExitTimedOut
		f.result.Err = fmt.Errorf("task %d %w: %s", f.row.Seq, late, abbreviated(f.line))
	}
}

// commit tells the world about a task: its results, the log, its output, and
// the halter, which decides whether the run goes on.
func (x *execution) commit(f finished) error {
	x.shown.settle(&f)
	failed := f.result.State != task.Done
	if failed {
		x.failed.Add(1)
	}
	if failed && f.link != nil && !x.options.job.private {
		f.link.Failed(f.row.Seq-1, f.line)
	}
	x.peaks.Add(x.program(), f.result.Usage.MaxMemory)
	o := parallel.Output{Seq: f.row.Seq, Note: complaint(f.result.Err), Tag: x.inputs.tagOf(f.row), Color: x.options.print.colorOf(f.row.Seq, failed)}
	o.Stdout, o.Stderr = f.streams()
	entry := f.entry()
	if f.skipped {
		f.discard()
		o.Stdout, o.Stderr = nil, nil
	}
	if x.options.print.showCommand > 0 && o.Stdout != nil && x.options.print.output != cli.OutputJSON && !x.options.print.lineBuffer && !x.options.print.ungroup {
		o.Stdout = parallel.Headed{Head: f.line + "\n", Stream: o.Stdout}
	}
	if x.options.print.files && o.Stdout != nil && x.inputs.saved == nil {
		name, err := toFile(o.Stdout)
		if err != nil {
			return err
		}
		o.Stdout.Close()
		o.Stdout = outputStream{inlineBlob(name + "\n")}
	}
	if x.inputs.saved != nil && !f.skipped {
		record, err := x.inputs.saved.save(f.row, entry, o.Tag, o.Stdout, o.Stderr)
		f.discard()
		o.Stdout, o.Stderr = nil, nil
		if err != nil {
			return err
		}
		if x.options.print.files && x.inputs.saved.Table == "" {
			record = x.inputs.saved.nameOf(f.row) + "\n"
		}
		if record != "" {
			o.Stdout, o.Color = outputStream{inlineBlob(record)}, ""
		}
	}
	if x.options.print.output == cli.OutputJSON {
		record, err := f.record()
		if err != nil {
			return err
		}
		o.Stdout, o.Stderr, o.Note = record, nil, ""
	}
	if err := x.log.add(entry); err != nil {
		f.discard()
		return err
	}
	if x.plan.parset != nil && !f.skipped {
		if err := x.plan.parset.output(f.row, &o, x.inputs.tags); err != nil {
			return err
		}
	}
	if err := x.output.Put(o); err != nil {
		return err
	}
	if f.halts || !f.counted && x.halts(f.exit(x.options.speaks().lateExit)) {
		if f.beforeHalt != nil {
			f.beforeHalt()
		}
		x.halt()
		if x.plan.halt.Now && !x.options.asksSemaphore() { // there it stands for the exit code
			f.result.EndRest()
		}
	}
	return nil
}

// commitHere commits a row whose command ran in this process. If the row halts the run, the home gets its end first: a halt cancels the job, and the home
// ignores ends that come later.
func (c *client) commitHere(u *underway, f finished, end core.Finished) error {
	c.mu.Lock()
	f.link = u.post.link
	c.mu.Unlock()
	f.beforeHalt = func() {
		c.mu.Lock()
		report := u.end
		end.Piece, end.Owner = u.piece, true
		u.end, c.ended = nil, true // the core that becomes free starts nothing
		c.mu.Unlock()
		if report != nil {
			report(steal.End{Finished: end})
		}
	}
	return c.run.commit(f)
}

// exit is the exit code of a command, 128+n after a signal, and late if its time was up.
func (f *finished) exit(late int) int {
	switch {
	case f.result.State == task.Done:
		return 0
	case f.late:
		return late
	case f.result.Signal != 0:
		return 128 + f.result.Signal
	}
	return max(1, f.result.Exit)
}

// entry is the line of the job log.
func (f *finished) entry() parallel.Entry {
	stdout, _ := f.streams()
	e := parallel.Entry{
		Seq: f.row.Seq, Host: cmp.Or(f.host, hereHost), Start: f.result.Start, Took: f.result.Wall, Sent: f.sent, Received: stdout.Len(),
		Exit: f.result.Exit, Signal: f.result.Signal, Command: f.line,
	}
	if f.skipped {
		e.Exit = exitSkipped
	}
	if f.late {
		e.Exit, e.Signal = -1, int(syscall.SIGTERM) // as parallel tells it
	}
	return e
}

// record is the line of --output json. It takes the streams.
func (f *finished) record() (parallel.Stream, error) {
	r := parallel.Record{
		Seq: f.row.Seq, Inputs: f.row.Columns, Command: f.line, State: f.result.State.String(), Host: cmp.Or(f.host, hereHost),
		Exit: f.result.Exit, Signal: f.result.Signal, Attempts: f.attempts, Start: parallel.JSONTime(f.result.Start),
		Wall: f.result.Wall.Seconds(), User: f.result.Usage.User.Seconds(), System: f.result.Usage.System.Seconds(),
		Memory: f.result.Usage.MaxMemory, Reason: strings.TrimPrefix(complaint(f.result.Err), "filch: "),
	}
	switch {
	case f.late:
		r.State, r.Signal = command.Timeout, int(syscall.SIGTERM) // as in the job log, wherever it ran
	case f.detail == command.OutOfMemory, errors.As(f.result.Err, new(*proc.MemoryError)):
		r.State = command.OutOfMemory
	}
	stdout, stderr := f.streams()
	return parallel.RecordStream(r, stdout, stderr)
}

func discard(r proc.Result) {
	r.Stdout.Close()
	r.Stderr.Close()
}

// abbreviated is the start of a command line.
func abbreviated(line string) string { return task.Clip(line, 200) }

// wishedSlot is the slot that a row gets if commands start one by one: its own number for
// the first ones.
func (x *execution) wishedSlot(seq uint64) int {
	if seq <= uint64(x.jobs) {
		return int(seq)
	}
	return 0
}

// announce prints the command of a row on standard error, with --verbose.
func (x *execution) announce(line string) {
	if x.options.print.verbose {
		fmt.Fprintln(x.errors, line)
	}
}

// command is what to execute for a row whose line is line.
func (x *execution) command(row parallel.Row, line string) (proc.Command, error) {
	for _, v := range row.Columns {
		if strings.IndexByte(v, 0) >= 0 {
			return proc.Command{}, fmt.Errorf("task %d: the input contains a NUL byte, which cannot be passed to a command: use -0 if NUL separates the inputs", row.Seq)
		}
	}
	c := x.shell.Command(shell.WordsOf(x.inputs.template, row, line), line)
	if x.plan.before != "" {
		c = x.shell.Command(nil, x.shell.WithDefinitions(x.plan.before, line))
	}
	c.Also = x.variables(&row)
	var err error
	if c.Dir, err = x.directoryOf(row); err != nil {
		return c, err
	}
	if err := x.inputs.writeCopies(row); err != nil {
		return c, err
	}
	c.Task, c.Job = task.ID(row.Seq), x.options.jobName
	c.Give(&x.plan.needs, x.supplies())
	c.Grow = x.plan.grow
	return c, nil
}

// variables are those that tell a command about its row: with the rules of GNU parallel, if the command names them, or with --process-slot-var.
func (x *execution) variables(row *parallel.Row) (env []string) {
	if x.options.speaks().variables || x.inputs.template.UsesVariables() {
		env = []string{
			"PARALLEL_SEQ=" + strconv.FormatUint(row.Seq, 10), "PARALLEL_JOBSLOT=" + strconv.Itoa(max(1, row.Slot)), // a peer's command has no slot of its own
			"PARALLEL_PID=" + strconv.Itoa(os.Getpid()), "PARALLEL_SSHLOGIN=:", "PARALLEL_SSHHOST=:",
		}
	}
	if x.options.slotVariable != "" {
		env = append(env, x.options.slotVariable+"="+strconv.Itoa(row.Slot-1))
	}
	return env
}

// directoryOf is where the command of a row runs; "" is here.
func (x *execution) directoryOf(row parallel.Row) (string, error) {
	if x.inputs.dir == nil {
		return x.plan.dir, nil
	}
	dir := x.inputs.dir.Line(row)
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return "", fmt.Errorf("--workdir: %w", err)
	}
	return dir, nil
}

// perform runs c: its output is captured, or goes out while it runs.
func (x *execution) perform(ctx context.Context, c proc.Command, f *finished) proc.Result {
	if x.atOnce.Add(1) > 1 {
		x.takePlaces()
	}
	defer x.atOnce.Add(-1)
	if f.row.Stdin != nil {
		in, err := f.row.Stdin.Open()
		if err != nil {
			return unmade(fmt.Errorf("task %d: cannot open its standard input: %w", f.row.Seq, err))
		}
		defer in.Close()
		c.Stdin, c.Foreground = in, render.IsTerminal(in) // else the terminal stops it when it reads
	}
	defer x.options.terminal.giveTerminal(&c).Close()
	c.Leash, c.Used = f.leash, f.used
	if x.gates.suspender != nil {
		leash, end := x.gates.suspender.Begin()
		defer end()
		c.Leash = leash
	}
	head := ""
	if x.options.print.showCommand > 0 {
		head = f.line + "\n"
	}
	switch {
	case x.options.print.ungroup:
		if head != "" { // a device may refuse to take nothing, too
			if _, err := io.WriteString(x.streams.out, head); err != nil {
				x.stopper.Stop(asWriteError(err))
			}
		}
		c.Stdout, c.Stderr = x.streams.out, x.streams.err
	case x.options.print.lineBuffer:
		var finish func() error
		c.Stdout, c.Stderr, finish = x.output.Live(f.row.Seq, x.inputs.tagOf(f.row))
		if x.latest != nil {
			finish = x.showLatest(&c, f.row, finish)
		}
		io.WriteString(c.Stdout, head) // an error comes again at the end
		result := x.runCommand(ctx, c)
		if err := finish(); err != nil {
			x.stopper.Stop(err)
		}
		return result
	}
	defer x.shown.follow(&c)()
	return x.runCommand(ctx, c)
}

// showLatest has c print on its line of the terminal, and on standard error only if that goes elsewhere. It returns what to call at the end of c, which is finish and more.
func (x *execution) showLatest(c *proc.Command, row parallel.Row, finish func() error) func() error {
	tag := ""
	if x.inputs.tags {
		tag = x.inputs.tagOf(row) + "\t"
	}
	line, end := x.latest.Command(x.options.print.colorOf(row.Seq, false), tag)
	c.Stdout = line
	if render.IsTerminal(x.streams.err) {
		c.Stderr = line
	}
	return func() error { return errors.Join(end(), finish()) }
}
