package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/internal/base/problem"
	"github.com/filchsched/filch/internal/blob/diskspace"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/apiview"
	"github.com/filchsched/filch/internal/job/call"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/node/internal/api"
	"github.com/filchsched/filch/node/internal/filetable"
	"github.com/filchsched/filch/node/internal/hardware"
	"github.com/filchsched/filch/node/internal/inmemory"
	"github.com/filchsched/filch/node/internal/memberview"
	"github.com/filchsched/filch/node/internal/metrics"
	"github.com/filchsched/filch/node/internal/network"
	"github.com/filchsched/filch/node/internal/queue"
	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/topology"
)

// A Node runs tasks, either as a member of a cluster or standalone. Create one with [New] or [Start]. All its methods
// may be called concurrently.
type Node struct {
	config   Config
	joinInfo network.JoinInfo // parsed from Config.Join
	workers  int
	cpus     int // the CPU count of the whole machine
	cpuQuota int // in thousandths of a CPU; 0 if there is none
	coreUse  proc.CoreUse
	memory   int64
	log      *slog.Logger
	names    *gossip.Names // the names of members, for log messages
	members  memberview.View
	api      *api.Backend
	files    filetable.Table
	retained retainedResults
	started  time.Time

	runOnce  sync.Once
	ready    chan struct{} // closed when the node is listening and answering requests
	stopping chan struct{} // closed when the shutdown begins
	ended    chan struct{} // closed when Run has returned
	stopOnce sync.Once     // closes stopping

	// Run sets these fields before it closes ready. They are read-only afterwards.
	self    nodeIdentity
	network *network.Network // nil for a standalone node
	work    *work

	functions     call.Registry
	openFunctions []string // see OpenToRestricted
	// callCache caches the job table's entry (home.LiveCalls) for each function, keyed by name and version. It has
	// other entries under keys of the types limiterKey, byteLimiterKey and localOnlyWarnedKey.
	callCache     sync.Map
	cachedPeerID  atomic.Pointer[core.PeerID] // deriving it costs more than a short call
	callCounts    metrics.Calls
	descendants   descendantCache
	lookups       sharedLookups
	exporter      childExporter
	subtrees      subtreeList
	queueReceiver queue.Receiver
	streamNumbers streamNumbers
	resizedCores  atomic.Int64 // the number of cores set by Resize; 0 if it was never called
	// changedSupplies replaces Config.supplies once the machine's GPUs have changed.
	changedSupplies atomic.Pointer[[]task.Supply]

	joined       *network.JoinState
	leaving      atomic.Bool
	shutdownOnce sync.Once       // runs the graceful shutdown
	drainCtx     context.Context // done when the shutdown stops waiting for running tasks
	expireDrain  context.CancelFunc
	problems     problem.Set

	mu  sync.Mutex // guards err; no other code is called while it is held
	err error      // the result of Run
}

// ErrEnded is the error for using a node that has stopped, or that was stopped before it was ready.
var ErrEnded = home.ErrEnded

// New validates the configuration and returns a node that has not started yet. Call [Node.Run] to start it. All errors
// wrap [ErrConfig].
func New(c Config) (*Node, error) {
	c, err := c.withDefaults()
	if err != nil {
		return nil, err
	}
	invite, err := network.ParseJoinStrings(c.Join)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	names := new(gossip.Names)
	n := &Node{
		config: c, joinInfo: invite, log: names.Logger(c.Logger), names: names, started: time.Now(),
		ready: make(chan struct{}), stopping: make(chan struct{}), ended: make(chan struct{}),
		joined: network.NewJoinState(), openFunctions: definedFuncs.openFunctions(),
	}
	n.drainCtx, n.expireDrain = context.WithCancel(context.Background())
	machine, _ := topology.Read() // returns a usable, if incomplete, topology even after an error
	n.workers, n.cpus, n.memory = capacity(c, machine)
	n.cpuQuota = hardware.CPUQuota(machine)
	n.files.Storage.Limit = c.Cache
	n.exporter.init()
	n.members = memberview.View{
		IsReady: n.isReady, Ended: n.ended, Standalone: n.standaloneMember,
		FormerName: func(id string) string { return n.work.recorder.MemberName(id) },
	}
	n.api = n.newAPI()
	if err := definedFuncs.registerAll(&n.functions); err != nil {
		return nil, fmt.Errorf("%w: functions: %w", ErrConfig, err)
	}
	for name, f := range c.Functions {
		if err := n.functions.Register(name, f); err != nil {
			return nil, fmt.Errorf("%w: functions: %w", ErrConfig, err)
		}
	}
	return n, nil
}

// Start creates a node, runs it in the background, and returns it once it is ready. The node runs until ctx is done or
// [Node.Drain] is called. Start returns an error if the node cannot start.
func Start(ctx context.Context, c Config) (*Node, error) {
	n, err := New(c)
	if err != nil {
		return nil, err
	}
	go n.Run(ctx)
	select {
	case <-n.ready:
		return n, nil
	case <-n.ended:
		if err := n.Err(); err != nil {
			return nil, err
		}
		return nil, ErrEnded
	}
}

// Run starts the node and blocks until it has stopped. When ctx is done, Drain is called or the control API asks the
// node to leave, Run shuts the node down gracefully and returns nil. It returns an error if the node cannot start or
// continue. Run may be called only once.
func (n *Node) Run(ctx context.Context) error {
	err := ErrEnded
	n.runOnce.Do(func() {
		err = n.startAndServe(ctx)
		n.mu.Lock()
		n.err = err
		n.mu.Unlock()
		n.requestStop() // needed if startAndServe has returned because of an error
		close(n.ended)
	})
	return err
}

// Ready returns a channel that is closed when the node is listening and its control socket answers. The node may not
// have joined its cluster yet; see [Node.Joined]. The channel is never closed if the node fails to start.
func (n *Node) Ready() <-chan struct{} { return n.ready }

// Done returns a channel that is closed when Run has returned.
func (n *Node) Done() <-chan struct{} { return n.ended }

// Err returns the error that Run returned, or nil if Run has not returned yet.
func (n *Node) Err() error {
	select {
	case <-n.ended:
	default:
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.err
}

// Drain shuts the node down gracefully: it hands back queued work, waits up to Config.DrainTimeout for running tasks,
// and announces the departure. It returns the result of Run. If ctx is done first, Drain returns its cause and the
// shutdown continues in the background.
//
// This node's jobs that have not finished by then are lost, unless they are durable. The node logs their names,
// [Node.Jobs] still lists them, and their Wait method returns [ErrEnded].
//
// Running calls get three quarters of DrainTimeout. Call Drain after the program has stopped taking requests, and
// before it closes resources that its functions use. A function that ignores its context is logged and left running.
// The library does not shut down on a signal by itself.
func (n *Node) Drain(ctx context.Context) error {
	n.requestStop()
	select {
	case <-n.ended:
		return n.Err()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// ID returns the node's peer ID, which identifies it in its cluster. It returns "" before the node is ready.
func (n *Node) ID() string {
	if !n.isReady() {
		return ""
	}
	return string(n.peerID())
}

// Name returns the node's name, which is Config.Name or else the machine's host name.
func (n *Node) Name() string { return n.config.Name }

// Joined reports whether the node has contacted a member of its cluster. It is also true if there was no member to
// contact.
func (n *Node) Joined() bool { return n.joined.IsSet() }

// WaitJoined waits until [Node.Joined] is true. At that point, the member through which the node joined lists it, and
// the other members do so a moment later. If the node stops first, WaitJoined returns the reason. If ctx is done first,
// it returns an error that says why joining has failed so far.
func (n *Node) WaitJoined(ctx context.Context) error {
	select {
	case <-n.joined.Done():
		return nil
	case <-n.ended:
		return cmp.Or(n.Err(), ErrEnded)
	case <-ctx.Done():
	}
	if why := n.problems.Get("join"); why != "" {
		return errors.New(why)
	}
	var at []string
	for _, p := range n.joinInfo.Peers {
		at = append(at, control.HostPorts(apiview.NonNilList(network.AnnouncedAddrs(p.Addrs)))...)
	}
	return fmt.Errorf("cannot join the cluster: no node has answered at %s: %w", apiview.JoinTruncated(at), context.Cause(ctx))
}

func (n *Node) requestStop() { n.stopOnce.Do(func() { close(n.stopping) }) }

func (n *Node) hasEnded() bool {
	select {
	case <-n.ended:
		return true
	default:
		return false
	}
}

func (n *Node) isReady() bool {
	select {
	case <-n.ready:
		return true
	default:
		return false
	}
}

// startAndServe implements Run. It locks the data directory, records the new incarnation, opens the port, restores the jobs,
// and opens the control socket, in this order. The incarnation must be on disk before the port opens, because it fences
// off old attempts and must never be used twice. The node is then ready, whether or not it has joined its cluster. The
// parts stop in the opposite order.
func (n *Node) startAndServe(parent context.Context) (err error) {
	dir, err := n.loadIdentity()
	if err != nil {
		return err
	}
	if dir != nil {
		defer dir.Close()
	}
	n.members.Self = string(n.peerID())
	n.files.Storage.DataDir = n.self.dir
	defer n.files.Storage.Close()
	if dir != nil {
		removeCache := diskspace.Of(dir.Path).AddCache(&n.files.Storage)
		defer removeCache()
	}
	if n.config.ShareCores {
		n.workers = workerCount(n.config, n.ownShareOfCores(n.workers))
		defer n.coreUse.Close()
	}
	// The node's background goroutines must keep running during the graceful shutdown, so they are not cancelled with
	// parent.
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	var parts sync.WaitGroup
	defer func() {
		if n.work != nil {
			n.work.close()
		}
	}()
	defer parts.Wait()
	defer cancel(nil)
	begin := func(what string, run func(context.Context) error) {
		parts.Go(func() {
			if err := run(ctx); err != nil && ctx.Err() == nil {
				cancel(fmt.Errorf("%s: %w", what, err))
			}
		})
	}
	if n.config.networked() {
		if n.network, err = n.openNetwork(dir); err != nil {
			return err
		}
		defer n.network.Close()
		n.members.Network = n.network
		n.network.Start(begin)
	} else {
		n.joined.Set()
	}
	if n.work, err = n.newWork(); err != nil {
		return err
	}
	n.api.Connect(n.apiParts())
	n.work.startGoroutines(n, begin)
	if n.network != nil {
		n.network.StartTunnels(begin)
	}
	listeners := api.Listeners{Groups: n.config.groups, TCP: n.config.ControlListen, Token: n.config.ControlToken}
	if err := n.api.Serve(listeners, dir, begin); err != nil {
		return err
	}
	close(n.ready)
	select {
	case <-parent.Done():
	case <-n.stopping:
	case <-ctx.Done():
		return context.Cause(ctx) // one of the node's background goroutines has failed
	}
	n.requestStop()
	if !errors.Is(context.Cause(parent), inmemory.ErrKilled) {
		n.shutDownGracefully(n.config.DrainTimeout)
	}
	return nil
}
