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

	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/internal/datadir"
	"github.com/filchsched/filch/node/internal/inmemory"
	"github.com/filchsched/filch/node/internal/problem"
)

// A Node is one node of a cluster, or a node on its own. Make one with New or Start. All
// methods may be called concurrently.
type Node struct {
	config   Config
	invite   invitation // what the join strings say
	workers  int
	cpus     int // of the whole machine
	coreUse  proc.CoreUse
	memory   int64
	log      *slog.Logger
	names    *gossip.Names // of members, in log
	files    fileTable
	retained retainedResults
	started  time.Time

	runOnce  sync.Once
	ready    chan struct{} // closed when the node listens and answers
	stopping chan struct{} // closed when the node is asked to end
	ended    chan struct{} // closed when Run has returned
	stopOnce sync.Once     // closes asked

	// Written by Run before ready is closed, and not afterwards; read after it.
	self    nodeIdentity
	network *network // nil for a node that asks for no other
	work    *work

	functions   call.Registry
	callCache   sync.Map // home.LiveCalls by the function's name
	descendants descendantCache
	exporter    exporter
	resized     atomic.Int64 // cores for tasks since Resize; 0: as many as at the start

	joined       joinState
	leaving      atomic.Bool
	shutdownOnce sync.Once       // says it
	drainCtx     context.Context // over when what runs was waited for long enough
	expireDrain  context.CancelFunc
	problems     problem.Set

	mu  sync.Mutex // nothing is called while it is held
	err error      // guarded by mu: what Run returned, or the goodbye while it runs
}

// ErrEnded is the error of a node that has ended, or was ended before it was ready.
var ErrEnded = home.ErrEnded

// ErrCopied is wrapped by the error of a node that has ended because another one with its identity is the older one. A new
// start ends in the same way, unless the node gets a new identity: the error's text says how.
var ErrCopied = gossip.ErrTwice

// New checks the configuration and returns a node that has not started: Run it. The
// errors wrap ErrConfig.
func New(c Config) (*Node, error) {
	c, err := c.withDefaults()
	if err != nil {
		return nil, err
	}
	invite, err := readInvitations(c.Join)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	names := new(gossip.Names)
	n := &Node{
		config: c, invite: invite, log: names.Logger(c.Logger), names: names, started: time.Now(),
		ready: make(chan struct{}), stopping: make(chan struct{}), ended: make(chan struct{}),
		joined: joinState{done: make(chan struct{})},
	}
	n.drainCtx, n.expireDrain = context.WithCancel(context.Background())
	n.workers, n.cpus, n.memory = capacity(c)
	n.exporter.init()
	if err := defined.registerAll(&n.functions); err != nil {
		return nil, fmt.Errorf("%w: functions: %w", ErrConfig, err)
	}
	for name, f := range c.Functions {
		if err := n.functions.Register(name, f); err != nil {
			return nil, fmt.Errorf("%w: functions: %w", ErrConfig, err)
		}
	}
	return n, nil
}

// Start makes a node, runs it until ctx is done or Drain is called, and returns it when it
// is ready. If it cannot start, the error says why.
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

// Run is the node's life: it returns when ctx is done, when Drain or Leave was asked for,
// each time after announcing the departure, or with an error when the node cannot start or go on. It
// may be called once.
func (n *Node) Run(ctx context.Context) error {
	err := ErrEnded
	n.runOnce.Do(func() {
		err = n.runParts(ctx)
		n.mu.Lock()
		n.err = err
		n.mu.Unlock()
		n.requestStop() // also where a part broke
		close(n.ended)
	})
	return err
}

// Ready is closed when the node listens and its control socket answers. Whether it has
// joined is another question: see Joined. It never closes for a node that cannot start.
func (n *Node) Ready() <-chan struct{} { return n.ready }

// Ending returns a channel that is closed when the node begins to end, for whatever reason. Announcing the departure
// follows.
func (n *Node) Ending() <-chan struct{} { return n.stopping }

// Done is closed when Run has returned.
func (n *Node) Done() <-chan struct{} { return n.ended }

// Err is what Run returned; nil until then.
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

// Drain announces the departure and ends the node. It returns what Run returned, or the error of
// ctx if that is done first; the node goes on ending then. Jobs that were
// submitted to the node and have not ended by then are lost: the Logger gets their names, Jobs
// still lists them, and their Wait returns ErrEnded.
func (n *Node) Drain(ctx context.Context) error {
	n.requestStop()
	select {
	case <-n.ended:
		return n.Err()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// ID is the node's peer ID, the name under which its cluster knows it. It is "" before the
// node is ready.
func (n *Node) ID() string {
	if !n.isReady() {
		return ""
	}
	return n.self.identity.ID().String()
}

// Name is what people call the node: Config.Name, or the host's name.
func (n *Node) Name() string { return n.config.Name }

// Joined reports whether the node has reached a member of its cluster, or had none to reach.
func (n *Node) Joined() bool { return n.joined.isSet() }

// WaitJoined returns when Joined is true; with why the node ended if it did before; or, when
// ctx is done, with why joining has failed so far. The member through which the node joined lists it then, and the others do a moment later.
func (n *Node) WaitJoined(ctx context.Context) error {
	select {
	case <-n.joined.done:
		return nil
	case <-n.ended:
		return cmp.Or(n.Err(), ErrEnded)
	case <-ctx.Done():
	}
	if why := n.problems.Get("join"); why != "" {
		return errors.New(why)
	}
	var at []string
	for _, p := range n.invite.peers {
		at = append(at, control.HostPorts(nonNilList(announcedAddrs(p.Addrs)))...)
	}
	return fmt.Errorf("cannot join the cluster: no node has answered at %s: %w", apiview.ListSome(at), context.Cause(ctx))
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

// runParts is Run. It takes the data directory, counts the start on disk, opens the port, restores the jobs, and opens the
// control socket, in this order. The start must be on disk before the port opens, because the incarnation fences off old
// attempts and must never be used twice. The node is then ready, whether or not it has joined its cluster. The parts end
// in the opposite order.
func (n *Node) runParts(parent context.Context) (err error) {
	dir, err := n.loadIdentity()
	if err != nil {
		return err
	}
	if dir != nil {
		defer dir.Close()
	}
	n.files.storage.dataDir = n.self.dir
	defer n.files.storage.close()
	if n.config.ShareCores {
		n.workers = workerCount(n.config, n.shareCores(n.workers))
		defer n.coreUse.Close()
	}
	// What runs goes on until the goodbye is said, whatever happens to parent.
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
		if n.network, err = n.connect(dir); err != nil {
			return err
		}
		defer n.network.close()
		begin("cluster", func(ctx context.Context) error { return n.explainCopied(n.network.cluster.Run(ctx)) })
		if r := n.network.rotation; r != nil {
			begin("secret", r.Run)
			begin("secret distribution", r.Distribute)
		}
		begin("join", n.network.joiner.run)
		begin("addresses", n.followAddrs)
	} else {
		n.joined.set()
	}
	if n.work, err = n.newWork(); err != nil {
		return err
	}
	n.work.begin(n, begin)
	if err := n.serveControlAPI(dir, begin); err != nil {
		return err
	}
	close(n.ready)
	select {
	case <-parent.Done():
	case <-n.stopping:
	case <-ctx.Done():
		return context.Cause(ctx) // a part broke
	}
	n.requestStop()
	if !errors.Is(context.Cause(parent), inmemory.ErrKilled) {
		n.shutDownGracefully(n.config.DrainTimeout)
	}
	return nil
}

// explainCopied adds to ErrCopied how this node gets an identity of its own.
func (n *Node) explainCopied(err error) error {
	if !errors.Is(err, ErrCopied) || n.self.dir == "" {
		return err
	}
	return fmt.Errorf("%w: %s is probably a copy of that node's data directory; to start this node with a new identity, first run: %s",
		err, n.self.dir, datadir.ResetIdentityCommand(n.self.dir))
}
