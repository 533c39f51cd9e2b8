//go:build system

package quicsteals

import (
	"context"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/marcopolo/simnet"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/gossip/host"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// outlives is how long the commands of a killed node live on, until their supervisor has ended them.
const outlives = 500 * time.Millisecond

// A net20 is the state that all nodes share.
type net20 struct {
	sim   *simnet.Simnet
	mu    sync.Mutex // guards sim's list of endpoints
	seed  uint64
	ward  *ward
	home  *home
	clock func() time.Duration
	ctx   context.Context
	all   sync.WaitGroup // all goroutines of nodes
	nodes []*node
	kinds []task.Kind
	sum   steal.Stats // of drivers that have ended
}

// A node is a host with a driver, and the state that survives a restart.
type node struct {
	of          *net20
	i           int
	incarnation uint64
	member      core.Member
	id          peer.ID
	addrs       []ma.Multiaddr

	port   *port // its current streams
	conn   *simnet.SimConn
	x      *executor
	driver *steal.Driver
	cancel context.CancelFunc
	ended  chan struct{} // closed when the driver has ended

	down bool // it is being restarted; used by the test's loop
}

// open has the node listen.
func (n *node) open(t *testing.T) {
	n.of.mu.Lock()
	defer n.of.mu.Unlock()
	one, err := host.New(simulated(n.of.sim, n.i, &n.conn))
	if err != nil {
		t.Error(err)
		return
	}
	n.port = &port{host: one}
}

// begin runs a driver on the open port, with all nodes as members.
func (n *node) begin(t *testing.T) {
	n.incarnation++
	for _, o := range n.of.nodes {
		n.port.host.Learn(o.id, o.addrs)
	}
	n.x = &executor{id: n.member.Peer, ward: n.of.ward, clock: n.of.clock, runs: make(map[core.Piece]*running), until: make(map[uint64]time.Duration)}
	c := steal.Config{Core: core.Config{ID: n.x.id, Incarnation: n.incarnation, Seed: n.of.seed + uint64(n.i), Cores: 4, Kinds: slices.Clone(n.of.kinds), Key: [32]byte{byte(n.i)}, Check: true},
		Network: n.port, Executor: n.x, Clock: n.of.clock}
	if n.i == 0 {
		c.Home = n.of.home
	}
	d, err := steal.New(c)
	if err != nil {
		t.Error(err)
		return
	}
	ctx, cancel := context.WithCancel(n.of.ctx)
	ended, x := make(chan struct{}), n.x
	n.driver, n.cancel, n.ended = d, cancel, ended
	n.of.all.Go(func() {
		d.Run(ctx)
		close(ended)
		x.all.Wait()
	})
	var members []core.Member
	for _, o := range n.of.nodes {
		members = append(members, o.member)
	}
	d.Tell(core.Members{List: members})
}

// restart kills the node, without a message to others, and starts it again after a while with the state on its
// disk: its identity and the number of its starts.
func (n *node) restart(t *testing.T, after time.Duration) {
	n.conn.Close() // no packet leaves or arrives any more
	n.cancel()
	x := n.x
	n.of.all.Go(func() {
		time.Sleep(outlives)
		x.killAll()
	})
	<-n.ended
	n.of.count(n.driver)
	n.port.host.Close()
	select {
	case <-time.After(after):
		n.open(t)
		n.begin(t)
	case <-n.of.ctx.Done():
	}
}

// count adds the statistics of a driver to the sum.
func (n *net20) count(d *steal.Driver) {
	s := d.Stats()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sum.Steps += s.Steps
	n.sum.FramesOut += s.FramesOut
	n.sum.Garbage += s.Garbage
	n.sum.Broken += s.Broken
	n.sum.OutputsIn += s.OutputsIn
}

// restartOneIn is the number of faults per restart.
const restartOneIn = 6

// hurt restarts a node, or breaks one of its streams. It never restarts the home, which would lose its jobs.
func (n *net20) hurt(t *testing.T, rng *rand.Rand, back chan<- *node) string {
	one := n.nodes[rng.IntN(len(n.nodes))]
	restart, after := rng.IntN(restartOneIn) == 0, time.Duration(rng.Int64N(int64(20*time.Second)))
	switch {
	case one.down:
		return "nothing, the node is down"
	case restart && one.i > 0:
		one.down = true
		n.all.Go(func() {
			one.restart(t, after)
			back <- one // has room for all
		})
		return "restart"
	}
	return one.port.breakStream(rng)
}

// A port gives stealing the streams of a host, with faults on demand.
type port struct {
	host *host.Host
	mu   sync.Mutex
	open []*faulty // in the order in which they were opened
}

func nameOf(id peer.ID) core.PeerID { return core.PeerID(id.String()) }

// Open implements steal.Network.
func (p *port) Open(ctx context.Context, to core.PeerID, name string) (steal.Stream, error) {
	id, err := peer.Decode(string(to))
	if err != nil {
		return nil, err
	}
	s, err := p.host.OpenStream(ctx, id, protocol.ID(name))
	if err != nil {
		return nil, err
	}
	return p.wrap(s), nil
}

// Handle implements steal.Network.
func (p *port) Handle(name string, f func(core.PeerID, steal.Stream)) {
	if f == nil {
		p.host.Handle(protocol.ID(name), nil)
		return
	}
	p.host.Handle(protocol.ID(name), func(s network.Stream) { f(nameOf(s.Conn().RemotePeer()), p.wrap(s)) })
}

func (p *port) wrap(s network.Stream) *faulty {
	f := &faulty{Stream: s, over: make(chan struct{})}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open = append(p.open, f)
	return f
}

// breakStream breaks one of the streams: by a reset, a stall of its reader that ends, or a half-open connection:
// written data is lost, reads get nothing, and neither side gets an error.
func (p *port) breakStream(rng *rand.Rand) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	live := p.open[:0]
	for _, f := range p.open {
		if !f.ended() {
			live = append(live, f)
		}
	}
	clear(p.open[len(live):])
	p.open = live
	if len(live) == 0 {
		return ""
	}
	f := live[rng.IntN(len(live))]
	switch rng.IntN(3) {
	case 0:
		f.Reset()
		return "reset"
	case 1:
		f.stall(time.Duration(rng.Int64N(int64(15 * time.Second))))
		return "stalled reader"
	}
	f.halfOpen()
	return "half open"
}

// A faulty is a stream with faults.
type faulty struct {
	network.Stream
	mu     sync.Mutex
	until  time.Time // no data is read before
	silent bool
	over   chan struct{}
	once   sync.Once
}

func (f *faulty) ended() bool {
	select {
	case <-f.over:
		return true
	default:
		return false
	}
}

func (f *faulty) stall(d time.Duration) {
	f.mu.Lock()
	f.until = time.Now().Add(d)
	f.mu.Unlock()
}

func (f *faulty) halfOpen() {
	f.mu.Lock()
	f.silent = true
	f.mu.Unlock()
}

func (f *faulty) state() (wait time.Duration, silent bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Until(f.until), f.silent
}

func (f *faulty) Read(b []byte) (int, error) {
	n, err := f.Stream.Read(b)
	for err == nil {
		wait, silent := f.state()
		if silent {
			<-f.over
			return 0, io.ErrClosedPipe
		}
		if wait <= 0 {
			break
		}
		select {
		case <-time.After(wait):
		case <-f.over:
			return 0, io.ErrClosedPipe
		}
	}
	return n, err
}

func (f *faulty) Write(b []byte) (int, error) {
	if _, silent := f.state(); silent {
		return len(b), nil
	}
	return f.Stream.Write(b)
}

func (f *faulty) Reset() error {
	f.once.Do(func() { close(f.over) })
	return f.Stream.Reset()
}

func (f *faulty) Close() error {
	f.once.Do(func() { close(f.over) })
	return f.Stream.Close()
}
