package main

import (
	"fmt"
	"math"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/jobflags"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/internal/selector"
)

// newUpdateCmd returns the command "filch update".
func newUpdateCmd() *cobra.Command {
	var (
		local  cli.LocalNode
		output cli.OutputFormat
		flags  jobflags.Flags
	)
	c := &cobra.Command{
		Use:   "update [flags] job…",
		Short: "Change the priority, limits or resources of a job",
		Long: `Change options of submitted jobs. The new values apply to all tasks that have not started, and to a later
"filch retry". Running tasks keep their timeout, cores and memory, but get the new nice value. With 0, --timeout and
--max-running remove the limit. filch refuses a change if no node could then run the job.

` + selector.Help + ` A range or "all" changes only unfinished jobs.`,
		Example: `  filch update sums --nice 19 --max-running 4
  filch update last --timeout 2h --mem 8G && filch retry last`,
		Args:              cli.Arguments(1, math.MaxInt, "a job"),
		ValidArgsFunction: local.CompleteJobs(0),
		RunE: func(c *cobra.Command, args []string) error {
			change, err := flags.DescribeUpdate()
			if err != nil {
				return err
			}
			ctx := cli.ContextOf(c)
			client, err := local.Find(ctx)
			if err != nil {
				return err
			}
			defer client.ReuseConnections()()
			jobs, err := selector.Resolve(ctx, client, args, nil)
			if err != nil {
				return err
			}
			if jobs, err = wholeJobsToUpdate(jobs); err != nil {
				return err
			}
			if len(jobs) == 0 {
				return reportNoMatchingJobs(c.ErrOrStderr(), "update", args)
			}
			for _, selected := range jobs {
				j, err := client.Update(ctx, selected.ID, change)
				if err == nil && output == cli.OutputJSON {
					err = render.WriteJSON(c.OutOrStdout(), j)
				}
				if err != nil {
					return fmt.Errorf("update: %s: %w", selected.Name, selected.WithHomeName(err))
				}
				if j.Ended != nil {
					fmt.Fprintf(c.ErrOrStderr(), "filch: update: %s has finished, so the new values apply only to \"filch retry %[1]s\"\n", selected.Name)
				} else if change.ChangesCommands() {
					fmt.Fprintf(c.ErrOrStderr(), "filch: update: any tasks of %s that have started keep their timeout, cores and memory\n", selected.Name)
				}
			}
			return nil
		},
	}
	flags.RegisterUpdate(c)
	local.Register(c)
	output.Register(c)
	return c
}

// wholeJobsToUpdate returns the selected jobs without the finished ones that a pattern has matched. It returns an error if
// single tasks are selected.
func wholeJobsToUpdate(selected []selector.Job) (jobs []selector.Job, err error) {
	for _, j := range selected {
		if j.HasTaskSuffix {
			return nil, fmt.Errorf("update: %s/%s: all tasks of a job have the same options: give only the job", j.Name, j.Tasks)
		}
		if !j.IsOneOfSeveralMatches || j.ListEntry.Ended == nil {
			jobs = append(jobs, j)
		}
	}
	return jobs, nil
}
