package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/hosts"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/exec/wasm"
	"github.com/filchsched/filch/node"
)

// newUpCmd is `filch up`.
func newUpCmd() *cobra.Command {
	var o upOptions
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Run a node on this machine, in the foreground",
		Long: `Run a node on this machine, in the foreground. The node connects to the other nodes of its cluster
and shares work with them. It runs their commands only if you pass --accept exec. Other filch commands reach the
node through a control socket that only your user can open.

On its first start, the node creates a new cluster, unless you tell it to join an existing cluster. Its data
directory remembers the node's identity and its cluster. Nodes of one cluster find each other automatically on a
local network.

To join a cluster, pass the output of "filch join-string" with --join-file, in $FILCH_JOIN or in the configuration
file. Avoid --join, because other users can see it in the process list. Alternatively, run "filch admit" on a
machine in the cluster and start this node with --ask.

If standard output is not a terminal, the node prints a join string when it starts. A join string contains the
cluster's secret, so protect it like a password.

You can also give the node's settings as environment variables (FILCH_DATA_DIR for --data-dir) or in a TOML file
(data-dir = "…"). Flags override variables, and variables override the file.

SIGTERM or Ctrl-C shuts the node down gracefully. A second signal stops it immediately.`,
		Example: `  filch up --accept exec          # start the first node of a cluster
  ssh first filch join-string | filch up --accept exec --join-file -
  filch up --accept exec --ask    # join through "filch admit"
  filch up --listen 10.0.0.5:7447 --label rack=r1 --label zone=z1
  filch up --solo --data-dir /tmp/try`,
		Args: func(cmd *cobra.Command, args []string) error {
			if o.askAddress == cli.AnyMember && len(args) == 1 { // --ask HOST
				o.askAddress = args[0]
				return nil
			}
			return cli.NoArguments(cmd, args)
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runNode(cli.ContextOf(cmd), &o, cmd)
		},
	}
	o.register(cmd)
	return cmd
}

// runNode runs a node until a signal or "filch leave" ends it.
func runNode(ctx context.Context, o *upOptions, cmd *cobra.Command) error {
	out, errs := cmd.OutOrStdout(), cmd.ErrOrStderr()
	config, notices, err := o.buildConfig(os.LookupEnv, cmd.InOrStdin())
	if err != nil {
		return err
	}
	for _, n := range notices {
		fmt.Fprintf(errs, "filch: %s\n", n)
	}
	if o.askAddress != "" {
		end, err := node.ChangeOver(config.DataDir) // before users have exchanged words in vain
		if err != nil {
			return err
		}
		host, _ := os.Hostname()
		join, err := hosts.AskToJoin(ctx, o.askAddress, cmp.Or(config.Name, host, "a new machine"), cmd.InOrStdin(), errs)
		if err := errors.Join(err, end(err == nil)); err != nil {
			return err
		}
		config.Join = append(config.Join, join)
	}
	config.Logger = slog.New(slog.NewTextHandler(errs, &slog.HandlerOptions{Level: o.level.level}))
	ctx, stop := cli.UntilSignal(ctx)
	defer stop()
	service := detectServiceManager(os.Getenv)
	config.ShareCores = true // all are for tasks: reserveNetworkThread sees to the network
	if config.Labels[cli.LabelBattery] == "" && hasBattery(powerSupplyDir) {
		config.Labels = withLabel(config.Labels, cli.LabelBattery, "yes")
	}
	n, err := startWithUniqueName(ctx, config, errs)
	if err != nil {
		return cli.ExplainStartError(err)
	}
	if slow := wasm.Slow(); slow != "" {
		config.Logger.Info(slow)
	}
	reserveNetworkThread(cmp.Or(config.Workers, cli.UsableCPUs()), os.Getenv)
	if render.IsTerminal(os.Stdout) && !service.isPresent() {
		members, others := waitForPeers(ctx, n), ""
		if len(members) == 1 && config.MDNS && n.Joined() {
			others = discoverNearbyClusters(ctx)
		}
		fmt.Fprint(out, greetingText(members, others))
	} else if err := printNodeInfo(ctx, out, n, service.isPresent()); err != nil {
		return err
	}
	service.notifyReady(ctx, n)
	<-n.Ending()
	service.notifyStopping()
	<-n.Done()
	return nodeExitError(n.Err(), errs)
}

func withLabel(labels map[string]string, key, value string) map[string]string {
	all := map[string]string{key: value}
	maps.Copy(all, labels)
	return all
}

// exitDuplicateIdentity is the exit code of a node that would end again after each start, because it runs with the identity of an older one.
// docs/filch.service names it, so that systemd does not start the node again.
const exitDuplicateIdentity = 78 // sysexits' EX_CONFIG, which systemctl status shows as CONFIG

// nodeExitError gives the end of a node that a restart does not help an exit code of its own.
func nodeExitError(err error, errs io.Writer) error {
	if !errors.Is(err, node.ErrCopied) {
		return err
	}
	fmt.Fprintf(errs, "filch: %v\n", err)
	return cli.ExitCode(exitDuplicateIdentity)
}

// reserveNetworkThread lets Go run one thread more than there are workers: beside busy ones the network
// would starve, and others would take the node for dead. GOMAXPROCS in the environment takes precedence.
func reserveNetworkThread(workers int, getenv func(string) string) {
	if getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(workers + 1)
	}
}

// printNodeInfo prints the node's name, its addresses, and how to join it. Under a service
// manager it leaves out the join string, since the output is kept in logs.
func printNodeInfo(ctx context.Context, w io.Writer, n *node.Node, managed bool) error {
	about, err := n.About(ctx)
	if err != nil {
		return err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "node     %s %s\n", about.Name, about.ID)
	if about.Cluster == "" {
		b.WriteString("cluster  none (standalone node)\n")
	} else {
		fmt.Fprintf(&b, "cluster  %s\n", about.Cluster)
	}
	if len(about.Listen) == 0 {
		b.WriteString("listen   nowhere\n")
	} else {
		fmt.Fprintf(&b, "listen   %s\n", strings.Join(about.Listen, " "))
	}
	if about.Socket != "" {
		fmt.Fprintf(&b, "socket   %s\n", about.Socket)
	}
	if about.RunsAs != "" {
		fmt.Fprintf(&b, "run as   %s, for commands from other nodes\n", about.RunsAs)
	}
	join, err := n.JoinString(ctx)
	switch {
	case err != nil: // on its own
	case managed:
		b.WriteString("join     run \"filch join-string\" to get the string that other machines join with\n")
	default:
		fmt.Fprintf(&b, "join     %s\n", join)
	}
	_, err = io.WriteString(w, b.String())
	return err
}

// powerSupplyDir is where Linux lists them: Documentation/ABI/testing/sysfs-class-power.
const powerSupplyDir = "/sys/class/power_supply"

// hasBattery reports whether a machine runs on a battery at times, by the power supplies in dir. Those of its mouse and the like do not count.
func hasBattery(dir string) bool {
	all, _ := filepath.Glob(filepath.Join(dir, "*", "type"))
	return slices.ContainsFunc(all, func(path string) bool {
		kind, _ := os.ReadFile(path)
		scope, _ := os.ReadFile(filepath.Join(filepath.Dir(path), "scope"))
		return strings.TrimSpace(string(kind)) == "Battery" && strings.TrimSpace(string(scope)) != "Device"
	})
}
