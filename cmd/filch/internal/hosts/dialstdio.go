package hosts

import (
	"fmt"
	"io"
	"net"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/gossip/host"
)

// NewDialStdioCmd returns the hidden command "filch dial-stdio", which is the far end of a tunnel through ssh.
func NewDialStdioCmd() *cobra.Command {
	return &cobra.Command{
		Use:    "dial-stdio id",
		Short:  "Connect standard input and output to the node with this ID on this machine",
		Hidden: true,
		Args:   cli.Arguments(1, 1, "the ID of a node"),
		RunE: func(c *cobra.Command, args []string) error {
			conn, err := net.Dial("unix", host.TunnelSocket(args[0]))
			if err != nil {
				return fmt.Errorf("the node %s is not running on that machine", args[0])
			}
			defer conn.Close()
			// The first line break ends any unfinished line of the login.
			if _, err := fmt.Fprintf(c.OutOrStdout(), "\n%s\n", host.TunnelReady); err != nil {
				return err
			}
			// The tunnel is over when either direction ends. A read from standard input cannot be interrupted, so the
			// other goroutine ends with the process.
			ended := make(chan error, 2)
			forward := func(to io.Writer, from io.Reader) {
				_, err := io.Copy(to, from)
				ended <- err
			}
			go forward(conn, c.InOrStdin())
			go forward(c.OutOrStdout(), conn)
			return <-ended
		},
	}
}
