package main

import (
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/attendant"
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/decide"
	"github.com/filchsched/filch/cmd/filch/internal/hosts"
	"github.com/filchsched/filch/cmd/filch/internal/run"
	"github.com/filchsched/filch/cmd/filch/internal/selector"
	"github.com/filchsched/filch/cmd/filch/internal/submit"
	"github.com/filchsched/filch/cmd/filch/internal/top"
	"github.com/filchsched/filch/cmd/filch/python"
)

// runCommandLine runs filch with the given arguments and returns the exit code.
func runCommandLine(args []string, stdin *os.File, stdout, stderr io.Writer) (code int) {
	if len(args) == 1 && args[0] == attendant.Name {
		return run.ServeAttendant(stdin)
	}
	out := &errorTrackingWriter{w: stdout}
	if run.IsParset(os.Args[0], args) {
		out.w = stderr
		defer func() { fmt.Fprintf(stdout, "return %d\n", code) }()
	}
	root, args, err := commandForProgram(os.Args[0], args)
	if err != nil {
		return cli.Report(err, stderr)
	}
	root.SetArgs(args)
	root.SetIn(stdin)
	root.SetOut(out)
	root.SetErr(stderr)
	err = root.Execute()
	if err == nil {
		err = out.err
	}
	return cli.Report(err, stderr)
}

// commandForProgram returns the root command and its arguments. The command depends on the name under which the binary
// was invoked, because filch can also stand in for GNU parallel.
func commandForProgram(program string, args []string) (*cobra.Command, []string, error) {
	if c, args, ok, err := run.GNUCommandLine(program, args); ok {
		if c != nil {
			c.SetHelpFunc(printHelp)
		}
		return c, args, err
	}
	if len(args) > 0 && args[0] == "--version" {
		args = append([]string{"version"}, args[1:]...)
	}
	if len(args) > 0 && adviceForVerb(args[0]) != "" {
		return nil, nil, fmt.Errorf("unknown command %q: %s", args[0], adviceForVerb(args[0]))
	}
	return newRootCmd(args...), args, nil
}

// adviceForVerb returns what to use instead of a verb that users know from other tools, or "". The verb with the closest
// spelling would mislead them, as "top" does for "stop".
func adviceForVerb(verb string) string {
	switch verb {
	case "stop", "down", "kill":
		return `use "filch leave" to shut down this machine's node, or "filch cancel JOB" to stop a job`
	case "status", "ps", "ls", "list":
		return `use "filch jobs" to list the jobs, "filch nodes" to list the nodes, or "filch top" to watch both`
	case "start":
		return `use "filch up" to start a node, or "filch submit" to start a background job`
	}
	return ""
}

// An errorTrackingWriter records the first write error, because cobra ignores such errors when it prints help.
type errorTrackingWriter struct {
	w   io.Writer
	err error
}

func (c *errorTrackingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	if err != nil && c.err == nil {
		c.err = fmt.Errorf("cannot write to standard output: %w", err)
	}
	return n, err
}

const rootHelp = `filch runs many commands in parallel, on this machine or across a cluster.

  filch run gzip -9k {} ::: *.log            # one command for each file
  filch add pc2 pc3                          # add machines over ssh
  filch run --carry ./fit.py ::: *.csv       # run on all, with your files
  filch submit --carry ./simulate ::: 1 2 3  # run as a background job

On one machine, filch needs no setup. With --carry, commands on other machines use your programs and files, so nothing
has to be installed there. "filch help run" explains the syntax, which is that of GNU parallel.

A node is a filch process that shares work with the other nodes of its cluster. A task is one command, and a job is a
set of tasks that you submit together.`

// scriptedVerbs has the constructors of the verbs that scripts call many times.
var scriptedVerbs = map[string]func() *cobra.Command{
	"run": run.NewRunCmd, "exec": run.NewExecCmd, "submit": submit.NewCmd, "jobs": newJobsCmd, "logs": newLogsCmd, "wait": newWaitCmd,
}

// newRootCmd returns the root command with all verbs. If args begins with one of scriptedVerbs, it adds only that verb,
// because defining the flags of all other verbs would take a tenth of the time of a short call.
func newRootCmd(args ...string) *cobra.Command {
	root := &cobra.Command{
		Use:           "filch",
		Short:         "Run many commands in parallel, on one machine or a cluster",
		Long:          rootHelp,
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.SetFlagErrorFunc(cli.ExplainFlagError)
	root.SetHelpFunc(printHelp)
	root.SetHelpCommand(newHelpCmd())
	if len(args) > 0 && scriptedVerbs[args[0]] != nil {
		root.AddCommand(scriptedVerbs[args[0]]())
		return root
	}
	// This flag exists only for the help and for completion. commandForProgram rewrites it to the verb "version".
	root.Flags().Bool("version", false, "print filch's version")
	root.AddCommand(run.NewRunCmd(), run.NewExecCmd(), newTopologyCmd(), newVersionCmd())
	root.AddCommand(submit.NewCmd(), newJobsCmd(), newLogsCmd(), newAttachCmd(), newWaitCmd(), newCancelCmd(), newUpdateCmd(), newRetryCmd(), newTakeCmd(), submit.NewFetchCmd(selector.ResolveSent), top.NewTopCmd(), newWebCmd(), newExplainCmd(), newStealsCmd(), decide.NewCmd(), newTraceCmd(), newHistoryCmd(), newUsageCmd())
	root.AddCommand(newUpCmd(), hosts.NewAddCmd(addedNodeFlags()), hosts.NewAdmitCmd(), hosts.NewUpgradeCmd(), hosts.NewRemoveCmd(), newNodesCmd(), newLeaveCmd(), newCordonCmd(), newDrainCmd(), newUncordonCmd(), newJoinStringCmd(), newDoctorCmd(), hosts.NewSecretCmd(), hosts.NewTrustCmd(), hosts.NewExpelCmd(), hosts.NewDialStdioCmd())
	root.AddCommand(newTestbedCmd(), python.NewCmd())
	return root
}
