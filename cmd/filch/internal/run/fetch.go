package run

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/node/control"
)

// This file handles jobs that are stored on another node together with their files (--home with --carry).

// NewFetchCmd returns the command "filch fetch". resolve turns an argument such as "last" into a job's ID.
func NewFetchCmd(resolve func(context.Context, *control.Client, string) (string, error)) *cobra.Command {
	var (
		local  cli.LocalNode
		output cli.OutputFormat
		into   string
	)
	c := &cobra.Command{
		Use:   "fetch [job…]",
		Short: "Copy back the results of jobs stored on other nodes",
		Long: `Copy back the result files of jobs that you sent to another node with --home, and report how many
files have arrived since you last asked. JOB is an ID, a name or "last". Without JOB, filch fetches all such jobs,
except those that it has already reported as finished.

Results are also copied back automatically whenever this machine's node and the job's home node are both running.
Use this command to get them immediately.

If you have changed a file in the meantime, filch keeps your version and saves the job's version under another
name.`,
		Example: `  filch fetch
  filch fetch server/1.7`,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(c *cobra.Command, args []string) error {
			ctx := cli.ContextOf(c)
			client, err := local.Find(ctx)
			if err != nil {
				return err
			}
			if into != "" {
				return rescueResults(ctx, client, args, into, c.OutOrStdout())
			}
			if len(args) == 0 {
				listed, err := client.JobsAndSent(ctx)
				if err != nil {
					return err
				}
				args = listed.Unreported
				for _, j := range listed.Left {
					if !slices.Contains(args, j.ID) {
						args = append(args, j.ID)
					}
				}
				if len(args) == 0 && output != cli.OutputJSON {
					fmt.Fprintln(c.ErrOrStderr(), "filch: fetch: no results have arrived since you last asked, and none are expected")
				}
			}
			all := []control.Fetched{}
			var failed error
			for _, job := range args {
				var f control.Fetched
				id, err := resolve(ctx, client, job)
				if err == nil {
					f, err = client.Fetch(ctx, id)
				}
				if err != nil {
					failed = errors.Join(failed, fmt.Errorf("fetch: %w", err))
					continue
				}
				if slices.ContainsFunc(all, func(o control.Fetched) bool { return o.Job == f.Job && o.Results == f.Results && o.Over == f.Over }) {
					continue // the groups of a job file are fetched together, and nothing has happened since the first
				}
				if f.Deleted > 0 {
					failed = errors.Join(failed, fmt.Errorf("fetch: job %s was cancelled, so the results of %d tasks were deleted from %s", job, f.Deleted, render.Sanitize(f.Home)))
				}
				failed = errors.Join(failed, missingResultsError(&f))
				if f.Lost {
					failed = errors.Join(failed, fmt.Errorf("fetch: node %s no longer has job %s, so results may be missing: submit the job again", render.Sanitize(f.Home), job))
				}
				if all = append(all, f); output != cli.OutputJSON {
					printFetched(c.OutOrStdout(), c.ErrOrStderr(), &f, len(args) > 1)
				}
			}
			if output == cli.OutputJSON {
				failed = errors.Join(render.WriteJSON(c.OutOrStdout(), all), failed)
			}
			return failed
		},
	}
	local.Register(c)
	output.Register(c)
	c.Flags().StringVar(&into, "into", "",
		"on the job's home node, write the unfetched result files below the new directory `DIR`, for example if the "+
			"machine that submitted the job is lost")
	c.MarkFlagsMutuallyExclusive("into", "output")
	return c
}

// formatArrivals returns the line that says how many files of a job have arrived since the user last asked. It names
// the job if it is one of several.
func formatArrivals(f *control.Fetched, several bool) string {
	count := func(a *control.Arrivals) string {
		return fmt.Sprintf("%d new files, %d changed", a.New, a.Changed-a.New)
	}
	total := control.Arrivals{Results: f.Results, Changed: f.Changed, New: f.New}
	text := count(&total)
	if f.Recent != nil && count(f.Recent) != text {
		text = fmt.Sprintf("%s since you last asked (in total: %s)", count(f.Recent), text)
	}
	if several {
		text += ", from " + render.ListedJobRef(&control.Job{ID: f.Job, Home: f.Home})
	}
	return render.Sanitize(f.Dir) + ": " + text
}

// printFetched prints the line of formatArrivals, followed by notices about conflicts, failures and unfinished work.
func printFetched(out, notices io.Writer, f *control.Fetched, several bool) {
	fmt.Fprintln(out, formatArrivals(f, several))
	for _, path := range f.Conflicts {
		fmt.Fprintf(notices, "filch: fetch: %s was changed both on this machine and by the job: the job's version is saved as %[1]s.filch-…\n", render.Sanitize(path))
	}
	for _, path := range f.Refused {
		fmt.Fprintf(notices, "filch: fetch: %s was not updated, because commands on other machines are not allowed to change it\n", render.Sanitize(path))
	}
	if f.RanHere > 0 {
		fmt.Fprintf(notices, "filch: fetch: %d commands could run only on this machine, so they used its current files instead of the copies sent with the job; any edits since you submitted the job may have affected their results\n", f.RanHere)
	}
	if f.Failed > 0 {
		fmt.Fprintf(notices, "filch: fetch: %d tasks failed: run \"filch jobs %s\" to see why\n", f.Failed, f.Job)
	}
	if !f.Over {
		fmt.Fprintf(notices, "filch: fetch: the job is still in progress on %s\n", render.Sanitize(strings.TrimSuffix(f.Home+": "+f.Waits, ": ")))
	}
}

// homeIsLocal reports whether --home names this machine's own node.
func (o *submitOptions) homeIsLocal(members []control.Member) bool {
	return o.home != "" && slices.ContainsFunc(members, func(m control.Member) bool { return m.Self && (m.Name == o.home || m.ID == o.home) })
}

// sendToHome submits jobs to the node home together with their files, and prints the progress of the upload to notices.
func sendToHome(ctx context.Context, client *control.Client, home string, all []control.Submission, notices io.Writer) ([]control.Job, error) {
	s := all[0]
	if len(all) > 1 {
		s = control.Submission{Together: all}
	}
	isTerminal, began, last := render.IsTerminal(os.Stderr), time.Now(), ""
	j, err := client.Send(ctx, home, s, func(p control.Sent) {
		if last == "" && len(p.Keepers) > 0 {
			fmt.Fprintf(notices, "filch: the job's files take %s of disk space on %s and on each node with a replica (%s); results are replicated too\n", formatSize(p.Size), home, render.Sanitize(strings.Join(p.Keepers, ", ")))
		}
		text := fmt.Sprintf("filch: sending %s to %s", formatSize(p.Size), home)
		if isTerminal {
			text += formatSendProgress(&p, time.Since(began))
		}
		if isTerminal && text != last {
			fmt.Fprintf(notices, "\r\x1b[K%s", text)
		} else if last == "" {
			fmt.Fprintln(notices, text)
		}
		last = text
	})
	if isTerminal && last != "" && err == nil {
		before, _, _ := strings.Cut(strings.TrimPrefix(last, "filch: "), ": ")
		fmt.Fprintf(notices, "\r\x1b[Kfilch: %s … done", before)
	}
	if isTerminal && last != "" {
		fmt.Fprintln(notices)
	}
	if len(all) > 1 {
		return j.Together, err
	}
	return []control.Job{j.Job}, err
}

// formatSendProgress describes how much of an upload is done, and estimates the remaining time from the elapsed time
// took. It returns "" if the upload has not begun or is complete.
func formatSendProgress(p *control.Sent, took time.Duration) string {
	done, all := p.Done+p.Copied, p.Size*int64(1+len(p.Keepers))
	if done <= 0 || done >= all {
		return ""
	}
	left := time.Duration(float64(took) * float64(all-done) / float64(done)).Round(time.Second)
	if p.Copied > 0 {
		return fmt.Sprintf(": %s sent to replicas, %v left", formatSize(p.Copied), left)
	}
	return fmt.Sprintf(": %s, %v left", formatSize(p.Done), left)
}

// firstOutcomeWaitTimeout is how long reportIfSafeToDisconnect waits for the first command of a job to finish.
const firstOutcomeWaitTimeout = 15 * time.Second

// reportIfSafeToDisconnect tells the user whether this machine can be disconnected from the job's home node. That is considered
// safe once one command has finished, because the other commands are then unlikely to need files that the home node
// lacks. It waits for that command only if standard error is a terminal.
func reportIfSafeToDisconnect(ctx context.Context, client *control.Client, home string, j control.Job, notices io.Writer) {
	for deadline := time.Now().Add(firstOutcomeWaitTimeout); render.IsTerminal(os.Stderr) && ctx.Err() == nil && time.Now().Before(deadline); time.Sleep(firstOutcomeWaitTimeout / 50) {
		d, err := client.Job(ctx, j.ID, 0, 0)
		if err == nil && d.Done > 0 {
			fmt.Fprintf(notices, "filch: you can now disconnect this machine: %s keeps the results until you return\n", home)
			return
		}
	}
	fmt.Fprintf(notices, "filch: keep this machine connected until the first command has finished, because %s may need more files from it. That node keeps the results until you return\n", home)
}

// formatSize formats a number of bytes in kB or MB.
func formatSize(n int64) string {
	if n < 1e6 {
		return fmt.Sprintf("%d kB", (n+999)/1000)
	}
	return fmt.Sprintf("%d MB", n/1e6)
}
