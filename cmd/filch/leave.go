package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/background"
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/internal/base/filelock"
	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/control"
)

// newLeaveCmd returns the command "filch leave".
func newLeaveCmd() *cobra.Command {
	var (
		local       cli.LocalNode
		timeoutText string
	)
	cmd := &cobra.Command{
		Use:   "leave",
		Short: "Shut down this machine's node",
		Long: `Shut down this machine's node gracefully. The node first waits for its running tasks to finish. Tasks
that are still running after three quarters of --drain-timeout are stopped. Other nodes then list this node as
"left" rather than "failed".

The data directory is kept, so a later "filch up" starts the same node in the same cluster and resumes its jobs. If
the node has jobs that are not saved on disk, those jobs are lost, and filch lists them on standard error.

If "filch add" started the node, other commands start it again after a reboot. "filch leave" turns that off, even
if the node is not running.`,
		Args: cli.NoArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx := cli.ContextOf(cmd)
			drainTimeout := time.Duration(0)
			if timeoutText != "" {
				var err error
				if drainTimeout, err = parallel.ParseDuration(timeoutText); err != nil {
					return fmt.Errorf("--drain-timeout: %w", err)
				}
			}
			// Delete the record first, so that no other command restarts the node as soon as it has left.
			wasRemembered, err := background.Forget(local.Sockets())
			if err != nil {
				return err
			}
			c, err := local.FindRunning(ctx)
			if err != nil && wasRemembered {
				_, err = fmt.Fprintln(cmd.OutOrStdout(), "this machine's node is not running, and filch will no longer start it by itself")
				return err
			}
			if err != nil {
				return err
			}
			n, err := c.Node(ctx)
			if err != nil {
				return err
			}
			unfinished, err := c.Leave(ctx, drainTimeout)
			if err != nil {
				return err
			}
			printUnfinishedJobs(cmd.ErrOrStderr(), unfinished)
			awaitUnlocked(n.DataDir)
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "node %s (%s) has left\n", n.Name, n.ID)
			return err
		},
	}
	local.Register(cmd)
	cmd.Flags().StringVar(&timeoutText, "drain-timeout", "",
		"allow `TIME` for the shutdown, such as 60s (default: the node's own drain-timeout setting)")
	cli.CompleteWords(cmd, map[string][]string{"drain-timeout": nil})
	return cmd
}

// A node that has left is expected to unlock its data directory within unlockTimeout. After that, its service manager may have
// started it again.
const unlockTimeout, unlockPollInterval = 10 * time.Second, 5 * time.Millisecond

// awaitUnlocked waits until a node that has left no longer uses its data directory, so that "filch up" can follow at once. It
// does not wait for a directory that this user cannot open.
func awaitUnlocked(dataDir string) {
	dir, err := os.Open(dataDir)
	if err != nil {
		return
	}
	defer dir.Close()
	deadline := time.Now().Add(unlockTimeout)
	for errors.Is(filelock.TryLock(dir), filelock.ErrLocked) && time.Now().Before(deadline) {
		time.Sleep(unlockPollInterval)
	}
}

// maxUnfinishedListed is the number of unfinished jobs that "filch leave" lists by name.
const maxUnfinishedListed = 10

// printUnfinishedJobs lists the jobs that were unfinished when the node shut down, and states whether each job is lost
// or will resume.
func printUnfinishedJobs(w io.Writer, jobs []control.Job) {
	lost := false
	for k, j := range jobs {
		if k == maxUnfinishedListed {
			fmt.Fprintf(w, "filch: leave: %s had not finished\n", plural.Count(len(jobs)-k, "more job"))
			break
		}
		name := ""
		if j.Name != "" {
			name = " (" + render.Sanitize(j.Name) + ")"
		}
		becomes := "will resume when the node starts again"
		if !j.Durable {
			becomes, lost = "is lost, because the node stored it only in memory", true
		}
		fmt.Fprintf(w, "filch: leave: job %s%s %s: %d of %s had not finished\n",
			render.ShortJob(j.ID), name, becomes, j.Tasks-j.Done-j.Failed-j.Cancelled, plural.Count(j.Tasks, "task"))
	}
	if lost {
		fmt.Fprintln(w, `filch: leave: submit the lost jobs again on another node; next time, run "filch wait JOB" before "filch leave"`)
	}
}
