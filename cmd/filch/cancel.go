package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/internal/selector"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/control"
)

// defaultCancelTimeout is how long "filch cancel" waits for all nodes to confirm that the tasks have stopped.
const defaultCancelTimeout = 15 * time.Second

// newCancelCmd returns the command "filch cancel".
func newCancelCmd() *cobra.Command {
	var (
		local   cli.LocalNode
		output  cli.OutputFormat
		timeout string
		states  selector.States
		discard bool
	)
	c := &cobra.Command{
		Use:   "cancel job[/tasks]…",
		Short: "Cancel jobs, or some of their tasks",
		Long: `Cancel jobs and stop their running tasks. Finished tasks keep their outcomes, and "filch logs" still shows what the
running tasks had printed. If a job was submitted with --carry and --home, the results that you have not fetched arrive
only through "filch fetch JOB". They are kept for a week, or until their space is needed. The files of a job with
--node-dir are kept until you delete them. A job that has already finished keeps its results, unless you add --discard.

With JOB/TASKS, such as sums/3 or sums/10-20, filch cancels only those tasks, and the others continue. "filch retry"
repeats them like failed tasks. The tasks of a gang cannot be cancelled separately.

` + selector.Help + ` A range or "all" cancels only unfinished jobs.

filch reports the progress of each job with these words:

  accepted           No further task will start.
  stopped            No task is running on any node.
  unconfirmed: NODE  NODE did not answer within --timeout. It may still be
                     running tasks of the job, if they are Go functions or if
                     the job was submitted with --cut-off keep.`,
		Args:              cli.Arguments(1, math.MaxInt, "a job"),
		ValidArgsFunction: local.CompleteJobs(0),
		RunE: func(c *cobra.Command, args []string) error {
			ctx := cli.ContextOf(c)
			confirmTimeout := defaultCancelTimeout
			if timeout != "" {
				var err error
				if confirmTimeout, err = parallel.ParseDuration(timeout); err != nil {
					return fmt.Errorf("--timeout: %w", err)
				}
			}
			client, err := local.Find(ctx)
			if err != nil {
				return err
			}
			defer client.ReuseConnections()()
			links, missing, err := findJobsToCancel(ctx, client, args, states, c.ErrOrStderr())
			if err != nil {
				return err
			}
			numSelected := len(links)
			if !discard {
				links = spareFinishedJobs(links)
			}
			if len(links) == 0 && (missing != nil || numSelected > 0) {
				return missing
			}
			if len(links) == 0 {
				return reportNoMatchingJobs(c.ErrOrStderr(), "cancel", args)
			}
			answers := cancelBatch(ctx, client, links, confirmTimeout)
			for _, link := range links {
				a, answered := answers[link.job.ID]
				if !answered {
					a, err = link.cancel(ctx, confirmTimeout)
					if err != nil && len(links) > 1 && ctx.Err() == nil {
						link.printNotice("%v", err)
						missing = cmp.Or(missing, errors.New("cancel: some jobs were not cancelled"))
						continue
					}
					if err != nil {
						return err
					}
				}
				if err := writeCancelResult(c.OutOrStdout(), link.label, a, output, len(links) > 1 || len(args) > 1); err != nil {
					return err
				}
				if a.AlreadyFinished && !discard {
					fmt.Fprintf(c.ErrOrStderr(), "filch: cancel: %s had already finished, so nothing was cancelled\n", link.label)
				}
				if link.job.NodeDirs && link.job.Ended == nil {
					fmt.Fprintf(c.ErrOrStderr(), "filch: cancel: the files of stopped commands stay on their nodes until the home node has set them aside: \"filch jobs %s\" then shows where they are\n", link.jobDisplayName)
				}
				if a.ResultsHeld > 0 {
					fmt.Fprintf(c.ErrOrStderr(), "filch: cancel: %s\n", render.HeldResultsNotice(a.ResultsHeld, link.jobDisplayName))
				}
				if a.ResultsDeleted > 0 {
					fmt.Fprintf(c.ErrOrStderr(), "filch: cancel: deleted the results of %s, which had not been fetched\n", plural.Count(a.ResultsDeleted, "task"))
				}
			}
			return missing
		},
	}
	local.Register(c)
	output.Register(c)
	states.Register(c, "cancel only jobs in these comma-separated `STATES`, such as paused")
	c.Flags().BoolVar(&discard, "discard", false, "also give up the unfetched results of a finished job, which are then deleted within a week")
	c.Flags().StringVar(&timeout, "timeout", "",
		fmt.Sprintf("wait at most `TIME` for the nodes to confirm that the tasks have stopped (default %v, maximum %v)", defaultCancelTimeout, defaults.MaxJobWait))
	cli.CompleteWords(c, map[string][]string{"timeout": nil})
	return c
}

// A cancelTarget is a job of which the user cancels all tasks, or some.
type cancelTarget struct {
	*jobClient
	tasks control.Tasks // empty for the whole job
	label string        // the job and its tasks, as the user has named them
}

// cancel cancels the target, and waits for at most confirmTimeout until it has stopped.
func (t cancelTarget) cancel(ctx context.Context, confirmTimeout time.Duration) (answer control.Cancelled, err error) {
	request := func(ctx context.Context) (err error) {
		if len(t.tasks) == 0 {
			answer, err = t.node.Cancel(ctx, t.job.ID, confirmTimeout)
		} else {
			answer, err = t.node.CancelTasks(ctx, t.job.ID, t.tasks, confirmTimeout)
		}
		return err
	}
	if t.job.Stale { // the job is one of several, and the others must not wait for its home node to return
		err = request(ctx)
	} else {
		err = t.callWithReconnect(ctx, request)
	}
	if err != nil && len(t.tasks) > 0 {
		err = fmt.Errorf("cancel: %s: %w", t.label, err)
	}
	return answer, err
}

// spareFinishedJobs returns the targets without the finished jobs that have unfetched results, and tells the user of those.
// Nothing of such a job is running, so a cancellation would only make its results expire.
func spareFinishedJobs(targets []cancelTarget) []cancelTarget {
	return slices.DeleteFunc(targets, func(t cancelTarget) bool {
		isSpared := len(t.tasks) == 0 && t.job.Ended != nil && t.job.Results > 0
		if isSpared {
			t.printNotice("the job has already finished, and keeps its unfetched results: to give them up, add --discard")
		}
		return isSpared
	})
}

// findJobsToCancel returns clients for the jobs that the selectors in words match. A job that its node does not have
// must not keep the others running, because a caller's list of jobs may be older than the node's memory. Such jobs are
// skipped, and missing describes them.
func findJobsToCancel(ctx context.Context, client *control.Client, words []string, states selector.States, notices io.Writer) (links []cancelTarget, missing, err error) {
	resolver, missingCount := selector.NewResolver(client), 0
	for _, word := range words {
		some, err := findSelectedJobsToCancel(ctx, client, resolver, word, states, notices)
		if refusal := new(control.Error); errors.Is(err, selector.ErrNoSuchJob) || errors.As(err, &refusal) && refusal.Reason == control.ReasonNotFound {
			missing = cmp.Or(missing, err)
			missingCount++
		} else if err != nil {
			return nil, nil, err
		}
		links = append(links, some...)
	}
	if missingCount > 1 {
		missing = fmt.Errorf("cancel: %d jobs were not found, and this is the first: %w", missingCount, missing)
	}
	return links, missing, nil
}

// findSelectedJobsToCancel returns clients for the jobs that one selector matches. "all" and ranges leave out the jobs
// that have ended.
func findSelectedJobsToCancel(ctx context.Context, client *control.Client, resolver *selector.Resolver, word string, states selector.States, notices io.Writer) (links []cancelTarget, err error) {
	jobs, err := resolver.Resolve(ctx, word, states)
	if err != nil {
		return nil, err
	}
	parsed := selector.Parse(word)
	for _, j := range jobs {
		if j.ListEntry != nil && j.ListEntry.State == control.JobLost {
			continue // looking it up would fail, and keep the later jobs running
		}
		tasks, err := parseTasks(j, "cancel")
		if err != nil {
			return nil, err
		}
		label := j.Name
		if j.HasTaskSuffix {
			label += "/" + j.Tasks
		}
		link, err := newJobClient(ctx, client, "cancel", j, notices)
		if err != nil {
			return links, err
		}
		if !parsed.IsPattern() || link.job.Ended == nil {
			links = append(links, cancelTarget{link, tasks, label})
		}
	}
	return links, nil
}

// cancelBatch cancels the whole jobs among several targets in one call, and returns the results by job ID. The caller must
// cancel the targets that are missing from the result one by one.
func cancelBatch(ctx context.Context, client *control.Client, links []cancelTarget, confirmTimeout time.Duration) map[string]control.Cancelled {
	if len(links) == 1 {
		return nil
	}
	var ids []string
	for _, link := range links {
		if len(link.tasks) == 0 && !link.job.Stale {
			ids = append(ids, link.job.ID)
		}
	}
	return client.CancelJobs(ctx, ids, confirmTimeout)
}

// writeCancelResult prints how far the cancellation of a job has progressed. If several is set, each line of text
// begins with the job's ID.
func writeCancelResult(w io.Writer, id string, a control.Cancelled, format cli.OutputFormat, several bool) (err error) {
	if format == cli.OutputJSON {
		return render.WriteJSON(w, struct {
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
			if _, err = fmt.Fprintf(w, "%sunconfirmed: %s\n", name, render.Sanitize(n)); err != nil {
				return err
			}
		}
	case a.Unknown:
		_, err = fmt.Fprintf(w, "%sunconfirmed: a node did not confirm the cancellation, and is no longer known to the cluster, so it may still be running tasks of the job\n", name)
	case a.Stopped:
		_, err = fmt.Fprintf(w, "%sstopped\n", name)
	default:
		_, err = fmt.Fprintf(w, "%saccepted\n", name)
	}
	return err
}

// reportNoMatchingJobs tells the user that the selectors in words match no unfinished job. This is not a failure, so it
// returns an error only if the write fails.
func reportNoMatchingJobs(w io.Writer, verb string, words []string) error {
	_, err := fmt.Fprintf(w, "filch: %s: %s: no matching job is in progress\n", verb, strings.Join(words, " "))
	return err
}
