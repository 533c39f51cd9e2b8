// Package transport carries memberlist over the one host of a node.
//
// memberlist needs packets that may be lost, and streams. It
// names members by strings and addresses them by IP and port. Here a member's name is
// its peer ID, which is the hash of its public key, and the IP is computed from the same peer
// ID (see Address). So no message can give a member another address: an address
// that does not follow from the name is refused before memberlist gets it. The
// Network below has the real addresses.
//
// # Sealing and checks
//
// memberlist can encrypt by itself, but decodes the contents without any check,
// decompresses 1,400 bytes to 40 MB, and accepts any depth of nesting.
// So encryption is done here, and decrypted messages are checked before memberlist gets
// them: type, every declared length, depth, count and trailing bytes. Compressed messages
// are refused, and none are sent.
//
// A packet is a nonce, the ciphertext, and a tag, under a key derived from the
// cluster's secret. The receiver is authenticated along with it, so a recorded packet
// can be replayed at that one member only. There memberlist's
// incarnation numbers limit the effect of a replay: none on a member that runs, and one that does not
// may reappear for a few seconds.
//
// A stream carries one frame in each direction, which is how memberlist uses them:
// a length, then the same sealing. A frame is read whole, after a check of its length, and
// memory grows only with the received bytes.
//
// # Suspicions
//
// memberlist does not report which members it suspects. The check reads the kind and subject
// of each message anyway, so Config.Observe gets each suspicion.
//
// # Load
//
// The transport also changes what memberlist sends, in two ways. It does not repeat the announcements of newcomers that
// have introduced themselves (introduce.go), and it makes a slow node wait for late answers (patience.go).
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/filchsched/filch/gossip/internal/lag"
)

// The protocol and kind of memberlist's traffic on a Network, and its limits.
const (
	// Protocol is the protocol of memberlist's streams.
	Protocol protocol.ID = "/filch/members/1"
	// PacketKind is the kind of memberlist's packets.
	PacketKind byte = 1
	// PacketBudget is the largest packet that memberlist may make (its UDPBufferSize). It
	// does not include the checksum that memberlist adds to some.
	PacketBudget = EveryPath - Overhead - 5
)

const (
	// packetQueue is how many packets may wait for memberlist. Its answers to probes
	// are among them, so it holds some hundred milliseconds' worth at the rate that one core
	// can process. More are dropped, as a socket's buffer would.
	packetQueue = 1024
	// streamsAtOnce and streamsPerPeer limit the inbound streams.
	// With MaxFrame they bound the memory that members can make a node use.
	streamsAtOnce  = 16
	streamsPerPeer = 2
	// streamPatience is how long a stream waits for one of the streamsAtOnce.
	streamPatience = 5 * time.Second
)

// Config is the configuration of a Transport.
type Config struct {
	Network Network
	// Key is the gossip key, 32 bytes.
	Key []byte
	// Observe, unless nil, is called for each message about a member's state, before it is sent
	// or handed to memberlist. It must not block, and may be called concurrently.
	Observe func(Passing)
	// Measured, unless nil, is called with the round trip of each answered probe of this
	// node. It must not block, and may be called concurrently.
	Measured func(peer.ID, time.Duration)
	// Probed, unless nil, is called with the name of each node that probes this one. It must
	// not block, and may be called concurrently.
	Probed func(name string)
	// Missing, unless nil, is called with the name of a member that cannot be reached for a
	// probe. It returns whether the probe counts as failed; else memberlist skips it. It must
	// not block, and may be called concurrently.
	Missing func(name string) bool
	// Strange, unless nil, is called for each message that does not open, with its sender; "" for a datagram, which
	// any host can send. It must not block, and may be called concurrently.
	Strange func(peer.ID)
	// Lag measures how far this node is behind. The Transport both feeds and consults it. If it is nil, the Transport has its own.
	Lag *lag.Meter
	// Logger gets refusals, at a limited rate. nil is slog.Default.
	Logger *slog.Logger
}

// Transport is a memberlist.NodeAwareTransport over a Network.
type Transport struct {
	net     Network
	packet  *Seal
	stream  *Seal
	observe func(Passing)
	measure func(peer.ID, time.Duration)
	probed  func(string)
	missing func(string) bool
	strange func(peer.ID)
	lag     *lag.Meter

	packets chan *memberlist.Packet
	streams chan net.Conn
	slots   chan struct{}   // a value per inbound stream that is open
	life    context.Context // until Shutdown
	end     context.CancelFunc
	close   sync.Once

	mu      sync.Mutex
	perPeer map[peer.ID]int // inbound streams that are open or waiting

	probes        probes
	ending        atomic.Bool // no more probes
	waiting       waiting
	announcements announcements
	refusals      refusals
	dropped       atomic.Uint64
}

var _ memberlist.NodeAwareTransport = (*Transport)(nil)

// New makes a Transport. It handles the Network's packets and streams of its kinds
// until Shutdown.
func New(cfg Config) (*Transport, error) {
	packet, err := NewSeal(cfg.Key, "filch members packet")
	if err != nil {
		return nil, err
	}
	stream, err := NewSeal(cfg.Key, "filch members stream")
	if err != nil {
		return nil, err
	}
	t := &Transport{
		net:     cfg.Network,
		packet:  packet,
		stream:  stream,
		observe: cfg.Observe,
		measure: cfg.Measured,
		probed:  cfg.Probed,
		missing: cfg.Missing,
		strange: cfg.Strange,
		lag:     cmp.Or(cfg.Lag, new(lag.Meter)),
		packets: make(chan *memberlist.Packet, packetQueue),
		streams: make(chan net.Conn),
		slots:   make(chan struct{}, streamsAtOnce),
		perPeer: make(map[peer.ID]int),
	}
	t.life, t.end = context.WithCancel(context.Background())
	t.refusals.log = cfg.Logger
	if t.refusals.log == nil {
		t.refusals.log = slog.Default()
	}
	if t.observe == nil {
		t.observe = func(Passing) {}
	}
	if t.measure == nil {
		t.measure = func(peer.ID, time.Duration) {}
	}
	if t.probed == nil {
		t.probed = func(string) {}
	}
	if t.missing == nil {
		t.missing = func(string) bool { return false }
	}
	if t.strange == nil {
		t.strange = func(peer.ID) {}
	}
	t.net.HandlePackets(PacketKind, t.receive)
	t.net.HandleStreams(Protocol, t.accept)
	return t, nil
}

// Rekey makes the Transport use another gossip key from now on, and open messages with the others, too.
func (t *Transport) Rekey(key []byte, others ...[]byte) error {
	return errors.Join(t.packet.Rekey(key, others...), t.stream.Rekey(key, others...))
}

// Stats counts what a Transport has refused or dropped since it was made.
type Stats struct {
	Refused map[string]uint64 // packets and streams, by reason
	Dropped uint64            // packets that found the queue full
}

// Stats may be called concurrently.
func (t *Transport) Stats() Stats {
	return Stats{Refused: t.refusals.counts(), Dropped: t.dropped.Load()}
}

// FinalAdvertiseAddr returns this node's address for memberlist.
func (t *Transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return IP(t.net.ID()), Port, nil
}

// PacketCh returns the channel of packets for memberlist.
func (t *Transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh returns the channel of streams for memberlist.
func (t *Transport) StreamCh() <-chan net.Conn { return t.streams }

// Shutdown stops handling the Network's traffic, and ends dials: serf does not wait for them. memberlist closes the open streams.
func (t *Transport) Shutdown() error {
	t.close.Do(func() {
		t.end()
		t.net.HandlePackets(PacketKind, nil)
		t.net.HandleStreams(Protocol, nil)
	})
	return nil
}

var errEnding = errors.New("this node is shutting down")

var errNameless = errors.New("cannot reach a node by its address alone: its ID is also needed")

// WriteTo is for peers without a name, which do not exist here.
func (t *Transport) WriteTo([]byte, string) (time.Time, error) { return time.Now(), errNameless }

// DialTimeout is for peers without a name, which do not exist here.
func (t *Transport) DialTimeout(string, time.Duration) (net.Conn, error) { return nil, errNameless }

// WriteToAddress seals a packet and sends it to the named peer.
func (t *Transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	now := time.Now()
	to, err := PeerOf(a.Name)
	if err != nil {
		return now, err
	}
	var s seen
	if err := checkPacket(b, &s); err != nil {
		// Other members would refuse this packet: log it.
		t.refusals.refused("own packet", to.String(), err)
	}
	t.pass(&s)
	t.probes.sent(now, to, s.pings)
	if len(s.asked) > 0 {
		if p, ok := t.probes.latest(func(p *probe) bool { return p.seq == s.asked[0] }); ok && t.lagging(p.at) {
			return now, nil // see patience.go
		}
	}
	t.unanswered(&s)
	if len(s.pings) > 0 && t.ending.Load() {
		return now, errEnding
	}
	sealed := t.packet.Seal(make([]byte, 0, len(b)+Overhead), to, b)
	if len(sealed) > MaxPacket {
		return now, fmt.Errorf("a packet is %d bytes long, and the limit is %d", len(sealed), MaxPacket)
	}
	err = t.net.SendPacket(to, PacketKind, sealed)
	if err == nil || t.net.Knows(to) {
		return now, err
	}
	if len(s.pings) == 0 {
		t.waiting.add(to, sealed)
		return now, nil
	}
	// A probe that cannot be sent should fail at once, since memberlist then skips the member. Only the error of a socket
	// makes memberlist go on to others' probes and to a suspicion.
	if t.missing(a.Name) {
		err = &net.OpError{Op: "write", Net: "udp", Err: err}
	}
	return now, err
}

// DialAddressTimeout opens a stream to the named peer.
func (t *Transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	to, err := PeerOf(a.Name)
	if err != nil {
		return nil, err
	}
	if timeout < ExchangeTimeout { // memberlist repeats a probe
		if p, ok := t.probes.latest(func(p *probe) bool { return p.to == to }); ok && t.lagging(p.at) {
			return &lateAnswer{t: t, to: to, deadline: time.Now().Add(timeout)}, nil
		}
	}
	ctx, cancel := context.WithTimeout(t.life, timeout)
	defer cancel()
	s, err := t.net.OpenStream(ctx, to, Protocol)
	if err != nil {
		return nil, err
	}
	return &conn{Stream: s, t: t, dialled: true}, nil
}

// receive processes a packet, on the goroutine that reads the socket.
func (t *Transport) receive(from Source, b []byte) {
	plain, err := t.packet.Open(t.net.ID(), b)
	if err != nil {
		t.refusals.refused("packet without this cluster's key", from.String(), err)
		t.strange(from.ID)
		return
	}
	var s seen
	if err := checkPacket(plain, &s); err != nil {
		t.refusals.refused("malformed packet", from.String(), err)
		return
	}
	plain = t.withoutHearsay(plain, &s)
	if plain[0] == typeAlive { // memberlist itself never sends one alone and without a checksum
		t.announcements.markSpread(s.passing)
	}
	t.located(&s, from)
	if d, ok := t.net.(Doubts); ok && from.ID != "" {
		d.Doubt(from.ID) // its datagrams do not get through; ours to it may not, either
	}
	t.pass(&s) // before memberlist, so that observers get the message before its consequences
	select {
	case t.packets <- &memberlist.Packet{Buf: plain, From: addr(from.String()), Timestamp: time.Now()}:
	default:
		t.dropped.Add(1)
	}
}

// located uses a genuine packet to learn the sender's address and round trip.
func (t *Transport) located(s *seen, from Source) {
	h, tells := t.net.(Heard)
	for _, seq := range s.acks {
		p, ok := t.probes.answered(seq)
		if !ok {
			continue
		}
		now := time.Now()
		took := now.Sub(p.at)
		if took > ProbeInterval {
			t.lag.AnswerWasLate(now, took)
		}
		if p.relayed {
			continue
		}
		t.measure(p.to, took)
		if tells {
			h.Heard(p.to, from)
		}
	}
	if s.sender == "" {
		return
	}
	if id, err := PeerOf(s.sender); err == nil && tells {
		h.Hinted(id, from)
		t.Reachable(id)
	}
	t.probed(s.sender) // after the hint, because the observer may dial the sender
}

// unanswered handles requests to other members to send a probe: its receiver did not answer this node in
// time. A later answer with the number of such a probe was forwarded by another member, and contains
// neither the address nor the round trip.
func (t *Transport) unanswered(s *seen) {
	for _, seq := range s.asked {
		t.probes.relayed(seq)
	}
	d, ok := t.net.(Doubts)
	if !ok {
		return
	}
	for _, name := range s.askedOf {
		if id, err := PeerOf(name); err == nil {
			d.Doubt(id)
		}
	}
}

func (t *Transport) pass(s *seen) {
	for _, p := range s.passing {
		p.Spread = t.announcements.isSpread(p)
		t.observe(p)
	}
}

// accept handles a stream, on a goroutine of its own.
func (t *Transport) accept(s Stream) {
	from := s.Peer()
	if !t.enter(from) {
		t.refusals.refused("too many streams of one peer", from.String(), nil)
		s.Reset()
		return
	}
	patience := time.NewTimer(streamPatience)
	defer patience.Stop()
	select {
	case t.slots <- struct{}{}:
	case <-patience.C:
		t.refusals.refused("too many streams", from.String(), nil)
		t.leave(from)
		s.Reset()
		return
	case <-t.life.Done():
		t.leave(from)
		s.Reset()
		return
	}
	c := &conn{Stream: s, t: t, done: func() {
		<-t.slots
		t.leave(from)
	}}
	select {
	case t.streams <- c:
	case <-t.life.Done():
		c.Close()
	}
}

func (t *Transport) enter(id peer.ID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.perPeer[id] >= streamsPerPeer {
		return false
	}
	t.perPeer[id]++
	return true
}

func (t *Transport) leave(id peer.ID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.perPeer[id]--; t.perPeer[id] == 0 {
		delete(t.perPeer, id)
	}
}

// String returns the source for a log line.
func (s Source) String() string {
	if s.ID != "" {
		return s.ID.String()
	}
	return s.Addr.String()
}
