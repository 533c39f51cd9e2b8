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

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/internal/selector"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/internal/control"
)

// newLogsCmd returns the command "filch logs".
func newLogsCmd() *cobra.Command {
	var (
		local  cli.LocalNode
		shown  outputOptions
		follow bool
	)
	c := &cobra.Command{
		Use:   "logs [flags] job[/tasks]…",
		Short: "Print the output of a job's tasks",
		Long: `Print the output that a job's tasks have written so far, one task at a time. Finished tasks come
first, in the order in which they finished, followed by running tasks.

` + selector.Help + ` To select tasks, add their numbers, counted from 0, as in 3.7/12 or last/0,4-7.

With --follow, filch prints each line while the commands run, and prints a notice if a command restarts. Add --tag
to see which task wrote each line, or --keep-order to print each task's output only when the task has finished.

If you select several tasks, the output of each failed task is followed by a line on standard error that names the
task and its command.

The job's home node stores the whole output on its disk, up to the total that you set with "filch up --outputs". If
a part of the output is missing, filch prints a notice on standard error. The output of a cancelled task ends
just before its cancellation, which a notice also says.

The exit code is 0 if the whole output was printed, even if tasks failed or were cancelled, and ` + fmt.Sprint(parallel.ExitError) + ` otherwise.`,
		Example: `  filch logs 3.7
  filch logs -f 3.7
  filch logs -k --tag 3.7/10-20
  filch logs --state failed last`,
		Args:              cli.Arguments(1, math.MaxInt, "a job"),
		ValidArgsFunction: local.CompleteJobs(0),
		RunE: func(c *cobra.Command, args []string) error {
			shown.lineBuffer = true
			client, err := local.Find(cli.ContextOf(c))
			if err != nil {
				return err
			}
			defer client.ReuseConnections()()
			jobs, err := selector.Resolve(cli.ContextOf(c), client, args, nil)
			shown.hasSeveralJobs = len(jobs) > 1
			var incomplete error
			for _, j := range jobs {
				if err == nil {
					_, err = shown.print(c, client, "logs", j, follow)
				}
				if errors.Is(err, errIncompleteOutput) { // the other jobs can still be printed
					incomplete, err = err, nil
				}
			}
			err = cmp.Or(err, incomplete)
			return explainRunIsNotJob("logs", args, err)
		},
	}
	shown.states.Register(c,
		"print only the output of tasks in these comma-separated `STATES`, such as failed; with --follow, print it "+
			"when each task finishes")
	c.Flags().BoolVarP(&follow, "follow", "f", false,
		"keep printing new output until all selected tasks have finished, even if the node restarts")
	shown.register(c)
	local.Register(c)
	return c
}

// runRefPattern matches a reference to a run or to one of its tasks, [NODE/]RUN[/NUMBER], as tables show it.
var runRefPattern = regexp.MustCompile(`^((?:[^/]+/)?run-[0-9a-f]{8,32})(/[0-9]+)?$`)

// explainRunIsNotJob replaces err with a clearer error if one of the arguments in words names a run. Nodes store only
// the output of submitted jobs, so "filch logs" and "filch attach" cannot show a run.
func explainRunIsNotJob(verb string, words []string, err error) error {
	if err == nil || errors.As(err, new(cli.ExitCode)) {
		return err
	}
	for _, word := range words {
		if m := runRefPattern.FindStringSubmatch(word); m != nil {
			return fmt.Errorf("%s: %s is a run, not a submitted job, so its output went to its terminal and was not stored; \"filch explain %[2]s%s\" shows where and how the task ended", verb, m[1], cmp.Or(m[2], "/1"))
		}
	}
	return err
}

// newAttachCmd returns the command "filch attach".
func newAttachCmd() *cobra.Command {
	var (
		local cli.LocalNode
		shown outputOptions
	)
	c := &cobra.Command{
		Use:   "attach [flags] job",
		Short: "Follow a job's output and exit when the job finishes",
		Long: `Print a job's output and exit when the job finishes, as if you had started it with "filch run". Each
task's output appears when the task finishes, or while it runs if you pass --line-buffer or --ungroup.

Ctrl-C stops only this command, with exit code 130, and leaves the job running. If the node restarts, filch
reconnects and continues.

The exit code is the number of failed or cancelled tasks, ` + fmt.Sprint(parallel.MaxFailures+1) + ` if there are
more than ` + fmt.Sprint(parallel.MaxFailures) + `, or ` + fmt.Sprint(parallel.ExitError) + ` if filch itself
fails, if a part of the output is missing, or if result files could not be written.`,
		Example: `  job=$(filch run --detach gzip -9k {} ::: *.log)
  filch attach $job`,
		Args:              cli.Arguments(1, 1, "one job"),
		ValidArgsFunction: local.CompleteJobs(1),
		RunE: func(c *cobra.Command, args []string) error {
			switch {
			case shown.lineBuffer && shown.ungroup:
				return errors.New("--line-buffer and --ungroup cannot be used together")
			case shown.keepOrder && (shown.lineBuffer || shown.ungroup):
				return errors.New("--line-buffer and --ungroup print output immediately, so they cannot be used with --keep-order")
			}
			client, err := local.Find(cli.ContextOf(c))
			if err != nil {
				return err
			}
			defer client.ReuseConnections()()
			job, err := selector.ResolveOne(cli.ContextOf(c), client, args[0])
			if err != nil {
				return explainRunIsNotJob("attach", args, err)
			}
			if job.HasTaskSuffix {
				return fmt.Errorf("attach: %q selects tasks, but attach needs a whole job: give %s, or use \"filch logs -f\"", args[0], job.Name)
			}
			failed, err := shown.print(c, client, "attach", job, true)
			if err == nil && failed > 0 {
				err = cli.ExitCode(parallel.ExitCode(failed))
			}
			return explainRunIsNotJob("attach", args, err)
		},
	}
	c.Flags().BoolVar(&shown.lineBuffer, "line-buffer", false, "print each line of output as soon as it is complete")
	c.Flags().BoolVarP(&shown.ungroup, "ungroup", "u", false,
		"print output as soon as it arrives; the output of several commands can be mixed within a line")
	shown.register(c)
	local.Register(c)
	return c
}

// outputOptions holds the flags of "filch logs" and "filch attach" that control how output is printed.
type outputOptions struct {
	keepOrder, tag      bool
	lineBuffer, ungroup bool // both print output while the commands run
	states              selector.States
	hasSeveralJobs      bool
}

func (o *outputOptions) register(c *cobra.Command) {
	c.Flags().BoolVarP(&o.keepOrder, "keep-order", "k", false, "print the output in the order of the task numbers")
	c.Flags().BoolVar(&o.tag, "tag", false, "prefix each line of output with the task number, or the node's name for a job with --each, and a tab")
}

// parseTasks parses the task numbers that follow the job. An empty result selects all tasks. verb is the prefix for
// error messages.
func parseTasks(p selector.Job, verb string) (tasks control.Tasks, err error) {
	if tasks, err = control.ParseTasks(p.Tasks); err == nil && p.HasTaskSuffix && p.Tasks == "" {
		err = errEmptyTaskList
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %s/%s: %w", verb, p.Name, p.Tasks, err)
	}
	return tasks, nil
}

// checkTasksExist returns an error if tasks, which were parsed from job, go beyond the job's count of tasks.
func checkTasksExist(job selector.Job, tasks control.Tasks, count int, verb string) error {
	if len(tasks) > 0 && tasks[len(tasks)-1].Last >= count {
		return fmt.Errorf("%s: job %s has only tasks 0 to %d, but you asked for %s", verb, job.Name, count-1, job.Tasks)
	}
	return nil
}

// print prints the output that a job's tasks have written so far. If follow is set, it continues until the tasks have
// finished. It returns the number of tasks that did not succeed.
func (o *outputOptions) print(c *cobra.Command, client *control.Client, verb string, job selector.Job, follow bool) (failed int64, err error) {
	tasks, err := parseTasks(job, verb)
	if err != nil {
		return 0, err
	}
	ctx := cli.ContextOf(c)
	link, err := newJobClient(ctx, client, verb, job, c.ErrOrStderr())
	if refusal := new(control.Error); errors.As(err, &refusal) && refusal.Reason == control.ReasonUnreachable {
		return 0, fmt.Errorf("%s: the output of job %s cannot be shown now, because it is stored on the job's home node: %w", verb, job.Name, err)
	}
	if err != nil {
		return 0, err
	}
	if err := checkTasksExist(job, tasks, link.job.Tasks, verb); err != nil {
		return 0, err
	}
	s := cli.NewStopper(ctx)
	s.HandleSignals(false, false, io.Discard)
	defer s.Finish(nil)
	one := tasks.Rank(link.job.Tasks) == 1
	arrange := parallel.Arrange{KeepOrder: o.keepOrder && !one, Tag: o.tag || link.job.EachNode && !one, Pieces: o.ungroup || one && verb != "attach"}
	out := parallel.NewSequencer(s.CancelableWriter(c.OutOrStdout(), os.Stdout), s.CancelableWriter(c.ErrOrStderr(), os.Stderr), arrange)
	defer out.Close()
	shown := outputPrinter{client: link, tasks: tasks, sequencer: out, states: o.states, liveByIndex: make(map[int]*liveOutput)}
	shown.labelsFailures = verb == "logs" && !o.tag && (!one || o.hasSeveralJobs)
	if follow {
		failed, err = shown.follow(s.StartCtx, (o.lineBuffer || o.ungroup) && !arrange.KeepOrder && len(o.states) == 0)
	} else {
		failed, err = shown.printAvailable(s.StartCtx)
	}
	if broken := out.Drain(); !errors.Is(err, broken) {
		err = errors.Join(err, broken)
	}
	if verb == "logs" && shown.cancelledTasks > 0 {
		link.printNotice("the output of cancelled tasks (%d) ends just before their cancellation, and is missing if their node did not answer", shown.cancelledTasks)
	}
	if verb == "attach" && err == nil {
		err = link.checkResultFiles(s.StartCtx)
	}
	if err = s.Outcome(err); err == nil && shown.isIncomplete {
		err = fmt.Errorf("%s: %s: %w", verb, job.Name, incompleteOutputError(shown.storeError))
	}
	if errors.As(context.Cause(s.StartCtx), new(cli.SignalError)) && verb == "attach" {
		fmt.Fprintf(c.ErrOrStderr(), "filch: the job is still running: follow it again with \"filch attach %s\", or stop it with \"filch cancel %[1]s\"\n", job.Name)
	}
	return failed, err
}

// checkResultFiles waits for the result files of a job whose tasks have finished, and returns an error unless all of
// them were written.
func (l *jobClient) checkResultFiles(ctx context.Context) error {
	var j control.Job
	err := l.callWithReconnect(ctx, func(ctx context.Context) (err error) { j, err = l.node.Wait(ctx, l.job.ID); return err })
	if err != nil && control.CodeOf(err) != control.CodeUnknownJob { // a busy node may already have forgotten the job
		return err
	}
	l.printNewWarnings(&j)
	if err := l.awaitResults(ctx, &l.job); err != nil {
		return err
	}
	if j.Ended != nil && j.Waits != "" {
		return fmt.Errorf("%s: %s: %s", l.verb, l.jobDisplayName, render.Sanitize(j.Waits))
	}
	return nil
}

var errEmptyTaskList = errors.New("give task numbers after the slash, or omit the slash")

var errIncompleteOutput = errors.New("a part of the output is missing")

// incompleteOutputError returns errIncompleteOutput with its cause. storeError is a task's control.Output.StoreError.
func incompleteOutputError(storeError string) error {
	if storeError != "" {
		return fmt.Errorf("%w, because the job's home node could not store it: %s: run \"filch doctor\" on that node", errIncompleteOutput, render.Sanitize(storeError))
	}
	return fmt.Errorf("%w, because the job's home node had no room for it "+
		"or has taken the job over from a node that is still away: give that node more room with \"filch up --outputs\", or submit the job with --results", errIncompleteOutput)
}
