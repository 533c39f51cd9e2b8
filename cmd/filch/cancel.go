package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/node/control"
)

// cancelPatience is how long a cancel waits for all nodes to confirm that they have stopped.
const cancelPatience = 15 * time.Second

// newCancelCmd is `filch cancel`.
func newCancelCmd() *cobra.Command {
	var (
		local   localNode
		output  outputFormat
		timeout string
		states  stateList
	)
	c := &cobra.Command{
		Use:   "cancel job…",
		Short: "Cancel jobs",
		Long: `Cancel jobs. ` + selectorHelp + ` Of a range or all, those that have not
ended are cancelled. Tasks that have ended keep their outcome. Prints a line for each job, first

  accepted              no task starts any more, and each ends as cancelled

and, after --timeout at most,

  stopped               no task runs: every node has confirmed it, or its lease is over, which
                        commands do not outlive
  unconfirmed: NODE     NODE vanished and may still run tasks: functions, or commands with --keep`,
		Args:              arguments(1, math.MaxInt, "which job"),
		ValidArgsFunction: local.completeJobs(0),
		RunE: func(c *cobra.Command, args []string) error {
			ctx := contextOf(c)
			patience := cancelPatience
			if timeout != "" {
				var err error
				if patience, err = parallel.ParseDuration(timeout); err != nil {
					return fmt.Errorf("--timeout: %w", err)
				}
			}
			client, err := local.find(ctx)
			if err != nil {
				return err
			}
			jobs, err := pickJobs(ctx, client, args, states)
			if err != nil {
				return err
			}
			var links []*jobLink
			for _, j := range jobs {
				if j.slash {
					return fmt.Errorf("cancel: %s/%s: a job is cancelled as a whole: leave out the tasks", j.name, j.tasks)
				}
				link, err := linkJob(ctx, client, "cancel", j, c.ErrOrStderr())
				if err != nil {
					return err
				}
				if !j.found || link.job.Ended == nil {
					links = append(links, link)
				}
			}
			if len(links) == 0 {
				return nothingToDo(c.ErrOrStderr(), "cancel", args)
			}
			for _, link := range links {
				var a control.Cancelled
				err = link.ask(ctx, func(ctx context.Context) (err error) { a, err = client.Cancel(ctx, link.job.ID, patience); return err })
				if err != nil {
					return err
				}
				if err := writeCancelled(c.OutOrStdout(), link.name, a, output, len(links) > 1 || len(args) > 1); err != nil {
					return err
				}
				if a.ResultsDeleted > 0 {
					fmt.Fprintf(c.ErrOrStderr(), "filch: cancel: the results of %d tasks had not been fetched, and are deleted\n", a.ResultsDeleted)
				}
			}
			return nil
		},
	}
	local.register(c)
	output.register(c)
	states.register(c, "only jobs in one of these `STATES`, such as paused")
	c.Flags().StringVar(&timeout, "timeout", "", "wait for at most `TIME` for the second answer (default: 15s; at most 25s)")
	completeWords(c, map[string][]string{"timeout": nil})
	return c
}

func writeCancelled(w io.Writer, id string, a control.Cancelled, format outputFormat, several bool) (err error) {
	if format == outputJSON {
		return writeJSON(w, struct {
			Job string `json:"job"`
			control.Cancelled
		}{id, a})
	}
	name := ""
	if several {
		name = id + " "
	}
	switch {
	case len(a.Unconfirmed) > 0:
		for _, n := range a.Unconfirmed {
			if _, err = fmt.Fprintf(w, "%sunconfirmed: %s\n", name, plain(n)); err != nil {
				return err
			}
		}
	case a.Unknown:
		_, err = fmt.Fprintf(w, "%sunconfirmed: a node that is not known any more\n", name)
	case a.Stopped:
		_, err = fmt.Fprintf(w, "%sstopped\n", name)
	default:
		_, err = fmt.Fprintf(w, "%saccepted\n", name)
	}
	return err
}
