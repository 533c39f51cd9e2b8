package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"runtime/debug"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/internal/selector"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/home"
)

var jobsHelp = `List the jobs of this machine's node, and the jobs that you submitted from this machine to other nodes
with --home, oldest first. With JOB, list that job's tasks with their state, exit code and node, followed
by the job's directory and flags, and the reason why it waits.

` + selector.Help + ` A job without a name is listed under the name of its program.

A job is usually running, done, failed or cancelled. It has failed if all its tasks have finished and at least one
of them failed. On a terminal, a job of which no task runs is shown as waiting; for scripts and --state it is
running. Likewise, a job that waits for the time of --at is shown as scheduled, but its state is paused.
A task is waiting, running, done, failed or cancelled; "filch explain" shows why a task is waiting.

  TURNAROUND  the time from the job's submission to its end, including waits
  LEFT        the estimated remaining time, as a range
  TIME        how long the task's command ran, or has been running
  EXIT        the exit code, or 128+N if signal N killed the command

filch pauses a job if the job's files on disk are damaged, or if the node that stores the job crashes ` + strconv.Itoa(home.MaxCrashes) + ` times in
a row before another task finishes. Resume the job with --continue.

With --all, filch lists the unfinished jobs and runs of every node that accepts commands. With --all --state failed,
it lists the failures of the last ` + render.InWords(control.RecentPeriod) + `: nodes that failed, and jobs and runs in which a task failed. The TASK
column then names the first failed task, which you can pass to "filch logs" or "filch explain".

A node deletes its oldest finished jobs when it reaches its limit on stored jobs, or after the time set with "filch
up --remember".`

// newJobsCmd returns the command "filch jobs".
func newJobsCmd() *cobra.Command {
	var (
		local cli.LocalNode
		l     jobsOptions
		wide  bool
	)
	c := &cobra.Command{
		Use:   "jobs [job[/tasks]…]",
		Short: "List jobs, or the tasks of a job",
		Long:  jobsHelp,
		Example: `  filch jobs
  filch jobs 3.7
  filch jobs last --state failed,running
  filch jobs --all --state failed --since 24h
  filch jobs --all --tenant lab
  filch jobs -o json | jq -r '.[] | select(.state == "failed") | .id'`,
		Args:              cli.Arguments(0, math.MaxInt, "a job"),
		ValidArgsFunction: local.CompleteJobs(0),
		RunE: func(c *cobra.Command, args []string) error {
			if err := l.validate(args, c.Flags().Changed("task")); err != nil {
				return err
			}
			if l.printState {
				return printStates(cli.ContextOf(c), &local, args, c.OutOrStdout())
			}
			client, err := local.Find(cli.ContextOf(c))
			if err != nil {
				return err
			}
			l.page = render.StdoutTerminal(wide)
			return l.run(c, client, args)
		},
	}
	local.Register(c)
	l.format.Register(c)
	l.submitter.register(c)
	c.Flags().IntVar(&l.taskIndex, "task", 0, "print the output of the job's task number `INDEX`, counted from 0")
	c.Flags().StringVar(&l.homeNode, "home", "", "list the jobs that are stored on `NODE`, given by name or ID")
	l.states.Register(c, "list only jobs or tasks in these comma-separated `STATES`, such as failed,running")
	c.Flags().Var(&l.since, "since",
		"omit jobs that finished before `TIME`, such as 24h (ago), 03:15 or 2026-12-24; with --all, also list the "+
			"failures since that time")
	c.Flags().BoolVar(&l.resume, "continue", false,
		"resume a paused job, or immediately start a job that was delayed with --at")
	c.Flags().BoolVar(&l.allNodes, "all", false,
		"list the unfinished jobs and runs of the whole cluster; with --state failed, list the cluster's recent "+
			"failures instead")
	c.Flags().BoolVar(&l.showRuns, "runs", false,
		"list recent invocations of \"filch run\" on this machine instead of jobs")
	c.Flags().BoolVar(&l.printState, "print-state", false,
		"print only the state of each given job, as one word; it is \"forgotten\" if the home node no longer has the job, "+
			"and \"unreachable\" if no node answers")
	c.Flags().BoolVar(&wide, "wide", false, render.WideHelp)
	cli.CompleteWords(c, map[string][]string{"since": nil})
	return c
}

// jobsOptions holds the flags of "filch jobs". The zero value lists all jobs of the local node, without colours or a
// width limit.
type jobsOptions struct {
	format    cli.OutputFormat
	page      render.Page
	states    selector.States
	since     pastTime
	submitter submitterFilter

	homeNode                   string
	taskIndex                  int
	allNodes, showRuns, resume bool
	printState                 bool
}

// validate returns an error for flags and arguments that cannot be combined. oneTask reports whether --task is set.
func (l *jobsOptions) validate(args []string, oneTask bool) error {
	switch {
	case l.printState && len(args) == 0:
		return errors.New("--print-state requires a job: filch jobs --print-state JOB")
	case l.printState && (oneTask || l.resume || len(l.states) > 0 || l.format == cli.OutputJSON):
		return errors.New("--print-state prints one word for each job, so it cannot be used with --task, --continue, --state or --output")
	case l.showRuns && (len(args) > 0 || oneTask):
		return errors.New("--runs cannot be used with a job or --task: to inspect a task of a run, use \"filch explain RUN/NUMBER\"")
	case (l.showRuns || l.resume) && len(l.states) > 0:
		return errors.New("--state cannot be used with --runs or --continue")
	case l.allNodes && (len(args) > 0 || l.showRuns || l.homeNode != "" || oneTask):
		return errors.New("--all lists the jobs of all nodes, so it cannot be used with a job, --home, --runs or --task")
	case len(args) > 0 && (!l.since.IsZero() || l.submitter != submitterFilter{}):
		return errors.New("--since, --user and --tenant filter the list of jobs, so they cannot be used with a job argument")
	case len(args) == 0 && oneTask:
		return fmt.Errorf("--task requires a job: filch jobs JOB --task %d", l.taskIndex)
	case len(args) == 0 && l.resume:
		return errors.New("--continue requires a job: filch jobs JOB --continue")
	}
	return nil
}

func (l *jobsOptions) run(c *cobra.Command, client *control.Client, args []string) error {
	ctx, w := cli.ContextOf(c), c.OutOrStdout()
	switch {
	case l.allNodes:
		return l.listClusterJobs(ctx, client, w, c.ErrOrStderr())
	case l.showRuns:
		runs, err := client.Runs(ctx)
		if err != nil {
			return err
		}
		runs = slices.DeleteFunc(runs, l.excludesRun)
		return l.format.Write(w, runs, func() string { return l.page.RunTable(runs) })
	case len(args) == 0:
		return l.listJobs(ctx, client, w, c.ErrOrStderr())
	}
	jobs, err := selector.Resolve(ctx, client, args, nil)
	if err != nil {
		return err
	}
	switch {
	case l.resume:
		for _, j := range jobs {
			if _, err := client.Continue(ctx, j.ID); err != nil {
				return err
			}
		}
		return nil
	case c.Flags().Changed("task") && len(jobs) > 1:
		return fmt.Errorf("--task %d: give exactly one job", l.taskIndex)
	case c.Flags().Changed("task"):
		return printTaskOutput(c, client, jobs[0], l.taskIndex, l.format)
	}
	return l.listTasks(ctx, client, jobs, w, c.ErrOrStderr())
}

// excludesJob reports whether the filter flags exclude a job from the list.
func (l *jobsOptions) excludesJob(j control.Job) bool {
	return !l.states.Matches(j.State) || !l.submitter.matches(j.User, j.Tenant) || j.Ended != nil && j.Ended.Before(l.since.Time)
}

func (l *jobsOptions) excludesRun(r control.Run) bool { return l.excludesJob(render.RunAsJob(&r)) }

// listingGCPercent postpones the first garbage collection until the heap has 32 MB.
const listingGCPercent = 800

// listJobs prints the jobs of one node. For the local node, it adds the jobs that were submitted from this machine to
// other nodes, and the text format ends with a note about the other work in the cluster.
func (l *jobsOptions) listJobs(ctx context.Context, c *control.Client, w, notices io.Writer) (err error) {
	// An old node lists thousands of jobs, and nearly all of their memory is needed until they have been printed.
	defer debug.SetGCPercent(debug.SetGCPercent(listingGCPercent))
	var jobs []control.Job
	var unreported []string
	if l.homeNode == "" {
		jobs, unreported, err = cli.JobsFromHere(ctx, c)
	} else {
		jobs, err = c.JobsAt(ctx, l.homeNode)
	}
	if err != nil {
		return err
	}
	jobs = slices.DeleteFunc(jobs, l.excludesJob)
	if l.format == cli.OutputJSON {
		return render.WriteJSON(w, jobs)
	}
	defer fmt.Fprint(notices, render.JobWarnings(jobs...)) // they follow the table
	if _, err = io.WriteString(w, l.page.JobTable(jobs)); err != nil {
		return err
	}
	if _, err = io.WriteString(w, render.JobNotes(jobs, l.homeNode)+sentJobNotes(jobs, unreported)); err != nil || l.homeNode != "" {
		return err
	}
	_, err = io.WriteString(w, summarizeRemoteWork(ctx, c, jobs))
	return err
}

// sentJobNotes returns lines that name the home nodes that do not answer, and the jobs that "filch fetch" would report.
func sentJobNotes(jobs []control.Job, unreported []string) (text string) {
	var silent, arrived []string
	for _, j := range jobs {
		if home := render.Sanitize(j.Home); j.Stale && !slices.Contains(silent, home) {
			silent = append(silent, home)
			text += home + " does not answer, so its jobs are listed with their last known state\n"
		}
		if slices.Contains(unreported, j.ID) && j.Waits == "" && j.Done+j.Failed > 0 {
			arrived = append(arrived, render.ListedJobRef(&j))
		}
	}
	if len(arrived) > 0 {
		text += fmt.Sprintf("the results of %s have arrived: \"filch fetch\" reports them\n", render.NameList(arrived))
	}
	return text
}

// remoteWorkQueryTimeout is how long "filch jobs" waits for other nodes to report their unfinished work.
const remoteWorkQueryTimeout = time.Second

// summarizeRemoteWork returns a line that counts the unfinished jobs and runs of other nodes that are not among
// listed, if there are any. It is preceded by notes on the local runs.
func summarizeRemoteWork(ctx context.Context, c *control.Client, listed []control.Job) string {
	ctx, cancel := context.WithTimeout(ctx, remoteWorkQueryTimeout)
	defer cancel()
	all, err := c.AllWork(ctx)
	if ctx.Err() != nil {
		return "a node is slow to respond, so the cluster may have more jobs: list them with \"filch jobs --all\"\n"
	}
	if err != nil || len(all.Nodes) == 0 { // the summary is optional, and "filch jobs --all" reports the error
		return ""
	}
	runs := control.AllWork{Nodes: slices.Clone(all.Nodes[:1])}
	runs.Nodes[0].Jobs = nil // they have their own notes
	notes := render.OpenJobNotes(render.OpenJobs(runs))
	n := 0
	for _, w := range all.Nodes[1:] {
		w.Jobs = slices.DeleteFunc(w.Jobs, func(j control.Job) bool {
			return slices.ContainsFunc(listed, func(l control.Job) bool { return l.ID == j.ID })
		})
		n += len(w.Jobs) + len(w.Runs) + w.More
	}
	if n == 0 {
		return notes
	}
	return notes + fmt.Sprintf("%d more in progress elsewhere in the cluster: list all jobs with \"filch jobs --all\"\n", n)
}

// listTasks prints the tasks of the given jobs. The JSON format is an object for a single job and an array otherwise.
func (l *jobsOptions) listTasks(ctx context.Context, c *control.Client, jobs []selector.Job, w, notices io.Writer) error {
	var all []control.JobDetail
	// If this request fails, jobs are shown with their full IDs.
	members, _ := c.Members(ctx)
	for _, j := range jobs {
		d, err := readTasks(ctx, c, j, l.states)
		if err != nil {
			return err
		}
		if all = append(all, d); l.format != cli.OutputJSON {
			word := render.JobRef(members, d.ID)
			home := selector.Parse(word).Node
			if word == d.ID { // the full ID is too long to repeat in every row
				word = render.ShortJob(d.ID)
			}
			text := l.page.TaskTable(&d, word) + render.SubmissionNotes(&d) + render.JobNotes([]control.Job{d.Job}, home) + render.QueueNote(&d)
			if _, err := io.WriteString(w, text); err != nil {
				return err
			}
			fmt.Fprint(notices, render.JobWarnings(d.Job))
		}
	}
	switch {
	case l.format != cli.OutputJSON:
		return nil
	case len(all) == 1:
		return render.WriteJSON(w, all[0])
	}
	return render.WriteJSON(w, all)
}

// readTasks returns a job with those of its selected tasks that match states. It fetches the tasks page by page.
func readTasks(ctx context.Context, c *control.Client, job selector.Job, states selector.States) (all control.JobDetail, err error) {
	wanted, err := parseTasks(job, "jobs")
	if err != nil {
		return all, err
	}
	from, last := 0, math.MaxInt
	if len(wanted) > 0 {
		from, last = wanted[0].First, wanted[len(wanted)-1].Last
	}
	for ; ; from = all.Next {
		page, err := c.Job(ctx, job.ID, from, min(cli.TasksPerPage, max(1, last-from+1)))
		if err != nil {
			return all, job.WithHomeName(err)
		}
		if err := checkTasksExist(job, wanted, page.Tasks, "jobs"); err != nil {
			return all, err
		}
		page.Page = append(all.Page, slices.DeleteFunc(page.Page, func(t control.Task) bool { return !wanted.Has(t.Index) || !states.Matches(t.State) })...)
		if all = page; all.Next == 0 || all.Next > last {
			return all, nil
		}
	}
}

// printTaskOutput prints the output of one task, for "filch jobs --task".
func printTaskOutput(c *cobra.Command, client *control.Client, job selector.Job, task int, format cli.OutputFormat) error {
	if format != cli.OutputJSON {
		job.Tasks, job.HasTaskSuffix = fmt.Sprint(task), true
		_, err := new(outputOptions).print(c, client, "jobs", job, false)
		return err
	}
	o, err := client.Output(cli.ContextOf(c), job.ID, task)
	if err != nil {
		return err
	}
	return render.WriteJSON(c.OutOrStdout(), o)
}
