package node

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	gossiphost "github.com/filchsched/filch/gossip/host"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/apierr"
	"github.com/filchsched/filch/internal/job/apiview"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/node/internal/inmemory"
)

// Config configures a node. The zero value is valid and describes a standalone node, which opens no port, has no peers
// and stores no state on disk.
type Config struct {
	// Name identifies the node in tables and logs. The default is the machine's host name.
	Name string
	// DataDir is the directory in which the node stores its identity, the cluster's secret and its other state. It is
	// created with mode 0700. Without it, the node gets a new identity at each start and forgets its cluster.
	DataDir string
	// Join lists join strings, as printed by "filch join-string" or returned by Node.JoinString. They must all be for
	// the same cluster. If Join is empty, the node rejoins the cluster recorded in DataDir, or else starts a new one.
	Join []string
	// Listen lists the HOST:PORT addresses at which other nodes can reach this one, over both UDP and TCP. Port 0 picks
	// a free port, which with a DataDir is the same at each start unless it is in use. The host "private" stands for all
	// of this machine's addresses that are not routed on the Internet, including those that it gets later. If Listen is
	// empty, the node can still join nodes that listen.
	Listen []string
	// Host is an existing libp2p host that the node shares with the program's own protocols. If it is set, Listen and
	// MDNS must be unset. The host's key, which must be an Ed25519 key, becomes the node's identity, and the node does
	// not close the host. Either all members of a cluster set Host or none does, because the two kinds of node cannot
	// connect to each other. filch's protocol IDs begin with /filch/. Without a DataDir, wait at least a second before
	// you restart a node on the same host.
	Host host.Host
	// MDNS makes the node discover members on the local network, and advertise itself there.
	MDNS bool
	// Metered says that the node is on a paid link. While idle, it then talks to only one other member, which must not be
	// metered, and its failure is noticed after about two minutes. It works for other nodes only if they name it or
	// require one of its labels, and it holds no replicas and passes on no files or tasks. It gets the label
	// "filch.metered=yes".
	Metered bool
	// Labels describe the node, so that jobs can select it. The labels "rack" and "zone" also determine its distance
	// from other nodes. A key that begins with "!", as in "!gpu": "yes", reserves the node for jobs that require that
	// label.
	Labels map[string]string
	// Workers is the number of cores for tasks. The default is all usable cores. For a node with a network, the default
	// is limited to GOMAXPROCS-1, but is at least 1. A program that sets Workers to GOMAXPROCS should raise GOMAXPROCS
	// by one, so that networking is not starved.
	Workers int
	// ShareCores makes the nodes on one Linux machine divide its cores among themselves. A node that sets Workers keeps
	// that number, and the others leave room for the cores that it is using. Without Workers, the node may use all
	// usable cores, so raise GOMAXPROCS by one.
	ShareCores bool
	// OnBusy, if not nil, is told within about a second whether the node has work, which means running tasks,
	// unfinished jobs of its own, or files to serve. It may be told the same repeatedly, and must not block. A
	// standalone node does not call it.
	OnBusy func(busy bool)
	// Has lists the node's resources for tasks, each as NAME=AMOUNT or NAME=INDICES, such as "licence=3" or "gpu=0,1".
	// Each index is a device that serves one task at a time. A count of GPUs selects the first ones, and without an
	// entry for GPUs the node offers all that it detects. Entries such as "mem=12G" and "cores=4" set the memory and
	// the cores that are available to tasks.
	Has []string
	// PeersNice is the nice value, from -20 to 19, of all work for other nodes relative to this node's own work. Each
	// step changes the weight by a factor of 1.25. At 0, each side gets half of the cores while both have tasks
	// waiting. A positive value also lowers the CPU and disk priority that the kernel gives other nodes' commands.
	PeersNice int
	// LendWhile, if set, is a shell command that the node runs every two seconds. While it fails or hangs, the node
	// takes no work from other nodes and freezes their commands, which go back to their home nodes after 30 seconds.
	// Other members see the first line of its output as the reason. The node's own jobs are not affected.
	LendWhile string
	// Shares sets the tenants' shares of this node. Each entry is TENANT=WEIGHT, optionally followed by minimums and
	// maximums for any resource, as in "lab=3,min=cpu:2,max=cpu:8". The tenant "own" is this node's own work and has
	// weight 1. The tenant "peers" is all work for other nodes, so an entry such as "peers=0.5" overrides PeersNice.
	Shares []string
	// Accept lists the kinds of tasks that this node runs for other nodes, in addition to registered Go functions.
	// KindExec accepts any command; see RunAs. KindWasm accepts WebAssembly programs. If it is the only kind, the
	// kernel confines those programs to their own files, which requires Linux 6.2 and a program that imports exec/wasm.
	Accept []string
	// RunAs is the user that runs other members' commands if this process runs as root. Such a node needs RunAs or
	// RunAsSubmitter to accept KindExec. A node that does not run as root runs all commands as its own user.
	RunAs string
	// RunAsSubmitter lets a node that runs as root run each command as the user who submitted it, who must have the same
	// name and user ID on this machine. The node cannot verify that user, so every member can run commands as root.
	// FILCH_RUN_AS_SUBMITTER=true in the environment has the same effect, and RunAs takes precedence over both. A DataDir
	// in which an earlier release ran such a node keeps this behaviour.
	RunAsSubmitter bool
	// Groups lists user groups of this machine that get their own control socket, as in "lab=run". See
	// control.ParseGroup for the syntax.
	Groups []string
	// Functions maps names to untyped functions that tasks may call on this node. A function must have the same name on
	// all nodes. Node.Register can add more later. Functions created with Define need not be listed.
	// Restricted members cannot call untyped functions on trusted members, because [OpenToRestricted] needs Define.
	Functions map[string]Function
	// EncodeAlways makes the node encode and decode the arguments and results of typed functions even for calls that
	// stay on the node. Use it in tests to find values that could not be sent to another node. It also makes a call
	// fail if the function modifies its argument, unless the call was made with After.
	EncodeAlways bool
	// Observer, if not nil, is notified of the calls of typed functions that this node makes and runs.
	Observer Observer
	// Socket is the path of the Unix socket for the control API. If it is empty, the node opens no such socket.
	Socket string
	// ControlListen is a HOST:PORT address at which the node serves the control API over unencrypted HTTP, to clients
	// that present ControlToken. If it is empty, the API is not served over TCP.
	ControlListen string
	// ControlToken is the bearer token for ControlListen, and must have at least 16 bytes. By default, the node
	// generates a token and stores it in the file "control-token" in DataDir.
	ControlToken string
	// DrainTimeout limits how long a shutdown takes, which includes waiting for running tasks and announcing the node's
	// departure. The default is DefaultDrainTimeout.
	DrainTimeout time.Duration
	// Remember limits how long the node retains finished jobs and their output. By default there is no time limit. In
	// either case, the node retains only the 4,096 jobs that finished last.
	Remember time.Duration
	// Snapshots limits the disk space, in bytes, for the files of jobs that other machines hand over to this node,
	// including the files that their commands create. The default is a quarter of the disk that holds DataDir.
	Snapshots int64
	// Outputs limits the disk space, in bytes, for the output of the commands that are submitted to this node. The
	// default is a tenth of the disk that holds DataDir, but at most 10 GiB. A value below 1 MiB counts as 1 MiB.
	Outputs int64
	// Cache limits the disk space, in bytes, for the files that the node caches for commands of other machines, and for
	// the contents of each [File] that it stores. The default is a tenth of the disk that holds DataDir.
	Cache int64
	// Logger receives the node's log messages, of which a healthy node writes few. If it is nil, they are discarded.
	Logger *slog.Logger

	inMemory        func(peer.ID) inmemory.Network // replaces the real network; set by package nodetest
	rosterClock     func() time.Time               // replaces time.Now for the absence of members, in tests
	sleepHoldsCores bool                           // see inmemory.SleepHoldsCores
	shares          []task.Share                   // parsed from Shares
	supplies        []task.Supply                  // parsed from Has, without cores and memory
	gpus            proc.GPUs                      // the GPUs that were detected for supplies
	users           *command.Users                 // parsed from RunAs
	groups          []control.Group                // parsed from Groups
	memory          int64                          // bytes for tasks, parsed from Has; 0 means all of the machine's memory
	elastic         elasticSettings

	inheritsRunAsSubmitter bool // DataDir stands in for RunAsSubmitter
}

// DefaultDrainTimeout is the default for Config.DrainTimeout.
const DefaultDrainTimeout = 10 * time.Second

// These are the task kinds for Config.Accept. KindExec stands for any command, and KindWasm only for commands that are
// WebAssembly programs.
const (
	KindExec = "exec"
	KindWasm = "wasm"
)

// isSandboxed reports whether other nodes' commands are confined to their own files.
func (c *Config) isSandboxed() bool {
	return slices.Contains(c.Accept, KindWasm) && !slices.Contains(c.Accept, KindExec)
}

// These are the limits of a configuration. The limits on the name, labels and addresses follow from the size of the
// record that a node announces.
const (
	maxNodeNameLen = 128 // the length of a node's name in bytes
	maxLabels      = 32
	maxListenAddrs = 32
	maxJoinStrings = 16
	maxWorkers     = 1 << 16
	minTokenLen    = control.MinToken
)

// ErrConfig is wrapped by every error that is caused by an invalid [Config].
var ErrConfig = errors.New("invalid configuration")

// networked reports whether the configuration needs a network.
func (c *Config) networked() bool {
	return len(c.Listen) > 0 || len(c.Join) > 0 || c.MDNS || c.Host != nil || c.inMemory != nil
}

// withDefaults validates c and returns it with the defaults filled in.
func (c Config) withDefaults() (Config, error) {
	if c.Name == "" {
		c.Name, _ = os.Hostname()
	}
	if c.Name == "" {
		c.Name = "node"
	}
	if c.DrainTimeout == 0 {
		c.DrainTimeout = DefaultDrainTimeout
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	c.Accept = slices.Compact(slices.Sorted(slices.Values(c.Accept)))
	if err := c.parseSupplies(); err != nil {
		return c, fmt.Errorf("%w: has: %w", ErrConfig, err)
	}
	if err := c.parseTenantShares(); err != nil {
		return c, fmt.Errorf("%w: share: %w", ErrConfig, err)
	}
	var err error
	if c.users, err = command.NewUsers(c.RunAs); err != nil {
		return c, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if err := c.parseGroups(); err != nil {
		return c, fmt.Errorf("%w: group: %w", ErrConfig, err)
	}
	if c.Metered {
		c.Labels = apiview.NonNilMap(c.Labels)
		c.Labels[task.MeteredKey] = task.MeteredValue
	}
	if err := c.check(); err != nil {
		return c, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if err := c.checkRootIsIntended(); err != nil {
		return c, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	c.Labels = withReservedLabels(c.Labels)
	return c, nil
}

func (c *Config) check() error {
	switch {
	case len(c.Name) > maxNodeNameLen || strings.ContainsFunc(c.Name, task.Unprintable):
		return fmt.Errorf("name %q: a node name must have at most %d bytes and no control characters", clipForError(c.Name), maxNodeNameLen)
	case c.Workers < 0 || c.Workers > maxWorkers:
		return fmt.Errorf("workers: %d is not between 0 (all usable cores) and %d", c.Workers, maxWorkers)
	case c.PeersNice < fair.NiceMin || c.PeersNice > fair.NiceMax:
		return fmt.Errorf("nice value for tasks from other nodes: %d is not between %d and %d", c.PeersNice, fair.NiceMin, fair.NiceMax)
	case c.DrainTimeout < 0:
		return fmt.Errorf("drain timeout: %v is negative", c.DrainTimeout)
	case c.Cache < 0:
		return fmt.Errorf("cache: the size must not be negative, but is %d", c.Cache)
	case c.Remember < 0:
		return fmt.Errorf("remember: the time to remember finished jobs must not be negative, but is %v", c.Remember)
	case len(c.Listen) > maxListenAddrs:
		return fmt.Errorf("listen: too many addresses: %d (the limit is %d)", len(c.Listen), maxListenAddrs)
	case len(c.Join) > maxJoinStrings:
		return fmt.Errorf("join: too many join strings: %d (the limit is %d)", len(c.Join), maxJoinStrings)
	case c.ControlToken != "" && len(c.ControlToken) < minTokenLen:
		return fmt.Errorf("control token: %d bytes is too short to be secure; use at least %d", len(c.ControlToken), minTokenLen)
	case c.ControlToken != "" && c.ControlListen == "":
		return errors.New("control token: a token is used only when the control API listens on TCP; set the control listen address too")
	case c.ControlListen != "" && c.ControlToken == "" && c.DataDir == "":
		return errors.New("control listen: the control API needs a token to listen on TCP: set a control token, or a data directory in which the node can store one")
	}
	if c.Host != nil && (c.MDNS || len(c.Listen) > 0) {
		return errors.New("host: Listen and MDNS must be unset when you supply your own libp2p host")
	}
	if c.elastic.growCommand != "" && !c.networked() {
		return errors.New("grow: no machine can join a standalone node")
	}
	if c.MDNS && len(c.Listen) == 0 {
		return errors.New("mdns: other nodes cannot discover a node that does not listen; set a listen address too")
	}
	for _, l := range c.Listen {
		if err := checkListen(l); err != nil {
			return fmt.Errorf("listen: %w", err)
		}
	}
	if c.ControlListen != "" {
		if err := checkListen(c.ControlListen); err != nil {
			return fmt.Errorf("control listen: %w", err)
		}
		if strings.HasPrefix(c.ControlListen, gossiphost.Private+":") {
			return fmt.Errorf("control listen: %q means all of this machine's private addresses, but the control API listens on only one: give one IP address", clipForError(c.ControlListen))
		}
	}
	for _, k := range c.Accept {
		if k != KindExec && k != KindWasm {
			return fmt.Errorf("accept: unknown task kind %q; use %q or %q", clipForError(k), KindExec, KindWasm)
		}
	}
	if c.isSandboxed() {
		if err := proc.Confines(); err != nil {
			return fmt.Errorf("accept: this machine cannot sandbox WebAssembly programs: %w", err)
		}
	}
	return checkLabels(c.Labels)
}

// checkListen returns an error if s is not a valid HOST:PORT address to listen on.
func checkListen(s string) error {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		return fmt.Errorf("%q is not HOST:PORT (an IPv6 address goes in brackets, as in [::1]:7447)", clipForError(s))
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("%q: the port must be a number up to 65535 (0 picks a free port)", clipForError(s))
	}
	if _, err := netip.ParseAddr(host); err != nil && host != "" && host != "localhost" && host != gossiphost.Private {
		return fmt.Errorf("%q: the host must be an IP address of this machine, not a name", clipForError(s))
	}
	return nil
}

func checkLabels(labels map[string]string) error {
	if len(labels) > maxLabels {
		return fmt.Errorf("too many labels: %d (the limit is %d)", len(labels), maxLabels)
	}
	for k, v := range labels {
		of, kept := strings.CutPrefix(k, "!")
		if err := task.CheckLabel(of, v); err != nil {
			return err
		}
		if other, both := labels[of]; kept && both && other != v {
			return fmt.Errorf("label %s is given twice, as %q and %q", of, clipForError(other), clipForError(v))
		}
	}
	if len(withReservedLabels(labels)) > maxLabels {
		return fmt.Errorf("too many labels: the limit is %d, and each label marked with ! (which reserves the node for jobs that require the label) counts as two", maxLabels)
	}
	return nil
}

// withReservedLabels returns a copy of labels in which each reserving key, such as "!gpu", also appears without the
// "!".
func withReservedLabels(labels map[string]string) map[string]string {
	all := maps.Clone(labels)
	for k, v := range labels {
		if of, kept := strings.CutPrefix(k, "!"); kept {
			all[of] = v
		}
	}
	return all
}

// clipForError shortens user input for an error message.
func clipForError(s string) string { return apierr.Clip(s) }

// kindFunc is the task kind that a node announces if it has registered Go functions.
const kindFunc = "func"

// parseGroups parses c.Groups.
func (c *Config) parseGroups() error {
	c.groups = nil
	for _, text := range c.Groups {
		g, err := control.ParseGroup(text)
		if err != nil {
			return err
		}
		if g.Right > control.RightSee && !proc.MayChangeUser() {
			return errors.New(clipForError(text) + `: only a node running as root on Linux can run commands as the users who submit them: start it with sudo, or give the group only the "see" right`)
		}
		c.groups = append(c.groups, g)
	}
	return nil
}
