package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/node/control"
)

// newCordonCmd returns the command "filch cordon".
func newCordonCmd() *cobra.Command {
	return configureCordonCmd(&cobra.Command{
		Use:   "cordon [node]",
		Short: "Stop a node from starting new tasks",
		Long: `Stop a node from starting new tasks, including the tasks of its own jobs and runs. NODE defaults to
this machine's node.

Running tasks continue, and waiting tasks move to other nodes, unless their job can run only on this node. The node
stays cordoned, even after a restart, until you run "filch uncordon".

To also wait for the running tasks to finish, use "filch drain".`,
		Example: "  filch cordon\n  filch cordon web2",
	}, true, "%s is cordoned and starts no new tasks: undo this with \"filch uncordon\"")
}

// newUncordonCmd returns the command "filch uncordon".
func newUncordonCmd() *cobra.Command {
	return configureCordonCmd(&cobra.Command{
		Use:   "uncordon [node]",
		Short: "Let a cordoned node start tasks again",
		Long: `Let a node start tasks again after "filch cordon" or "filch drain". NODE defaults to this
machine's node.`,
	}, false, "%s can start tasks again")
}

// configureCordonCmd makes c cordon a node if on is set, and uncordon it otherwise. successFormat is the message to
// print afterwards, with %s for the node's name.
func configureCordonCmd(c *cobra.Command, on bool, successFormat string) *cobra.Command {
	var local cli.LocalNode
	c.Args, c.ValidArgsFunction = cli.Arguments(0, 1, "one node"), local.CompleteNodes(1)
	c.RunE = func(c *cobra.Command, args []string) error {
		client, err := local.Find(cli.ContextOf(c))
		if err != nil {
			return err
		}
		status, err := client.Cordon(cli.ContextOf(c), strings.Join(args, ""), control.Cordoning{On: &on}, 0)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(c.OutOrStdout(), successFormat+"\n", render.Sanitize(status.Node))
		return err
	}
	local.Register(c)
	return c
}
