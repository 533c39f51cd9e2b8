package memnet

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multiaddr"

	"github.com/filchsched/filch/gossip/transport"
)

// ErrUnreachable is returned for a peer that does not exist, has stopped, or is cut off.
var ErrUnreachable = errors.New("unreachable")

// A Node is one node's attachment to a World. It implements transport.Network.
type Node struct {
	world *World
	id    peer.ID
	addr  netip.AddrPort

	mu             sync.RWMutex
	state          nodeState
	packetHandlers map[byte]func(transport.Source, []byte)
	streamHandlers map[protocol.ID]func(transport.Stream)
	openStreams    map[*stream]bool

	connections  map[peer.ID]connection // the simulated connections to peers; guarded by mu
	cpuBusyUntil time.Time              // when the node's simulated processor finishes its handshakes; guarded by mu

	packetsSent, packetBytesSent         atomic.Int64
	packetsReceived, packetBytesReceived atomic.Int64
	streamsOpened, handshakes            atomic.Int64
	streamBytesSent, streamBytesReceived atomic.Int64
}

type nodeState byte

const (
	running nodeState = iota
	crashed           // the node sends nothing and answers nothing
	closed            // the node has reset its streams, and refuses new ones
)

var (
	_ transport.Network     = (*Node)(nil)
	_ transport.Connections = (*Node)(nil)
)

func newNode(w *World, id peer.ID) *Node {
	// The address is computed from the identity, so a node that starts again has its old one.
	ip := transport.IP(id)
	addr, _ := netip.AddrFromSlice(ip)
	return &Node{
		world:          w,
		id:             id,
		addr:           netip.AddrPortFrom(addr, binary.BigEndian.Uint16(ip[2:])|1024),
		packetHandlers: make(map[byte]func(transport.Source, []byte)),
		streamHandlers: make(map[protocol.ID]func(transport.Stream)),
		openStreams:    make(map[*stream]bool),

		connections: make(map[peer.ID]connection),
	}
}

// Traffic counts a Node's payload since it was created. Sent data is counted whether it arrived or not.
type Traffic struct {
	PacketsSent, PacketBytesSent         int64
	PacketsReceived, PacketBytesReceived int64
	StreamsOpened                        int64 // streams that this node opened
	Handshakes                           int64 // handshakes that this node or its peers began
	StreamBytesSent, StreamBytesReceived int64
}

// Bytes returns all payload, sent and received.
func (t Traffic) Bytes() int64 {
	return t.PacketBytesSent + t.PacketBytesReceived + t.StreamBytesSent + t.StreamBytesReceived
}

// Minus returns the traffic since an earlier result of the same node's Traffic method.
func (t Traffic) Minus(earlier Traffic) Traffic {
	return Traffic{
		PacketsSent: t.PacketsSent - earlier.PacketsSent, PacketBytesSent: t.PacketBytesSent - earlier.PacketBytesSent,
		PacketsReceived: t.PacketsReceived - earlier.PacketsReceived, PacketBytesReceived: t.PacketBytesReceived - earlier.PacketBytesReceived,
		StreamsOpened: t.StreamsOpened - earlier.StreamsOpened, Handshakes: t.Handshakes - earlier.Handshakes,
		StreamBytesSent: t.StreamBytesSent - earlier.StreamBytesSent, StreamBytesReceived: t.StreamBytesReceived - earlier.StreamBytesReceived,
	}
}

// Traffic returns the node's counts. It may be called concurrently, but the counts are not an atomic snapshot.
func (n *Node) Traffic() Traffic {
	return Traffic{
		PacketsSent: n.packetsSent.Load(), PacketBytesSent: n.packetBytesSent.Load(),
		PacketsReceived: n.packetsReceived.Load(), PacketBytesReceived: n.packetBytesReceived.Load(),
		StreamsOpened: n.streamsOpened.Load(), Handshakes: n.handshakes.Load(),
		StreamBytesSent: n.streamBytesSent.Load(), StreamBytesReceived: n.streamBytesReceived.Load(),
	}
}

// ID returns the node's ID.
func (n *Node) ID() peer.ID { return n.id }

// Addrs returns a placeholder address. Peers are reached by their IDs.
func (n *Node) Addrs() []multiaddr.Multiaddr {
	a, err := multiaddr.NewMultiaddr(fmt.Sprintf("/ip6/%s/udp/%d/quic-v1", n.addr.Addr(), n.addr.Port()))
	if err != nil {
		return nil
	}
	return []multiaddr.Multiaddr{a}
}

// Connect connects to a peer, which takes a round trip. It fails in the same way as OpenStream if the peer is
// unreachable.
func (n *Node) Connect(ctx context.Context, to peer.AddrInfo) error {
	_, err := n.dial(ctx, to.ID)
	return err
}

// Learn does nothing: peers are reached by their ID.
func (n *Node) Learn(peer.ID, []multiaddr.Multiaddr) {}

// Knows returns true: peers are reached by their ID.
func (n *Node) Knows(peer.ID) bool { return true }

// Forget does nothing.
func (n *Node) Forget(peer.ID) {}

// Crash stops the node without notifying its peers, like a loss of power. Later calls on the node have no effect, or
// block until their contexts or deadlines end.
func (n *Node) Crash() { n.stop(crashed) }

// Close stops the node like a process that exits, which resets its streams.
func (n *Node) Close() { n.stop(closed) }

func (n *Node) stop(how nodeState) {
	n.mu.Lock()
	if n.state == running {
		n.state = how
	}
	held := n.openStreams
	n.openStreams = make(map[*stream]bool)
	n.mu.Unlock()
	for s := range held {
		s.reset(how == closed)
	}
}

func (n *Node) hasState(s nodeState) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.state == s
}

// HandlePackets registers f for packets of a kind; nil removes it.
func (n *Node) HandlePackets(kind byte, f func(transport.Source, []byte)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if f == nil {
		delete(n.packetHandlers, kind)
		return
	}
	n.packetHandlers[kind] = f
}

// HandleStreams registers f for streams of a protocol; nil removes it.
func (n *Node) HandleStreams(p protocol.ID, f func(transport.Stream)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if f == nil {
		delete(n.streamHandlers, p)
		return
	}
	n.streamHandlers[p] = f
}

// SendPacket delivers a packet after the path's latency, unless it is lost or the path is cut.
func (n *Node) SendPacket(to peer.ID, kind byte, b []byte) error {
	if len(b) > transport.MaxPacket {
		return fmt.Errorf("a packet is %d bytes long, and the limit is %d", len(b), transport.MaxPacket)
	}
	n.packetsSent.Add(1)
	n.packetBytesSent.Add(int64(len(b)))
	latency, open := n.world.latencyIfOpen(n.id, to)
	if !n.hasState(running) {
		return nil
	}
	b = append([]byte(nil), b...)
	n.world.notifyTap(n.id, to, kind, b)
	if !open || n.world.shouldDrop() {
		return nil
	}
	if d := n.world.nodeByID(to); d != nil {
		latency += d.cpuBacklog()
	}
	time.AfterFunc(latency, func() {
		if _, open := n.world.latencyIfOpen(n.id, to); !open {
			return
		}
		if d := n.world.nodeByID(to); d != nil {
			d.deliver(transport.Source{Addr: n.addr}, kind, b)
		}
	})
	return nil
}

// Inject delivers a packet as if it had come from the given source. Tests use it to simulate non-members and replays.
func (n *Node) Inject(from transport.Source, kind byte, b []byte) {
	n.deliver(from, kind, append([]byte(nil), b...))
}

func (n *Node) deliver(from transport.Source, kind byte, b []byte) {
	n.mu.RLock()
	f := n.packetHandlers[kind]
	up := n.state == running
	n.mu.RUnlock()
	if !up {
		return
	}
	n.packetsReceived.Add(1)
	n.packetBytesReceived.Add(int64(len(b)))
	if f != nil {
		f(from, b)
	}
}

// handshakeRetryDelay is how long a handshake waits before it resends a lost packet. The round-trip time is still
// unknown then, so this is the initial timeout of TCP and QUIC.
const handshakeRetryDelay = time.Second

// dial simulates connecting to a peer, which takes a round trip, and returns that peer. If the path is cut or the peer
// has crashed, it blocks until ctx is done.
func (n *Node) dial(ctx context.Context, to peer.ID) (*Node, error) {
	there, open := n.world.latencyIfOpen(n.id, to)
	back, openBack := n.world.latencyIfOpen(to, n.id)
	d := n.world.nodeByID(to)
	if !open || !openBack || !n.hasState(running) || d != nil && d.hasState(crashed) {
		<-ctx.Done()
		return nil, fmt.Errorf("%s: %w: %w", to, ErrUnreachable, context.Cause(ctx))
	}
	for range 2 { // the first packet in each direction may be lost
		for n.world.shouldDrop() {
			there += handshakeRetryDelay
		}
	}
	if d != nil && d.hasState(running) {
		there += n.handshakeDelay(d)
	}
	trip := time.NewTimer(there + back)
	defer trip.Stop()
	select {
	case <-trip.C:
	case <-ctx.Done():
		return nil, fmt.Errorf("%s: %w", to, context.Cause(ctx))
	}
	if d == nil || !d.hasState(running) {
		return nil, fmt.Errorf("%s: %w", to, ErrUnreachable)
	}
	n.touchConnection(d)
	d.touchConnection(n)
	return d, nil
}

// OpenStream opens a stream to a peer, which takes a round trip.
func (n *Node) OpenStream(ctx context.Context, to peer.ID, p protocol.ID) (transport.Stream, error) {
	d, err := n.dial(ctx, to)
	if err != nil {
		return nil, err
	}
	d.mu.RLock()
	f := d.streamHandlers[p]
	d.mu.RUnlock()
	if f == nil {
		return nil, fmt.Errorf("node %s does not support the protocol %s", to, p)
	}
	n.streamsOpened.Add(1)
	mine, theirs := newStreamPair(n, d)
	if !n.trackStream(mine) || !d.trackStream(theirs) {
		mine.Reset()
		return nil, fmt.Errorf("%s: %w", to, ErrUnreachable)
	}
	go f(theirs)
	return mine, nil
}

func (n *Node) trackStream(s *stream) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.state != running {
		return false
	}
	n.openStreams[s] = true
	return true
}

func (n *Node) untrackStream(s *stream) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.openStreams, s)
}
