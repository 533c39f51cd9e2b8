package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/doctor"
)

// newDoctorCmd is `filch doctor`.
func newDoctorCmd() *cobra.Command {
	var (
		local  localNode
		output outputFormat
		listen []string
	)
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check this machine for problems and suggest fixes",
		Long: `Check this machine for problems that affect a node, and suggest a fix for each problem. The checks
cover ports, UDP, the clock, cgroups, multicast for mDNS, quotas and permissions. They change nothing, and they
work whether or not a node is running.

The exit code is 1 if a check finds a problem. Warnings only suggest improvements.`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			p := doctor.Patient{DataDir: local.dataDir, Listen: listen}
			if p.DataDir == "" {
				p.DataDir = os.Getenv("FILCH_DATA_DIR")
			}
			var err error
			if p.DataDir == "" {
				if p.DataDir, err = control.DefaultDataDir(os.Getenv); err != nil {
					return err
				}
			}
			ctx := contextOf(cmd)
			p.Socket = filepath.Join(p.DataDir, control.SocketName)
			if p.Client, err = local.find(ctx); err == nil {
				p.Socket = p.Client.Socket()
				if n, err := p.Client.Node(ctx); err == nil && local.dataDir == "" && n.DataDir != "" {
					p.DataDir = n.DataDir
				}
			} else {
				p.Absent = err
				if path := local.path(); path != "" {
					p.Socket = path
				}
			}
			if len(p.Listen) == 0 {
				if p.Listen, err = node.PrivateListen(node.DefaultPort); err != nil {
					return err
				}
			}
			findings := doctor.Examine(ctx, p)
			if err := output.write(cmd.OutOrStdout(), findings, func() string { return findingsText(findings) }); err != nil {
				return err
			}
			if !doctor.Healthy(findings) {
				return exitCode(1)
			}
			return nil
		},
	}
	local.register(cmd)
	output.register(cmd)
	cmd.Flags().StringArrayVar(&listen, "listen", nil,
		"if no node is running, check whether a node could listen on `HOST:PORT`; may be repeated")
	return cmd
}

// findingsText is a table of what was found.
func findingsText(findings []doctor.Finding) string {
	var b strings.Builder
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, f := range findings {
		fmt.Fprintf(t, "%s\t%s\t%s\n", f.Status, f.Check, plain(f.Found))
		if f.Do != "" {
			fmt.Fprintf(t, "\t\t→ %s\n", f.Do)
		}
	}
	t.Flush()
	return b.String()
}
