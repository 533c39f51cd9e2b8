package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/internal/selector"
	"github.com/filchsched/filch/internal/control"
)

// newExplainCmd returns the command "filch explain".
func newExplainCmd() *cobra.Command {
	var (
		local  cli.LocalNode
		output cli.OutputFormat
	)
	c := &cobra.Command{
		Use:   "explain task",
		Short: "Show where a task ran and why, or why it is waiting",
		Long: `Show where each attempt of a task ran, why filch chose that node, and how the task ended. For a
task that has not started, show why it is waiting. filch also lists the nodes that refused the task, with their
reasons. You can run this command on any node.

While the task's job is active, the "share" line compares the number of cores that the job is using with its fair
share of the cluster. If the task is waiting for a core, filch also names its main competitor for cores: either one
job, or the jobs of another node.

For a task of a submitted job, write JOB/INDEX. The first task of a job has the INDEX 0. JOB is the ID that "filch
submit" printed, the job's --name, or "last" for the newest job. On the node that stores the job, a short ID such as
3.7 is enough; on other nodes, write NODE/3.7. You can omit /INDEX if the job has only one task.

For a task that "filch run" started, write RUN/NUMBER, or NODE/RUN/NUMBER if the run was started on another node.
The first task of a run has the NUMBER 1. RUN is the run's --name, its ID, or the beginning of its ID. "filch jobs
--runs" lists the recent runs that the node remembers.

If several jobs or runs have the same name, filch uses the newest.`,
		Example: `  filch explain 3.7/0
  filch explain web1/3.7/12
  filch run --name sums -- 'md5sum {}' ::: *.iso & filch explain sums/3`,
		Args:              cli.Arguments(1, 1, "one task, as JOB/INDEX or RUN/NUMBER"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(c *cobra.Command, args []string) error {
			ctx := cli.ContextOf(c)
			client, err := local.Find(ctx)
			if err != nil {
				return err
			}
			e, err := client.Explain(ctx, args[0])
			if err != nil {
				// No run has that name, so try it as a job selector, as "filch logs" would.
				job, resolveErr := selector.ResolveOne(ctx, client, args[0])
				refusal := new(control.Error) // a node may refuse to show its jobs to other users
				switch s := selector.Parse(args[0]); {
				case resolveErr != nil && (cli.IsNodeUnavailable(resolveErr) || errors.As(resolveErr, &refusal) && refusal.Reason == control.ReasonForbidden || s.HasTaskSuffix && s.SingleJobRef() == ""):
					return resolveErr
				case errors.Is(resolveErr, selector.ErrOwnerUnknown):
					return resolveErr
				case errors.Is(resolveErr, selector.ErrUnknownName):
					return fmt.Errorf(`%w; name a task of a run as RUN/NUMBER, and find the run with "filch jobs --runs"`, resolveErr)
				case resolveErr == nil && !job.HasTaskSuffix:
					e, err = explainSingleTask(ctx, client, job)
				case resolveErr == nil && job.Tasks != "":
					e, err = client.Explain(ctx, job.ID+"/"+job.Tasks)
				}
			}
			if err != nil {
				return err
			}
			return output.Write(c.OutOrStdout(), e, func() string {
				// If this request fails, jobs are shown with their full IDs.
				members, _ := client.Members(ctx)
				return render.ExplanationText(e, members)
			})
		},
	}
	local.Register(c)
	output.Register(c)
	return c
}

// explainSingleTask returns the explanation of a job's only task. It fails unless the job has exactly one task.
func explainSingleTask(ctx context.Context, client *control.Client, job selector.Job) (e control.Explanation, err error) {
	d, err := client.Job(ctx, job.ID, 0, 0)
	if err != nil {
		return e, err
	}
	if d.Tasks != 1 {
		return e, fmt.Errorf("explain: %s has %d tasks: name one, as in %[1]s/0", job.Name, d.Tasks)
	}
	return client.Explain(ctx, d.ID+"/0")
}

// newStealsCmd returns the command "filch steals".
func newStealsCmd() *cobra.Command {
	var (
		local  cli.LocalNode
		output cli.OutputFormat
	)
	c := &cobra.Command{
		Use:   "steals",
		Short: "Show which nodes stole tasks from which",
		Long: `Show the tasks that this machine's node has stolen from other nodes since it started, and the tasks
that other nodes have stolen from it. An idle node "steals" a task when it takes over a waiting task from a busy
node. The nearest nodes are listed first.

  LEVEL  how close the two nodes are: same host, rack or zone, or remote
  HOME   the node where the tasks were submitted
  JOB    the job of the latest task; the row also counts earlier jobs from HOME
  RUNS   the command of that job

If the node runs Go functions, the last line counts the steals between its own workers. Its levels are the smallest
part that two CPUs share: a core, a last-level cache (llc), a NUMA node, a socket, or only the host.`,
		Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			ctx := cli.ContextOf(c)
			client, err := local.Find(ctx)
			if err != nil {
				return err
			}
			s, err := client.Steals(ctx)
			if err != nil {
				return err
			}
			return output.Write(c.OutOrStdout(), s, func() string { return render.StdoutTerminal(false).StealTable(s) })
		},
	}
	local.Register(c)
	output.Register(c)
	return c
}
