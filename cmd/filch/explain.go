package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/node/control"
)

// newExplainCmd is `filch explain`.
func newExplainCmd() *cobra.Command {
	var (
		local  localNode
		output outputFormat
	)
	c := &cobra.Command{
		Use:   "explain task",
		Short: "Show where a task ran, and why there",
		Long: `Show the history of a task: each attempt, where it ran and why there, with the expected times; where
the task is now, or why it waits; how it ended; and which nodes refused it, with the reasons. Any node
can be asked.

A task of a job is JOB/INDEX, counted from 0. JOB is what "filch submit" printed; at the job's own node
its end, such as 3.7, is enough, elsewhere NODE/3.7; last is the newest job. The name of a job (--name)
does as well, for the last one that has it. /INDEX can be left out if the job has one task.

A task of a "filch run" is RUN/NUMBER or NODE/RUN/NUMBER, counted from 1 as in the job log (Seq) and in
{#}. RUN is its --job name (the newest of that name), its ID, or the beginning of its ID; "filch jobs
--runs" lists them. The node remembers its last runs.`,
		Example: `  filch explain 3.7/0
  filch explain web1/3.7/12
  filch run --job sums -- 'md5sum {}' ::: *.iso & filch explain sums/3`,
		Args:              arguments(1, 1, "which task, JOB/INDEX or RUN/NUMBER"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(c *cobra.Command, args []string) error {
			ctx := contextOf(c)
			client, err := local.find(ctx)
			if err != nil {
				return err
			}
			e, err := client.Explain(ctx, args[0])
			if err != nil { // no run has that name: a job may, as "filch logs" knows it
				job, unclear := pickOne(ctx, client, args[0])
				refusal := new(control.Error) // of a node that shows others no jobs
				switch s := parseSelector(args[0]); {
				case unclear != nil && (isAway(unclear) || errors.As(unclear, &refusal) && refusal.Reason == control.ReasonForbidden || s.slash && s.job() == ""):
					return unclear
				case unclear == nil && !job.slash:
					e, err = explainOnly(ctx, client, job)
				case unclear == nil && job.tasks != "":
					e, err = client.Explain(ctx, job.id+"/"+job.tasks)
				}
			}
			if err != nil {
				return err
			}
			return output.write(c.OutOrStdout(), e, func() string {
				members, _ := client.Members(ctx) // without them jobs keep their whole IDs
				return explanationText(e, members)
			})
		},
	}
	local.register(c)
	output.register(c)
	return c
}

// explainOnly explains the only task of a job.
func explainOnly(ctx context.Context, client *control.Client, job picked) (e control.Explanation, err error) {
	d, err := client.Job(ctx, job.id, 0, 0)
	if err != nil {
		return e, err
	}
	if d.Tasks != 1 {
		return e, fmt.Errorf("explain: %s has %d tasks: name one, as in %[1]s/0", job.name, d.Tasks)
	}
	return client.Explain(ctx, d.ID+"/0")
}

// newStealsCmd is `filch steals`.
func newStealsCmd() *cobra.Command {
	var (
		local  localNode
		output outputFormat
	)
	c := &cobra.Command{
		Use:   "steals",
		Short: "Show which node took tasks from which",
		Long: `Show which tasks this machine's node took from other nodes and ran, and which they took from it, since
it started, the nearest first. LEVEL is the distance: host, rack, zone or remote. HOME is the node where
the tasks were submitted. JOB and RUNS are the name and the command of a "filch run".`,
		Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			ctx := contextOf(c)
			client, err := local.find(ctx)
			if err != nil {
				return err
			}
			s, err := client.Steals(ctx)
			if err != nil {
				return err
			}
			return output.write(c.OutOrStdout(), s, func() string { return standardPaper(false).stealTable(s) })
		},
	}
	local.register(c)
	output.register(c)
	return c
}
