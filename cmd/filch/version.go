package main

import (
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
)

// newVersionCmd returns the command "filch version".
func newVersionCmd() *cobra.Command {
	var output cli.OutputFormat
	c := &cobra.Command{
		Use:   "version",
		Short: "Print filch's version",
		Args:  cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			info, _ := debug.ReadBuildInfo()
			v := cli.VersionOf(info)
			return output.Write(c.OutOrStdout(), v, v.Text)
		},
	}
	output.Register(c)
	return c
}
