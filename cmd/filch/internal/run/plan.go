package run

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// A runPlan is what the flags of a run say, read and checked, so that whatever is
// wrong with them is told before anything has run.
type runPlan struct {
	options *runOptions // that it was made from

	timeout          parallel.Timeout
	termSequence     []proc.Ask // how a command is ended; nil: as others
	halt             parallel.HaltRule
	delay            time.Duration
	terms            core.Terms       // what the flags ask for, but for nodes by name
	needs            task.Resources   // its needs, with the memory that --mem auto has found
	memoryRetries    int              // how often a command starts again with twice its memory
	dir              string           // "" is ours
	parset           *parsetFormatter // nil: output is printed as it is
	shellDefinitions string           // definitions that the shell of each command reads first

	setsJobs              bool // the user has chosen how many commands run at a time
	setsNice              bool // the run changes the nice value of this process
	removesTemplateCopies bool // the copies of --template are removed after each command
}

// plan reads the flags.
func (o *runOptions) plan() (*runPlan, error) {
	p := &runPlan{options: o, setsJobs: o.setsJobs(), setsNice: o.isSet("nice"), removesTemplateCopies: o.isSet("cleanup")}
	for _, f := range []struct {
		name, value string
		parse       func(string) error
	}{
		{"timeout", o.job.timeout, func(s string) (err error) { p.timeout, err = parallel.ParseTimeout(s); return }},
		{"term-seq", o.termSeq, func(s string) (err error) { p.termSequence, err = parseTermSeq(s); return }},
		{"halt", o.halt, func(s string) (err error) { p.halt, err = parallel.ParseHalt(s); return }},
		{"delay", o.delay, func(s string) (err error) {
			p.delay, err = parallel.ParseDuration(strings.TrimSuffix(s, "auto"))
			return
		}},
		{"parset", o.print.parset, func(s string) (err error) { p.parset, err = parseParset(s); return }},
		{"workdir", o.job.workdir, func(s string) (err error) { p.dir, err = o.resolveWorkdir(s); return }},
	} {
		if f.value == "" && !o.isSet(f.name) {
			continue
		}
		if err := f.parse(f.value); err != nil {
			return nil, fmt.Errorf("--%s: %w", f.name, err)
		}
	}
	if err := p.checkCompatibility(); err != nil {
		return nil, err
	}
	var err error
	if _, p.terms, err = o.job.parseDemands(); err != nil {
		return nil, err
	}
	p.needs = p.terms.Needs
	return p, errors.Join(p.options.print.exportTmpdir(), p.options.job.exportEnv())
}

// checkCompatibility refuses flags that cannot be had together, or not yet.
func (p *runPlan) checkCompatibility() error {
	o := p.options
	for _, name := range alwaysOnFlags {
		if on := o.alwaysOn[name]; on != nil && !*on {
			return fmt.Errorf("--%s=false is not supported: use --ungroup or --line-buffer to change how output is grouped", name)
		}
	}
	if err := o.job.check(o.isSet); err != nil {
		return err
	}
	live := o.print.lineBuffer || o.print.ungroup
	switch {
	case o.checkPipe() != nil:
		return o.checkPipe()
	case o.isSet("profile") && !o.activeDialect().gnuQuirks:
		return errors.New("--profile: \"filch run\" does not read profiles: put the flags in a shell alias, or run filch under the name parallel (see docs/parallel.md)")
	case o.host.check() != nil:
		return o.host.check()
	case o.input.check() != nil:
		return o.input.check()
	case o.job.retries < 0:
		return fmt.Errorf("--retries: %d must not be negative: give the number of tries per command, or 0 to retry until it succeeds", o.job.retries)
	case o.job.home != "" && !o.detached:
		return errors.New("--home applies only to background jobs: add --detach")
	case !o.detached && (o.job.gangSize != 0 || o.job.startAt != ""):
		return errors.New("--gang and --at apply only to background jobs: add --detach")
	case o.joblog.resume && o.joblog.file == "" && o.print.results == "":
		return errors.New("--resume needs --joblog, which records the commands that have finished")
	case (o.joblog.resumeFailed && (o.print.results == "" || !o.activeDialect().gnuQuirks) || o.joblog.retryFailed) && o.joblog.file == "":
		return errors.New("--resume-failed and --retry-failed need --joblog, which records the commands that have failed")
	case o.print.output == cli.OutputJSON && (live || o.print.tag || o.print.results != ""):
		return errors.New("--output json already includes each task's inputs and output, so it cannot be used with --tag, --line-buffer, --ungroup or --results")
	case p.parset != nil && (o.print.results != "" || o.detached):
		return errors.New("parset stores the commands' output in variables, so it cannot be used with --results or --detach")
	case live && o.print.results != "":
		return errors.New("--line-buffer and --ungroup print output immediately, so they cannot be used with --results")
	case o.print.ungroup && o.print.keepOrder && !o.activeDialect().ungroupOverridesOrder:
		return errors.New("--ungroup prints output immediately, so it cannot be used with --keep-order: use --line-buffer instead")
	case o.print.lineBuffer && o.print.ungroup:
		return errors.New("--line-buffer and --ungroup cannot be used together")
	}
	return nil
}

// needsTotal reports whether it matters how many inputs there are before all have run.
func (p *runPlan) needsTotal() bool {
	return p.options.input.totalJobs == 0 && (p.options.print.progressBar || p.options.print.eta || p.halt.Percent > 0)
}

// resolveWorkdir is that of --workdir for all commands; "" if each has its own, or it is this one.
func (o *runOptions) resolveWorkdir(dir string) (string, error) {
	switch {
	case o.hasWorkdirTemplate():
		return "", nil
	case dir == "...":
		home := filepath.Join(parallelHome(), "tmp")
		if err := os.MkdirAll(home, 0o700); err != nil {
			return "", err
		}
		return os.MkdirTemp(home, "filch-")
	case o.activeDialect().makesWorkdir:
		if err := os.MkdirAll(dir, 0o777); err != nil {
			return "", err
		}
	}
	return checkWorkdir(dir)
}

// hasWorkdirTemplate reports whether --workdir has replacement strings. The names of columns are not known yet.
func (o *runOptions) hasWorkdirTemplate() bool {
	l, err := o.input.buildLanguage(nil, o.activeDialect())
	if err != nil {
		return false // read reports it
	}
	_, found, err := l.ParseName(o.job.workdir)
	return found || err != nil || o.isSet("header") && strings.Contains(o.job.workdir, "{")
}

// checkWorkdir checks --workdir.
func checkWorkdir(dir string) (string, error) {
	info, err := os.Stat(dir)
	if err == nil && !info.IsDir() {
		err = fmt.Errorf("%s is not a directory", dir)
	}
	return dir, err
}

// dryRun prints the command of every row as a shell would have to be given it. Slots
// are dealt out in turn, as if all commands took equally long.
func dryRun(ctx context.Context, in *runInputs, o *runOptions, p *parsetFormatter, jobs int, out io.Writer) error {
	w := bufio.NewWriter(out)
	w.WriteString(p.preamble())
	for ctx.Err() == nil {
		row, err := in.rows.Next()
		if err != nil {
			flushErr := w.Flush()
			if err == io.EOF {
				err = asWriteError(flushErr)
			}
			return err
		}
		row.Free()
		row.Slot = int((row.Seq-1)%uint64(jobs)) + 1
		line := in.template.Line(row) + "\n"
		for range o.host.shellQuote {
			line = string(parallel.AppendQuoted(nil, strings.TrimSuffix(line, "\n"))) + "\n"
		}
		if in.tagsOutput {
			line = in.tagOf(row) + "\t" + line
		}
		if p != nil {
			line = p.assignment(row, line)
		}
		if _, err := w.WriteString(line); err != nil {
			return asWriteError(err)
		}
	}
	return context.Cause(ctx)
}

func asWriteError(err error) error {
	if err == nil {
		return nil
	}
	return &parallel.WriteError{Stream: "standard output", Err: err}
}
