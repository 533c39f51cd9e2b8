package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/node/control"
)

// newLogsCmd is `filch logs`.
func newLogsCmd() *cobra.Command {
	var (
		local  localNode
		shown  outputsShown
		follow bool
	)
	c := &cobra.Command{
		Use:   "logs [flags] job[/tasks]…",
		Short: "Print what the tasks of a job have printed",
		Long: `Print what the tasks of a job have printed so far, each task's output in one piece: first of those that have
ended, in that order, then of those that run. TASKS are indices from 0, as in 3.7/12 or last/0,4-7; without them it is
all tasks. ` + selectorHelp + `

With --follow, print what the commands print while they run, line by line; --tag tells several apart, and with
--keep-order each output appears when its task has ended. When a command is started again, a line says so.

The node keeps 64 KiB of each stream of a task: of more, the beginning and the end.

The exit code is 0 if the outputs were printed, however the tasks ended, and 255 if not.`,
		Example: `  filch logs 3.7
  filch logs -f 3.7
  filch logs -k --tag 3.7/10-20
  filch logs --state failed last`,
		Args:              arguments(1, math.MaxInt, "which job"),
		ValidArgsFunction: local.completeJobs(0),
		RunE: func(c *cobra.Command, args []string) error {
			shown.lines = true
			client, err := local.find(contextOf(c))
			if err != nil {
				return err
			}
			jobs, err := pickJobs(contextOf(c), client, args, nil)
			for _, j := range jobs {
				if err == nil {
					_, err = shown.print(c, client, "logs", j, follow)
				}
			}
			return explainIfRun("logs", args, err)
		},
	}
	shown.states.register(c, "only of tasks in one of these `STATES`, such as failed; with --follow, when they have ended")
	c.Flags().BoolVarP(&follow, "follow", "f", false, "go on until all these tasks have ended, also after a restart of the node")
	shown.register(c)
	local.register(c)
	return c
}

// runWord matches [NODE/]RUN[/NUMBER], with the ID of a run as tables show it.
var runWord = regexp.MustCompile(`^((?:[^/]+/)?run-[0-9a-f]{8,32})(/[0-9]+)?$`)

// explainIfRun replaces the error of a verb that prints outputs, if one of its words names a run and no job.
func explainIfRun(verb string, words []string, err error) error {
	if err == nil || errors.As(err, new(exitCode)) {
		return err
	}
	for _, word := range words {
		if m := runWord.FindStringSubmatch(word); m != nil {
			return fmt.Errorf("%s: %s is a run: its output went to its terminal, and no node keeps it; \"filch explain %[2]s%s\" shows where and how the task ended", verb, m[1], cmp.Or(m[2], "/1"))
		}
	}
	return err
}

// newAttachCmd is `filch attach`.
func newAttachCmd() *cobra.Command {
	var (
		local localNode
		shown outputsShown
	)
	c := &cobra.Command{
		Use:   "attach [flags] job",
		Short: "Follow a job as if \"filch run\" had started it",
		Long: `Print what a job's tasks have printed and will print, and end with the job: the exit code is the number of tasks that
failed or were cancelled, 101 if more than 100, 255 if filch failed. The node keeps 64 KiB of each stream of a task.

An output appears when its command has ended; with --line-buffer or --ungroup, while the command runs.

Ctrl-C ends the attachment only, with exit code 130; the job goes on. So it does after a restart of the node, and the
attachment with it.`,
		Example: `  job=$(filch run --detach gzip -9k {} ::: *.log)
  filch attach $job`,
		Args:              arguments(1, 1, "which job"),
		ValidArgsFunction: local.completeJobs(1),
		RunE: func(c *cobra.Command, args []string) error {
			switch {
			case shown.lines && shown.pieces:
				return errors.New("--line-buffer and --ungroup: give one of them")
			case shown.keepOrder && (shown.lines || shown.pieces):
				return errors.New("--line-buffer and --ungroup print at once: leave out --keep-order")
			}
			client, err := local.find(contextOf(c))
			if err != nil {
				return err
			}
			job, err := pickOne(contextOf(c), client, args[0])
			if err != nil {
				return explainIfRun("attach", args, err)
			}
			if job.slash {
				return fmt.Errorf("attach: %q are tasks: name the job %s, or use \"filch logs -f\"", args[0], job.name)
			}
			failed, err := shown.print(c, client, "attach", job, true)
			if err == nil && failed > 0 {
				err = exitCode(parallel.ExitCode(failed))
			}
			return explainIfRun("attach", args, err)
		},
	}
	c.Flags().BoolVar(&shown.lines, "line-buffer", false, "print each line as soon as it is complete")
	c.Flags().BoolVarP(&shown.pieces, "ungroup", "u", false, "print everything at once; the outputs of several commands may mix within a line")
	shown.register(c)
	local.register(c)
	return c
}

// outputsShown are the flags that say how outputs appear.
type outputsShown struct {
	keepOrder, tag bool
	lines, pieces  bool // while commands run
	states         stateList
}

func (o *outputsShown) register(c *cobra.Command) {
	c.Flags().BoolVarP(&o.keepOrder, "keep-order", "k", false, "print in the order of the tasks")
	c.Flags().BoolVar(&o.tag, "tag", false, "put the index of the task and a TAB before each line")
}

// wanted returns the tasks of a picked job.
func (p *picked) wanted(verb string) (tasks control.Tasks, err error) {
	if tasks, err = control.ParseTasks(p.tasks); err == nil && p.slash && p.tasks == "" {
		err = errNoTasks
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %s/%s: %w", verb, p.name, p.tasks, err)
	}
	return tasks, nil
}

// print prints the outputs of a job's tasks: those that are there, or with follow all. It returns how many of the tasks were not done.
func (o *outputsShown) print(c *cobra.Command, client *control.Client, verb string, job picked, follow bool) (failed int64, err error) {
	tasks, err := job.wanted(verb)
	if err != nil {
		return 0, err
	}
	ctx := contextOf(c)
	link, err := linkJob(ctx, client, verb, job, c.ErrOrStderr())
	if err != nil {
		return 0, err
	}
	if last := link.job.Tasks - 1; len(tasks) > 0 && tasks[len(tasks)-1].Last > last {
		return 0, fmt.Errorf("%s: job %s has tasks 0 to %d, and not all of %s", verb, job.name, last, job.tasks)
	}
	s := newStopper(ctx)
	s.onSignals(filchRun, io.Discard)
	defer s.finish(nil)
	one := tasks.Rank(link.job.Tasks) == 1
	arrange := parallel.Arrange{KeepOrder: o.keepOrder && !one, Tag: o.tag, Pieces: o.pieces || one && verb != "attach"}
	out := parallel.NewSequencer(s.untilAbandoned(c.OutOrStdout(), os.Stdout), s.untilAbandoned(c.ErrOrStderr(), os.Stderr), arrange)
	defer out.Close()
	shown := outputs{link: link, tasks: tasks, to: out, states: o.states, running: make(map[int]*runningOutput)}
	if follow {
		failed, err = shown.follow(s.feed, (o.lines || o.pieces) && !arrange.KeepOrder && len(o.states) == 0)
	} else {
		failed, err = shown.soFar(s.feed)
	}
	if broken := out.Drain(); !errors.Is(err, broken) {
		err = errors.Join(err, broken)
	}
	err = s.outcome(err)
	if errors.As(context.Cause(s.feed), new(signalled)) && verb == "attach" {
		fmt.Fprintf(c.ErrOrStderr(), "filch: the job goes on: \"filch attach %s\" follows it again, \"filch cancel %[1]s\" ends it\n", job.name)
	}
	return failed, err
}

var errNoTasks = errors.New("there are no tasks after the slash")

// printed is what a task has printed, as the output of the row with number seq.
func printed(t *control.Output, seq int) parallel.Output {
	o := parallel.Output{Seq: uint64(seq), Tag: fmt.Sprint(t.Index), Stdout: kept(t.Stdout), Stderr: kept(t.Stderr)}
	if t.Reason != "" {
		o.Note = "filch: " + strings.TrimPrefix(t.Reason, "filch: ")
	} else if t.Dropped && t.StdoutMissing+t.StderrMissing == 0 { // else the streams contain a line about it
		o.Note = fmt.Sprintf("filch: the output of task %d is not kept any more: it had %d bytes on standard output and %d on standard error", t.Index, t.StdoutBytes, t.StderrBytes)
	}
	return o
}

// kept is an output in memory.
type kept []byte

// Len implements parallel.Stream.
func (k kept) Len() int64 { return int64(len(k)) }

// WriteTo implements parallel.Stream.
func (k kept) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write(k)
	return int64(n), err
}

// Close implements parallel.Stream.
func (kept) Close() error { return nil }
