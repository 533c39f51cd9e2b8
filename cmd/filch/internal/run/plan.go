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
	runOptions
	timeout parallel.Timeout
	ending  []proc.Ask // how a command is ended; nil: as others
	halt    parallel.HaltRule
	delay   time.Duration
	asks    core.Terms     // what the flags ask for, but for nodes by name
	needs   task.Resources // its needs, with the memory that --mem auto has found
	grow    int            // how often a command starts again with twice its memory
	dir     string         // "" is ours
	parset  *parset        // nil: output is printed as it is
	before  string         // definitions that the shell of each command reads first
}

// plan reads the flags.
func (o runOptions) plan() (*runPlan, error) {
	p := &runPlan{runOptions: o}
	for _, f := range []struct {
		name, value string
		parse       func(string) error
	}{
		{"timeout", o.timeout, func(s string) (err error) { p.timeout, err = parallel.ParseTimeout(s); return }},
		{"term-seq", o.termSeq, func(s string) (err error) { p.ending, err = parseEnding(s); return }},
		{"halt", o.halt, func(s string) (err error) { p.halt, err = parallel.ParseHalt(s); return }},
		{"delay", o.delay, func(s string) (err error) {
			p.delay, err = parallel.ParseDuration(strings.TrimSuffix(s, "auto"))
			return
		}},
		{"parset", o.parset, func(s string) (err error) { p.parset, err = parseParset(s); return }},
		{"workdir", o.workdir, func(s string) (err error) { p.dir, err = o.directory(s); return }},
	} {
		if f.value == "" && !o.given(f.name) {
			continue
		}
		if err := f.parse(f.value); err != nil {
			return nil, fmt.Errorf("--%s: %w", f.name, err)
		}
	}
	if err := p.contradictions(); err != nil {
		return nil, err
	}
	var err error
	if _, p.asks, err = o.asked(); err != nil {
		return nil, err
	}
	p.needs = p.asks.Needs
	return p, errors.Join(p.printOptions.apply(), p.spreadOptions.apply())
}

// contradictions refuses flags that cannot be had together, or not yet.
func (p *runPlan) contradictions() error {
	for _, name := range impliedFlags {
		if p.given(name) && p.flags.Lookup(name).Value.String() == "false" {
			return fmt.Errorf("--%s=false is not supported: use --ungroup or --line-buffer to change how output is grouped", name)
		}
	}
	if err := p.spreadOptions.check(p.given); err != nil {
		return err
	}
	live := p.lineBuffer || p.ungroup
	switch {
	case p.checkPipe() != nil:
		return p.checkPipe()
	case p.given("profile") && !p.speaks().lenient:
		return errors.New("--profile: \"filch run\" does not read profiles: put the flags in a shell alias, or run filch under the name parallel (see docs/parallel.md)")
	case p.hostOptions.check() != nil:
		return p.hostOptions.check()
	case p.inputOptions.check() != nil:
		return p.inputOptions.check()
	case p.retries < 0:
		return fmt.Errorf("--retries: %d must not be negative: give the number of tries per command, or 0 to retry until it succeeds", p.retries)
	case p.home != "" && !p.detached:
		return errors.New("--home applies only to background jobs: add --detach")
	case !p.detached && (p.gang != 0 || p.at != ""):
		return errors.New("--gang and --at apply only to background jobs: add --detach")
	case p.resume && p.joblog == "" && p.results == "":
		return errors.New("--resume needs --joblog, which records the commands that have finished")
	case (p.resumeFailed && (p.results == "" || !p.speaks().lenient) || p.retryFailed) && p.joblog == "":
		return errors.New("--resume-failed and --retry-failed need --joblog, which records the commands that have failed")
	case p.output == cli.OutputJSON && (live || p.tag || p.results != ""):
		return errors.New("--output json already includes each task's inputs and output, so it cannot be used with --tag, --line-buffer, --ungroup or --results")
	case p.parset != nil && (p.results != "" || p.detached):
		return errors.New("parset stores the commands' output in variables, so it cannot be used with --results or --detach")
	case live && p.results != "":
		return errors.New("--line-buffer and --ungroup print output immediately, so they cannot be used with --results")
	case p.ungroup && p.keepOrder && !p.speaks().ungroupWins:
		return errors.New("--ungroup prints output immediately, so it cannot be used with --keep-order: use --line-buffer instead")
	case p.lineBuffer && p.ungroup:
		return errors.New("--line-buffer and --ungroup cannot be used together")
	}
	return nil
}

// wantsTotal reports whether it matters how many inputs there are before all have run.
func (p *runPlan) wantsTotal() bool {
	return p.totalJobs == 0 && (p.bar || p.eta || p.halt.Percent > 0)
}

// directory is that of --workdir for all commands; "" if each has its own, or it is this one.
func (o *runOptions) directory(dir string) (string, error) {
	switch {
	case o.hasManyDirectories():
		return "", nil
	case dir == "...":
		home := filepath.Join(parallelHome(), "tmp")
		if err := os.MkdirAll(home, 0o700); err != nil {
			return "", err
		}
		return os.MkdirTemp(home, "filch-")
	case o.speaks().makesWorkdir:
		if err := os.MkdirAll(dir, 0o777); err != nil {
			return "", err
		}
	}
	return workingDir(dir)
}

// hasManyDirectories reports whether --workdir has replacement strings. The names of columns are not known yet.
func (o *runOptions) hasManyDirectories() bool {
	l, err := o.language(nil, o.speaks())
	if err != nil {
		return false // read reports it
	}
	_, found, err := l.ParseName(o.workdir)
	return found || err != nil || o.given("header") && strings.Contains(o.workdir, "{")
}

// workingDir checks --workdir.
func workingDir(dir string) (string, error) {
	info, err := os.Stat(dir)
	if err == nil && !info.IsDir() {
		err = fmt.Errorf("%s is not a directory", dir)
	}
	return dir, err
}

// dryRun prints the command of every row as a shell would have to be given it. Slots
// are dealt out in turn, as if all commands took equally long.
func dryRun(ctx context.Context, in *intake, o runOptions, p *parset, jobs int, out io.Writer) error {
	w := bufio.NewWriter(out)
	w.WriteString(p.begin())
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
		for range o.shellQuote {
			line = string(parallel.AppendQuoted(nil, strings.TrimSuffix(line, "\n"))) + "\n"
		}
		if in.tags {
			line = in.tagOf(row) + "\t" + line
		}
		if p != nil {
			line = p.assign(row, line)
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
