package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/attendant"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/proc"
)

// execute runs one command line and returns the exit code.
func runCommandLine(args []string, stdin *os.File, stdout, stderr *os.File) (code int) {
	if len(args) == 1 && args[0] == attendant.Name {
		return attend(stdin)
	}
	out := &checked{w: stdout}
	if asksParset(os.Args[0], args) {
		out.w = stderr
		defer func() { fmt.Fprintf(stdout, "return %d\n", code) }()
	}
	root, args, err := commandLine(os.Args[0], args)
	if err != nil {
		return report(err, stderr)
	}
	root.SetArgs(args)
	root.SetIn(stdin)
	root.SetOut(out)
	root.SetErr(stderr)
	err = root.Execute()
	if err == nil {
		err = out.err
	}
	return report(err, stderr)
}

// commandLine returns the command line of the binary as it is called.
func commandLine(program string, args []string) (*cobra.Command, []string, error) {
	if c, args, ok, err := asGNU(program, args); ok {
		return c, args, err
	}
	if len(args) > 0 && args[0] == "--version" {
		args = append([]string{"version"}, args[1:]...)
	}
	return newRootCmd(args...), args, nil
}

// checked remembers that a write failed: cobra prints help and does not look.
type checked struct {
	w   io.Writer
	err error
}

func (c *checked) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	if err != nil && c.err == nil {
		c.err = fmt.Errorf("cannot write to standard output: %w", err)
	}
	return n, err
}

// An exitCode is an error that carries only the code to exit with: what there was
// to say has been said.
type exitCode int

func (c exitCode) Error() string { return fmt.Sprintf("exit code %d", int(c)) }

// report tells an error on stderr and returns the exit code for it.
func report(err error, stderr io.Writer) int {
	var code exitCode
	switch {
	case err == nil:
		return 0
	case errors.As(err, &code):
		return int(code)
	}
	text := strings.Replace(err.Error(), ": filch: ", ": ", 1) // package proc's errors are whole lines
	fmt.Fprintf(stderr, "filch: %s\n", strings.TrimPrefix(text, "filch: "))
	if errors.As(err, new(failedBefore)) {
		return proc.ExitFilchFailed
	}
	return parallel.ExitError
}

const rootLong = `filch runs many commands in parallel, on this machine or across a cluster.

  filch run gzip -9k {} ::: *.log    # one command for each file
  find . -name '*.png' | filch run 'convert {} {.}.jpg'
  filch run -k --tag 'ping -c1 {} | tail -1' :::: hosts

On one machine, filch needs no setup. "filch run" uses the syntax of GNU parallel, which "filch help run"
explains.

To use several machines, run "filch add HOST", which starts a node on each machine. A node is a filch process that
shares work with the other nodes of its cluster. A task is one command, and a job is a set of tasks that you submit
together.`

// newRootCmd returns the command line with all verbs. If args begin with run or exec it has that verb alone: to describe
// the flags of all others would take a tenth of a short run.
func newRootCmd(args ...string) *cobra.Command {
	root := &cobra.Command{
		Use:           "filch",
		Short:         "Run many commands in parallel, on one machine or a cluster",
		Long:          rootLong,
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.SetFlagErrorFunc(explainFlagError)
	root.SetHelpFunc(printHelp)
	root.SetHelpCommand(newHelpCmd())
	if len(args) > 0 {
		switch args[0] {
		case "run":
			root.AddCommand(newRunCmd())
			return root
		case "exec":
			root.AddCommand(newExecCmd())
			return root
		}
	}
	// This flag exists for the help and for completion. commandLine turns it into the verb version.
	root.Flags().Bool("version", false, "print filch's version")
	root.AddCommand(newRunCmd(), newExecCmd(), newTopologyCmd(), newVersionCmd())
	root.AddCommand(newSubmitCmd(), newJobsCmd(), newLogsCmd(), newAttachCmd(), newWaitCmd(), newCancelCmd(), newRetryCmd(), newTakeCmd(), newFetchCmd(), newTopCmd(), newWebCmd(), newExplainCmd(), newStealsCmd(), newDecideCmd(), newTraceCmd(), newHistoryCmd(), newUsageCmd())
	root.AddCommand(newUpCmd(), newAddCmd(), newAdmitCmd(), newUpgradeCmd(), newRemoveCmd(), newNodesCmd(), newLeaveCmd(), newCordonCmd(), newDrainCmd(), newUncordonCmd(), newJoinStringCmd(), newDoctorCmd(), newSecretCmd(), newExpelCmd())
	root.AddCommand(newTestbedCmd())
	return root
}
