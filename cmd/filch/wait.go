package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/internal/selector"
	"github.com/filchsched/filch/cmd/filch/internal/submit"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/internal/control"
)

// newWaitCmd returns the command "filch wait".
func newWaitCmd() *cobra.Command {
	var (
		local   cli.LocalNode
		timeout string
		states  selector.States
	)
	c := &cobra.Command{
		Use:   "wait job…",
		Short: "Wait for jobs to finish",
		Long: `Wait for jobs to finish. If the node restarts in the meantime, filch keeps waiting. If you sent a
job's files to another node with --home, filch also waits until its result files are back on this machine.

` + selector.Help + `

The exit code is 0 if all tasks succeeded, 1 if a task failed or was cancelled or its result files cannot be fetched,
and ` + fmt.Sprint(cli.ExitTimedOut) + ` if the --timeout expired.`,
		Example: `  filch wait $(filch submit -- make -C /src/app)
  filch wait --timeout 1h 3.7 3.8`,
		Args:              cli.Arguments(1, math.MaxInt, "a job"),
		ValidArgsFunction: local.CompleteJobs(0),
		RunE: func(c *cobra.Command, args []string) error {
			ctx := cli.ContextOf(c)
			timeoutCtx := ctx
			var waitTimeout time.Duration
			if timeout != "" {
				var err error
				if waitTimeout, err = parallel.ParseDuration(timeout); err != nil {
					return fmt.Errorf("--timeout: %w", err)
				}
				var cancel context.CancelFunc
				timeoutCtx, cancel = context.WithTimeout(ctx, waitTimeout)
				defer cancel()
			}
			client, err := local.Find(ctx)
			if err != nil {
				return err
			}
			defer client.ReuseConnections()()
			jobs, err := selector.Resolve(ctx, client, args, states)
			if err != nil {
				return err
			}
			if len(jobs) == 0 {
				return reportNoMatchingJobs(c.ErrOrStderr(), "wait", args)
			}
			anyFailed := false
			for _, one := range jobs {
				if one.HasTaskSuffix {
					return fmt.Errorf("wait: %s/%s: you can wait only for a whole job: omit the task numbers, or use \"filch logs -f\"", one.Name, one.Tasks)
				}
				link, err := newJobClientUntil(ctx, timeoutCtx, client, "wait", one, c.ErrOrStderr())
				if errors.Is(err, context.DeadlineExceeded) && timeoutCtx.Err() != nil {
					link.printNotice("timed out after %v: the job is still unavailable", waitTimeout)
					return cli.ExitCode(cli.ExitTimedOut)
				}
				if err != nil {
					return err
				}
				j, timedOut, err := link.wait(ctx, timeoutCtx)
				if err == nil && timedOut {
					fmt.Fprintf(c.ErrOrStderr(), "filch: wait: %s: timed out after %v: %s\n", one.Name, waitTimeout, render.JobProgress(j))
					return cli.ExitCode(cli.ExitTimedOut)
				}
				if err != nil {
					return err
				}
				link.printNewWarnings(&j)
				if err := link.awaitResults(timeoutCtx, &j); err != nil && ctx.Err() == nil && timeoutCtx.Err() != nil {
					link.printNotice("timed out after %v: the job has ended, but its result files have not arrived yet", waitTimeout)
					return cli.ExitCode(cli.ExitTimedOut)
				} else if err != nil {
					anyFailed = true
					link.printNotice("%v", err)
				}
				if j.State != control.JobDone || j.Waits != "" {
					anyFailed = true
					fmt.Fprintf(c.ErrOrStderr(), "filch: wait: %s %s: %s\n", one.Name, j.State, cmp.Or(j.Waits, render.JobProgress(j)))
				}
			}
			if anyFailed {
				return cli.ExitCode(1)
			}
			return nil
		},
	}
	local.Register(c)
	states.Register(c, "wait only for jobs that are currently in these comma-separated `STATES`, such as running")
	c.Flags().StringVar(&timeout, "timeout", "", "give up waiting after `TIME`, such as 10 (seconds), 1m30s or 2h")
	cli.CompleteWords(c, map[string][]string{"timeout": nil})
	return c
}

// finalStatusTimeout limits the request for a job's progress that "filch wait" sends after --timeout has expired.
const finalStatusTimeout = time.Second

// wait blocks until the job has finished or timeoutCtx, which must be derived from ctx, expires. timedOut reports that
// the job was still unfinished at that point. While it waits, it tells the user why idle nodes do not take the job's
// tasks. It returns an error if no node can run them.
func (l *jobClient) wait(ctx, timeoutCtx context.Context) (j control.Job, timedOut bool, err error) {
	if l.hasOutcome {
		return l.job, false, nil // the node may have forgotten the job while filch waited for earlier jobs
	}
	waiting, abort := context.WithCancelCause(timeoutCtx)
	defer abort(nil)
	defer l.explainIdleNodes(waiting, abort)()
	err = l.callWithReconnect(waiting, func(ctx context.Context) (err error) { j, err = l.node.Wait(ctx, l.job.ID); return err })
	if why := context.Cause(waiting); err != nil && errors.As(why, new(*cli.NoEligibleNodeError)) {
		return j, false, why
	}
	if err == nil || ctx.Err() != nil || !errors.Is(timeoutCtx.Err(), context.DeadlineExceeded) {
		return j, false, err
	}
	ctx, cancel := context.WithTimeout(ctx, finalStatusTimeout)
	defer cancel()
	d, err := l.node.Job(ctx, l.job.ID, 0, 0)
	if cli.IsNodeUnavailable(err) {
		return l.job, true, nil
	}
	return d.Job, d.Ended == nil, err
}

// awaitResults returns when the result files of the job j, which has ended, are on this machine.
func (l *jobClient) awaitResults(ctx context.Context, j *control.Job) error {
	return submit.AwaitResults(ctx, l.node, j, l.restartTimeout, func(notice string) { l.printNotice("%s", notice) })
}

// explainIdleNodes starts a goroutine that tells the user why idle nodes do not take the job's tasks, and that calls
// abort if no node can run them. The caller must call end to stop the goroutine.
func (l *jobClient) explainIdleNodes(ctx context.Context, abort context.CancelCauseFunc) (end func()) {
	return cli.InBackground(ctx, func(ctx context.Context) {
		last := func() (string, bool) {
			d, err := l.node.Job(ctx, l.job.ID, 0, 0)
			l.printNewWarnings(&d.Job)
			return fmt.Sprintf("%s/%d", d.ID, d.Tasks-1), err == nil && d.Ended == nil
		}
		w := cli.IdleNodeWatcher{Node: l.node, Task: last, Say: func(text string) { l.printNotice("%s", text) }}
		if err := w.Watch(ctx); err != nil {
			abort(fmt.Errorf("%s: %s: %w", l.verb, l.jobDisplayName, err))
		}
	})
}

// printNewWarnings prints the warnings of a job that l has not printed yet.
func (l *jobClient) printNewWarnings(j *control.Job) {
	for line := range strings.Lines(j.Warning) {
		warning := strings.TrimSpace(line)
		if _, isOld := l.printedWarnings.LoadOrStore(warning, true); !isOld {
			l.printNotice("%s", render.Sanitize(warning))
		}
	}
}
