package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/node/control"
)

const jobsLong = `List the jobs of this machine's node, oldest first. With JOB, list that job's tasks with their
state, exit code and node.

` + selectorHelp + ` A job without a name is listed under the name of its program.

A job is usually running, done, failed or cancelled. It has failed if all its tasks have finished and at least one
of them failed. A task is waiting, running, done, failed or cancelled; "filch explain" shows why a task is
waiting.

  TIME  how long the command ran, or has been running
  EXIT  the exit code, or 128+N if signal N killed the command
  LEFT  the estimated remaining time, as a range

filch pauses a job if the job's files on disk are damaged, or if the node that stores the job crashes three times in
a row before another task finishes. Resume the job with --continue.

With --all, filch lists the unfinished jobs and runs of every node that accepts commands. With --all --state failed,
it lists the failures of the last day: nodes that failed, and jobs and runs in which a task failed. The TASK column
then names the first failed task, which you can pass to "filch logs" or "filch explain".

A node deletes its oldest finished jobs when it reaches its limit on stored jobs, or after the time set with "filch
up --remember".`

// newJobsCmd is `filch jobs`.
func newJobsCmd() *cobra.Command {
	var (
		local cli.LocalNode
		l     jobListing
		whole bool
	)
	c := &cobra.Command{
		Use:   "jobs [job[/tasks]…]",
		Short: "List jobs, or the tasks of a job",
		Long:  jobsLong,
		Example: `  filch jobs
  filch jobs 3.7
  filch jobs last --state failed,running
  filch jobs --all --state failed --since 24h
  filch jobs --all --tenant lab
  filch jobs -o json | jq -r '.[] | select(.state == "failed") | .id'`,
		Args:              cli.Arguments(0, math.MaxInt, "a job"),
		ValidArgsFunction: local.CompleteJobs(0),
		RunE: func(c *cobra.Command, args []string) error {
			client, err := local.Find(cli.ContextOf(c))
			if err != nil {
				return err
			}
			if err := l.check(args, c.Flags().Changed("task")); err != nil {
				return err
			}
			l.paper = render.StdoutPage(whole)
			return l.run(c, client, args)
		},
	}
	local.Register(c)
	l.format.Register(c)
	l.owner.register(c)
	c.Flags().IntVar(&l.task, "task", 0, "print the output of the job's task number `INDEX`, counted from 0")
	c.Flags().StringVar(&l.home, "home", "", "list the jobs that are stored on `NODE`, given by name or ID")
	l.states.register(c, "list only jobs or tasks in these comma-separated `STATES`, such as failed,running")
	c.Flags().Var(&l.since, "since",
		"omit jobs that finished before `TIME`, such as 24h (ago), 03:15 or 2026-12-24; with --all, also list the "+
			"failures since that time")
	c.Flags().BoolVar(&l.goOn, "continue", false,
		"resume a paused job, or immediately start a job that was delayed with --at")
	c.Flags().BoolVar(&l.all, "all", false,
		"list the unfinished jobs and runs of the whole cluster; with --state failed, list the cluster's recent "+
			"failures instead")
	c.Flags().BoolVar(&l.runs, "runs", false,
		"list recent invocations of \"filch run\" on this machine instead of jobs")
	c.Flags().BoolVar(&whole, "wide", false, render.WideHelp)
	cli.CompleteWords(c, map[string][]string{"since": nil})
	return c
}

// A jobListing is the flags of "filch jobs". The zero value lists all jobs of the asked node, as for a pipe.
type jobListing struct {
	format cli.OutputFormat
	paper  render.Page
	states stateList
	since  pastTime
	owner  ownerFilter

	home            string
	task            int
	all, runs, goOn bool
}

// check refuses flags that do not go together.
func (l *jobListing) check(args []string, oneTask bool) error {
	switch {
	case l.runs && (len(args) > 0 || oneTask):
		return errors.New("--runs cannot be used with a job or --task: to inspect a task of a run, use \"filch explain RUN/NUMBER\"")
	case (l.runs || l.goOn) && len(l.states) > 0:
		return errors.New("--state cannot be used with --runs or --continue")
	case l.all && (len(args) > 0 || l.runs || l.home != "" || oneTask):
		return errors.New("--all lists the jobs of all nodes, so it cannot be used with a job, --home, --runs or --task")
	case len(args) > 0 && (!l.since.IsZero() || l.owner != ownerFilter{}):
		return errors.New("--since, --user and --tenant filter the list of jobs, so they cannot be used with a job argument")
	case len(args) == 0 && oneTask:
		return fmt.Errorf("--task requires a job: filch jobs JOB --task %d", l.task)
	case len(args) == 0 && l.goOn:
		return errors.New("--continue requires a job: filch jobs JOB --continue")
	}
	return nil
}

func (l *jobListing) run(c *cobra.Command, client *control.Client, args []string) error {
	ctx, w := cli.ContextOf(c), c.OutOrStdout()
	switch {
	case l.all:
		return l.cluster(ctx, client, w, c.ErrOrStderr())
	case l.runs:
		runs, err := client.Runs(ctx)
		if err != nil {
			return err
		}
		runs = slices.DeleteFunc(runs, l.omitsRun)
		return l.format.Write(w, runs, func() string { return l.paper.RunTable(runs) })
	case len(args) == 0:
		return l.jobs(ctx, client, w)
	}
	jobs, err := pickJobs(ctx, client, args, nil)
	if err != nil {
		return err
	}
	switch {
	case l.goOn:
		for _, j := range jobs {
			if _, err := client.Continue(ctx, j.id); err != nil {
				return err
			}
		}
		return nil
	case c.Flags().Changed("task") && len(jobs) > 1:
		return fmt.Errorf("--task %d: give exactly one job", l.task)
	case c.Flags().Changed("task"):
		return printTask(c, client, jobs[0], l.task, l.format)
	}
	return l.tasks(ctx, client, jobs, w)
}

// omits reports whether the flags leave a job out.
func (l *jobListing) omits(j control.Job) bool {
	return !l.states.has(j.State) || !l.owner.has(j.User, j.Tenant) || j.Ended != nil && j.Ended.Before(l.since.Time)
}

func (l *jobListing) omitsRun(r control.Run) bool { return l.omits(render.RunAsJob(&r)) }

// jobs lists those of one node.
func (l *jobListing) jobs(ctx context.Context, c *control.Client, w io.Writer) error {
	jobs, err := c.JobsAt(ctx, l.home)
	if err != nil {
		return err
	}
	jobs = slices.DeleteFunc(jobs, l.omits)
	if l.format == cli.OutputJSON {
		return render.WriteJSON(w, jobs)
	}
	if _, err = io.WriteString(w, l.paper.JobTable(jobs)+pausedJobs(jobs, l.home)); err != nil || l.home != "" {
		return err
	}
	left, err := leftJobs(ctx, c)
	if err != nil {
		return err
	}
	_, err = io.WriteString(w, left+othersWork(ctx, c))
	return err
}

// othersPatience is how long a list of one node's jobs waits for a word on the others.
const othersPatience = time.Second

// othersWork says how much is under way at other nodes.
func othersWork(ctx context.Context, c *control.Client) string {
	ctx, cancel := context.WithTimeout(ctx, othersPatience)
	defer cancel()
	all, err := c.AllWork(ctx)
	if ctx.Err() != nil {
		return "a node is slow to respond, so the cluster may have more jobs: list them with \"filch jobs --all\"\n"
	}
	if err != nil || len(all.Nodes) == 0 { // a node of an earlier release does not know
		return ""
	}
	n := 0
	for _, w := range all.Nodes[1:] {
		n += len(w.Jobs) + len(w.Runs) + w.More
	}
	if n == 0 {
		return ""
	}
	return fmt.Sprintf("%d more in progress elsewhere in the cluster: list all jobs with \"filch jobs --all\"\n", n)
}

// pausedJobs says why jobs of a node are paused, or wait; "" is the local one.
func pausedJobs(jobs []control.Job, node string) (text string) {
	at := selector{node: node}
	for _, j := range jobs {
		if j.Begins != nil {
			text += fmt.Sprintf("%s starts at %s, and its node reserves resources for that time; to start it now: filch jobs %s --continue\n",
				render.ShortJob(j.ID), j.Begins.Local().Format("2006-01-02 15:04:05"), at.beside(render.ShortJob(j.ID)))
		} else if j.Resumes {
			text += fmt.Sprintf("%s is not starting tasks: %s; it resumes when there is enough space\n", render.ShortJob(j.ID), render.Sanitize(j.Paused))
		} else if j.Paused != "" {
			text += fmt.Sprintf("%s is paused: %s; to resume it: filch jobs %s --continue\n", render.ShortJob(j.ID),
				render.Sanitize(j.Paused), at.beside(render.ShortJob(j.ID)))
		} else if j.Waits != "" {
			text += fmt.Sprintf("%s is waiting: %s\n", render.ShortJob(j.ID), render.Sanitize(j.Waits))
		}
		if j.Results > 0 {
			text += fmt.Sprintf("%s: the results of %d tasks are stored on this node until %s fetches them\n", render.ShortJob(j.ID), j.Results, render.Sanitize(j.Sender))
		}
	}
	return text
}

// tasks lists tasks of jobs: an object for one job in JSON, else a list.
func (l *jobListing) tasks(ctx context.Context, c *control.Client, jobs []picked, w io.Writer) error {
	var all []control.JobDetail
	members, _ := c.Members(ctx) // without them jobs have the IDs of their homes
	for _, j := range jobs {
		d, err := readTasks(ctx, c, j, l.states)
		if err != nil {
			return err
		}
		if all = append(all, d); l.format != cli.OutputJSON {
			word := render.JobRef(members, d.ID)
			home := parseSelector(word).node
			if word == d.ID { // which would fill each row
				word = render.ShortJob(d.ID)
			}
			text := l.paper.TaskTable(&d, word) + pausedJobs([]control.Job{d.Job}, home)
			if _, err := io.WriteString(w, text); err != nil {
				return err
			}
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

// readTasks asks for the tasks of a job that are picked and in one of some states.
func readTasks(ctx context.Context, c *control.Client, job picked, states stateList) (all control.JobDetail, err error) {
	wanted, err := job.wanted("jobs")
	if err != nil {
		return all, err
	}
	from, last := 0, math.MaxInt
	if len(wanted) > 0 {
		from, last = wanted[0].First, wanted[len(wanted)-1].Last
	}
	for ; ; from = all.Next {
		page, err := c.Job(ctx, job.id, from, min(cli.TasksPerPage, max(1, last-from+1)))
		if err != nil {
			return all, err
		}
		page.Page = append(all.Page, slices.DeleteFunc(page.Page, func(t control.Task) bool { return !wanted.Has(t.Index) || !states.has(t.State) })...)
		if all = page; all.Next == 0 || all.Next > last {
			return all, nil
		}
	}
}

// printTask prints a task's output.
func printTask(c *cobra.Command, client *control.Client, job picked, task int, format cli.OutputFormat) error {
	if format != cli.OutputJSON {
		job.tasks, job.slash = fmt.Sprint(task), true
		_, err := new(outputsShown).print(c, client, "jobs", job, false)
		return err
	}
	o, err := client.Output(cli.ContextOf(c), job.id, task)
	if err != nil {
		return err
	}
	return render.WriteJSON(c.OutOrStdout(), o)
}

// leftJobs lists the jobs that this machine has left with other nodes, and whose results are not here yet.
func leftJobs(ctx context.Context, c *control.Client) (text string, err error) {
	left, err := c.Left(ctx)
	if err != nil || len(left) == 0 {
		return "", err
	}
	members, err := c.Members(ctx)
	for _, j := range left {
		text += fmt.Sprintf("%s, submitted with its files: %s", render.JobRef(members, j.ID), render.Sanitize(j.State))
		if j.Tasks > 0 { // else its home has not answered since this node has started
			text += ", " + render.JobProgress(j)
		}
		if j.Results > 0 {
			text += fmt.Sprintf("; the results of %d tasks are ready to fetch", j.Results)
		}
		if why := cmp.Or(j.Waits, j.Paused); why != "" {
			text += ": " + render.Sanitize(why)
		}
		text += "\n"
	}
	return text, err
}
