package main

import (
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/node/usertext"
)

// newJoinStringCmd returns the command "filch join-string".
func newJoinStringCmd() *cobra.Command {
	var (
		local  cli.LocalNode
		output cli.OutputFormat
	)
	cmd := &cobra.Command{
		Use:   "join-string",
		Short: "Print the join string that lets a machine join the cluster",
		Long: `Print a join string, which contains the cluster's secret and the addresses of some of its nodes.
Any machine that has the string can join the cluster as a full member, so protect it like a password.`,
		Example: `  ssh first filch join-string | filch up --join-file -`,
		Args:    cli.NoArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx := cli.ContextOf(cmd)
			c, err := local.Find(ctx)
			if err != nil {
				return err
			}
			j, err := c.JoinString(ctx)
			if err != nil {
				return err
			}
			if j.Addrs == 0 {
				fmt.Fprintln(cmd.ErrOrStderr(), "filch: the node has no listening address, so this join string works only on the local network, through mDNS")
			}
			if n, err := c.Node(ctx); err == nil && !usertext.LeadsElsewhere(j.JoinString) {
				for _, p := range n.Problems {
					if why, ok := strings.CutPrefix(p, "listen: "); ok {
						fmt.Fprintf(cmd.ErrOrStderr(), "filch: other machines cannot reach the node with this join string: %s\n", why)
					}
				}
			}
			warnOfReadableOutput(cmd.ErrOrStderr())
			return output.Write(cmd.OutOrStdout(), j, func() string { return j.JoinString + "\n" })
		},
	}
	local.Register(cmd)
	output.Register(cmd)
	return cmd
}

// warnOfReadableOutput warns if standard output, which is about to get a join string, is a file whose mode lets other users
// read it. A shell creates such files by default.
func warnOfReadableOutput(notices io.Writer) {
	info, err := os.Stdout.Stat()
	if err != nil || !info.Mode().IsRegular() || runtime.GOOS == "windows" {
		return
	}
	if mode := info.Mode().Perm(); mode&0o044 != 0 {
		fmt.Fprintf(notices, "filch: the output file has mode %04o, so other users may be able to read the cluster's secret: run \"chmod 600\" on that file\n", mode)
	}
}
