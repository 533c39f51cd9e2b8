package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/topology"
)

// newTopologyCmd returns the command "filch topology".
func newTopologyCmd() *cobra.Command {
	var (
		root   string
		output cli.OutputFormat
	)
	cmd := &cobra.Command{
		Use:   "topology",
		Short: "Show this machine's CPUs and the caches that they share",
		Long: `Show this machine's CPUs as filch sees them: which cores, caches and memory they share, how far
apart they are, and how many of them this process may use.

With --root DIR, filch describes another machine from a copy of its /sys and /proc. The copy can be the directory
DIR, or an archive named DIR.tar, DIR.tar.gz or DIR.tar.bz2.`,
		Example: `  filch topology
  filch topology --root dumps/server
  filch topology -o json | jq '.cpus[] | select(.thread == 0).cpu'`,
		Args: cli.NoArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			t, err := readTopology(root)
			if t == nil {
				return err
			}
			if err != nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "filch: cannot read the full hardware topology of this machine: %v\n", err)
			}
			return writeTopology(cmd.OutOrStdout(), t, output)
		},
	}
	cmd.Flags().StringVar(&root, "root", "",
		"describe the machine whose /sys and /proc were copied to `DIR`, instead of this machine")
	output.Register(cmd)
	return cmd
}

// readTopology reads the topology of this machine, or of the machine whose /sys and /proc were copied to root. For this
// machine it always returns a topology, possibly with an error that describes what is missing.
func readTopology(root string) (*topology.Topology, error) {
	if root == "" {
		return topology.Read()
	}
	return topology.ReadRoot(root)
}

// writeTopology prints t as a drawing or as JSON.
func writeTopology(w io.Writer, t *topology.Topology, format cli.OutputFormat) error {
	if format != cli.OutputJSON {
		return t.Draw(w, 0)
	}
	return render.WriteJSON(w, t)
}
