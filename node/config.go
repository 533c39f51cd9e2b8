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
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	gossiphost "github.com/filchsched/filch/gossip/host"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/internal/inmemory"
)

// Config sets what a node runs and where it listens. The zero Config is complete: a node on
// its own, which listens nowhere, keeps nothing on disk and has no peers.
type Config struct {
	// Name is for people: in tables and logs. Default: the host's name.
	Name string
	// DataDir is where identity, secret and the count of starts are kept (made with mode
	// 0700). Without one the node has a new identity each time, and forgets its cluster.
	DataDir string
	// Join are join strings of one cluster, as "filch join-string" prints them. Without
	// any the node belongs to the cluster that its data directory remembers, else to a
	// new one.
	Join []string
	// Listen are where others reach this node: HOST:PORT, each one port for UDP and TCP;
	// port 0 picks one. The host private stands for the addresses of this machine that the Internet does not route, also for
	// those that it gets later. Empty: nowhere; the node can still join others that listen.
	Listen []string
	// Host is a libp2p host of the program's own, which carries what the node has to say beside the program's own
	// protocols; then there is nothing to Listen on. The host's identity, an Ed25519 key, is the node's, and the host is not closed
	// with it. All members of a cluster have hosts of their own, or none has: a filch port does not talk to such hosts.
	Host host.Host
	// MDNS has the node look for members on the local network, and be found there.
	MDNS bool
	// Labels are what the owner says of this node. One whose key begins with ! keeps out jobs that do not require it: "!gpu": "yes". "rack" and "zone" say how far it is
	// from others; the rest is for choosing nodes.
	Labels map[string]string
	// Workers is how many cores are for tasks. Default: as many as may be used; of a node with a network, at most one
	// fewer than GOMAXPROCS, and at least one. A program that sets Workers to GOMAXPROCS should raise GOMAXPROCS by
	// one.
	Workers int
	// ShareCores has nodes on one machine divide its cores (Linux). A node that was told its Workers keeps these, and the others leave room for what it uses.
	// Without Workers, all that may be used are to be divided: raise GOMAXPROCS by one.
	ShareCores bool
	// Has is what this node has for tasks beside cores and memory, NAME=AMOUNT or NAME=INDICES each: "licence=3", "gpu=0,1". Each index is a device, with one
	// task at a time. A number of GPUs stands for the first ones; without any entry for them the node has all that it finds. "mem=12G" and "cores=4" say how much of these is for tasks.
	Has []string
	// PeersNice is the nice value of all work for other nodes together beside this node's own, from -20 to 19: each step is
	// worth a factor of 1.25. At 0 they have half of the cores each while both wait for some.
	PeersNice int
	// Shares are what tenants are entitled to here, TENANT=WEIGHT each, with minima and ceilings of any resource behind: "lab=3,min=cpu:2,max=cpu:8". "own" is
	// this node's own work and has the weight 1, "peers" is all work for other nodes: "peers=0.5" replaces PeersNice.
	Shares []string
	// Accept lists the kinds of tasks that this node runs for others beside registered Go
	// functions: "exec" are commands; see RunAs. "wasm" are those that are WebAssembly programs. With that alone the kernel confines them to their own files; it takes Linux 6.2 and a program that
	// imports exec/wasm.
	Accept []string
	// RunAs is the user that runs the commands of other members, if root has started this process. Default: each command's submitter. That user needs
	// the same name and number here. Commands of a node that root has not started run as its user.
	RunAs string
	// Groups are groups of this machine's users that get a control socket of their own, as in "lab=run": see control.ParseGroup.
	Groups []string
	// Functions are the Go functions that tasks may call here, by name. Nodes that know one
	// call it by the same name. Register adds some later.
	Functions map[string]Function
	// EncodeAlways encodes and decodes arguments and results of typed functions also where a call stays on the node.
	// Tests find by it which values would not travel. A call fails if its function has changed its argument.
	EncodeAlways bool
	// Observer sees the calls of typed functions that this node makes and runs. Default: none.
	Observer Observer
	// Socket is the path of the control socket; empty: none.
	Socket string
	// ControlListen is a HOST:PORT where the node serves the control API on TCP to callers that have
	// ControlToken; empty: nowhere. It is plain HTTP.
	ControlListen string
	// ControlToken is the bearer token for it, at least 16 bytes. Default: one that is
	// made and kept in the data directory, in the file "control-token".
	ControlToken string
	// DrainTimeout limits how long the node's end takes: for running tasks to end, and for
	// announcing the departure. Default: 10 s.
	DrainTimeout time.Duration
	// Remember is how long jobs that have ended are remembered at most, with their outputs. Default: until there are more than 1024,
	// the oldest of which are forgotten in any case.
	Remember time.Duration
	// Snapshots is how many bytes of disk files of jobs that other machines leave here may take, with what their commands have made. Default: a quarter of the disk of DataDir.
	Snapshots int64
	// Logger gets what the node has to say; a healthy one says little. Default: nothing.
	Logger *slog.Logger

	inMemory func(peer.ID) inmemory.Network // instead of a port; for package nodetest
	shares   []task.Share                   // what Shares says
	supplies []task.Supply                  // what Has says, but for cores and memory
	users    *command.Users                 // what RunAs says
	groups   []control.Group                // what Groups says
	memory   int64                          // bytes for tasks; 0: as many as the machine has
}

// DefaultDrainTimeout is how long a node that ends waits for what runs, and tries to tell the
// others.
const DefaultDrainTimeout = 10 * time.Second

// The kinds of tasks that are commands: any command, or those alone that are WebAssembly programs.
const (
	KindExec = "exec"
	KindWasm = "wasm"
)

// isSandboxed reports whether commands of others may use nothing of this machine but their own files.
func (c *Config) isSandboxed() bool {
	return slices.Contains(c.Accept, KindWasm) && !slices.Contains(c.Accept, KindExec)
}

// Bounds of a configuration. The first ones are what an announcement has room for.
const (
	maxName    = 128 // bytes
	maxLabels  = 32
	maxListen  = 32
	maxJoin    = 16
	maxWorkers = 1 << 16
	minToken   = control.MinToken
)

// ErrConfig is wrapped by errors that a Config's contents are to blame for.
var ErrConfig = errors.New("invalid configuration")

// networked reports whether the configuration asks for other nodes at all.
func (c *Config) networked() bool {
	return len(c.Listen) > 0 || len(c.Join) > 0 || c.MDNS || c.Host != nil || c.inMemory != nil
}

// withDefaults returns c with its defaults, or what is wrong with it.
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
	if err := c.parseHas(); err != nil {
		return c, fmt.Errorf("%w: has: %w", ErrConfig, err)
	}
	if err := c.parseShares(); err != nil {
		return c, fmt.Errorf("%w: share: %w", ErrConfig, err)
	}
	var err error
	if c.users, err = command.NewUsers(c.RunAs); err != nil {
		return c, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if err := c.parseGroups(); err != nil {
		return c, fmt.Errorf("%w: group: %w", ErrConfig, err)
	}
	if err := c.check(); err != nil {
		return c, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	c.Labels = withReservedLabels(c.Labels)
	return c, nil
}

func (c *Config) check() error {
	switch {
	case len(c.Name) > maxName || strings.ContainsFunc(c.Name, task.Unprintable):
		return fmt.Errorf("name %q: a node name must have at most %d bytes and no control characters", clip(c.Name), maxName)
	case c.Workers < 0 || c.Workers > maxWorkers:
		return fmt.Errorf("workers: %d is not between 0 (all usable cores) and %d", c.Workers, maxWorkers)
	case c.PeersNice < fair.NiceMin || c.PeersNice > fair.NiceMax:
		return fmt.Errorf("nice value for tasks from other nodes: %d is not between %d and %d", c.PeersNice, fair.NiceMin, fair.NiceMax)
	case c.DrainTimeout < 0:
		return fmt.Errorf("drain timeout: %v is negative", c.DrainTimeout)
	case c.Remember < 0:
		return fmt.Errorf("remember: the time to remember finished jobs must not be negative, but is %v", c.Remember)
	case len(c.Listen) > maxListen:
		return fmt.Errorf("listen: too many addresses: %d (the limit is %d)", len(c.Listen), maxListen)
	case len(c.Join) > maxJoin:
		return fmt.Errorf("join: too many join strings: %d (the limit is %d)", len(c.Join), maxJoin)
	case c.ControlToken != "" && len(c.ControlToken) < minToken:
		return fmt.Errorf("control token: %d bytes is too short to be secure; use at least %d", len(c.ControlToken), minToken)
	case c.ControlToken != "" && c.ControlListen == "":
		return errors.New("control token: a token is used only when the control API listens on TCP; set the control listen address too")
	case c.ControlListen != "" && c.ControlToken == "" && c.DataDir == "":
		return errors.New("control listen: the control API needs a token to listen on TCP: set a control token, or a data directory in which the node can store one")
	}
	if c.Host != nil && (c.MDNS || len(c.Listen) > 0) {
		return errors.New("host: Listen and MDNS must be unset when you supply your own libp2p host")
	}
	if c.MDNS && len(c.Listen) == 0 {
		return errors.New("mdns: other nodes cannot discover a node that does not listen; set a listen address too")
	}
	for _, l := range c.Listen {
		if err := CheckListen(l); err != nil {
			return fmt.Errorf("listen: %w", err)
		}
	}
	if c.ControlListen != "" {
		if err := CheckListen(c.ControlListen); err != nil {
			return fmt.Errorf("control listen: %w", err)
		}
		if strings.HasPrefix(c.ControlListen, gossiphost.Private+":") {
			return fmt.Errorf("control listen: %q means all of this machine's private addresses, but the control API listens on only one: give one IP address", clip(c.ControlListen))
		}
	}
	for _, k := range c.Accept {
		if k != KindExec && k != KindWasm {
			return fmt.Errorf("accept: unknown task kind %q; use %q or %q", clip(k), KindExec, KindWasm)
		}
	}
	if c.isSandboxed() {
		if err := proc.Confines(); err != nil {
			return fmt.Errorf("accept: this machine cannot sandbox WebAssembly programs: %w", err)
		}
	}
	return checkLabels(c.Labels)
}

// CheckListen returns what is wrong with a HOST:PORT to listen on. The host is an address,
// empty for all addresses, localhost, or private.
func CheckListen(s string) error {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		return fmt.Errorf("%q is not HOST:PORT (an IPv6 address goes in brackets, as in [::1]:7447)", clip(s))
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("%q: the port must be a number up to 65535 (0 picks a free port)", clip(s))
	}
	if _, err := netip.ParseAddr(host); err != nil && host != "" && host != "localhost" && host != gossiphost.Private {
		return fmt.Errorf("%q: the host must be an IP address of this machine, not a name", clip(s))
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
			return fmt.Errorf("label %s is given twice, as %q and %q", of, clip(other), clip(v))
		}
	}
	if len(withReservedLabels(labels)) > maxLabels {
		return fmt.Errorf("too many labels: the limit is %d, and each label marked with ! (which reserves the node for jobs that require the label) counts as two", maxLabels)
	}
	return nil
}

// withReservedLabels returns labels with those that a job has to require here: "!gpu" stands for "gpu", too.
func withReservedLabels(labels map[string]string) map[string]string {
	all := maps.Clone(labels)
	for k, v := range labels {
		if of, kept := strings.CutPrefix(k, "!"); kept {
			all[of] = v
		}
	}
	return all
}

// clip bounds what an error repeats.
func clip(s string) string { return task.Clip(s, 60) }

// kindFunc is what an announcement calls registered Go functions.
const kindFunc = "func"
