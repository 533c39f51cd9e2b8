package host

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/internal/lag"
)

// MaxPacket is the largest packet, in bytes, without its kind.
const MaxPacket = 1400

// Limits of datagrams. A tunnel on the path drops longer ones than it can carry, without an error, and small probes do not
// show it: WireGuard has 1420 bytes, IPv6 1280 at the least. So longer packets take a stream.
const (
	// maxDatagram is the longest datagram that is sent, in bytes under UDP: the size that QUIC requires of every path.
	maxDatagram = 1200
	// narrowDatagram is the longest one on a narrow path (see pathWidth). Every IPv4 path carries 576 bytes with their headers.
	narrowDatagram = 548
)

// MaxKind is the largest kind of a packet. Kinds begin at 1; 0 is the host's own.
// The kind is the first byte on the wire, and in QUIC's packets one of the two
// upper bits of it is set.
const MaxKind = 31

// Source is the origin of a packet.
type Source struct {
	ID   peer.ID        // the sender, authenticated by the handshake of a stream; empty for a datagram
	Addr netip.AddrPort // its address
}

// Errors of SendPacket. All mean that the packet was not sent.
var (
	ErrPacketSize = fmt.Errorf("a packet must be at most %d bytes long, and its type number must be between 1 and %d", MaxPacket, MaxKind)
	ErrNoPath     = errors.New("the peer has no known address and no open connection")
	ErrQueueFull  = errors.New("the queue of packets to the peer is full")
)

// maxPeers bounds the stored peers; clusters of 10,000 nodes are the
// largest that filch is designed for.
const maxPeers = 20_000

// packets sends and receives packets: datagrams on QUIC's own UDP ports, frames on
// streams where UDP does not get through. Safe for concurrent use.
type packets struct {
	self    peer.ID
	short   [8]byte
	keys    atomic.Pointer[[][]byte] // the first one seals probes, all open them
	noUDP   bool
	sieved  bool // datagrams come through the sieve already
	sockets *sockets
	streams *packetStreams
	gone    func(id peer.ID) // called when UDP to the peer is given up; must not block

	summoned  func(by peer.ID) // called when a peer asks this node to dial it; must not block
	connected func(id peer.ID) bool

	handlers [MaxKind + 1]atomic.Pointer[func(Source, []byte)]

	mu    sync.Mutex // guards all below
	sieve *sieve
	peers map[peer.ID]*packetPeer
	byID  map[[8]byte]peer.ID
	at    map[netip.AddrPort]int // how many peers have the address
	hosts map[netip.Addr]int     // how many known addresses with ports are on one host
	wake  chan struct{}          // wakes tickPaths when a path begins to wait

	heardAny time.Time // time of the last datagram from any peer

	counts packetCounts
	lag    lag.Meter
}

// packetCounts are for Stats; all atomic.
type packetCounts struct {
	sentUDP, sentStream, gotUDP, gotStream       atomic.Uint64
	sentBytes, gotBytes                          atomic.Uint64
	limited, unknownKind, oversized, badProbe    atomic.Uint64
	probesSent, probesAnswered, queueFull, noWay atomic.Uint64
	summoned, called                             atomic.Uint64
}

func newPackets(self peer.ID, newsKey []byte, noUDP bool, s *sockets) *packets {
	p := &packets{
		self: self, short: shortID(self), noUDP: noUDP, sockets: s,
		sieve: newSieve(), peers: make(map[peer.ID]*packetPeer), byID: make(map[[8]byte]peer.ID),
		at: make(map[netip.AddrPort]int), hosts: make(map[netip.Addr]int), wake: make(chan struct{}, 1),
		summoned: func(peer.ID) {}, connected: func(peer.ID) bool { return false },
	}
	p.rekey(newsKey)
	return p
}

// rekey makes probes be sealed with another news key, and be opened with the others, too.
func (p *packets) rekey(newsKey []byte, others ...[]byte) {
	keys := [][]byte{probeKey(newsKey)}
	for _, k := range others {
		keys = append(keys, probeKey(k))
	}
	p.keys.Store(&keys)
}

func (p *packets) sealing() []byte { return (*p.keys.Load())[0] }

func (p *packets) parseProbe(b []byte) (q probe, err error) {
	for _, key := range *p.keys.Load() {
		if q, err = parseProbe(key, b); err == nil {
			break
		}
	}
	return q, err
}

// handle registers f for packets of a kind; nil removes it.
func (p *packets) handle(kind byte, f func(Source, []byte)) {
	if f == nil {
		p.handlers[kind].Store(nil)
		return
	}
	p.handlers[kind].Store(&f)
}

// probeAllUpTo is the number of peers up to which the first packet to each comes with a probe. In a larger cluster most
// packets are first ones, so a node that UDP reaches probes a peer only when there is a reason for doubt.
const probeAllUpTo = 16

// assumeLocked treats a path that has not been tried as direct, if the cluster is large and UDP has worked lately.
func (p *packets) assumeLocked(entry *packetPeer, now time.Time) {
	if len(p.peers) > probeAllUpTo && now.Sub(p.heardAny) < retryFirst {
		entry.path.assumeDirect()
	}
}

// send sends a packet the way that the peer's path chooses.
func (p *packets) send(to peer.ID, kind byte, b []byte) error {
	if kind == 0 || kind > MaxKind || len(b) > MaxPacket {
		return ErrPacketSize
	}
	frame := make([]byte, 1+len(b))
	frame[0] = kind
	copy(frame[1:], b)

	p.mu.Lock()
	var r route
	switch entry, now := p.peers[to], time.Now(); {
	case entry == nil || p.noUDP || !p.sockets.any():
	case entry.carries(len(frame)):
		p.assumeLocked(entry, now)
		if r = entry.path.send(now); r.probe {
			p.probeLocked(to, entry)
		}
	case entry.width.narrow && entry.path.state == pathDirect && !now.Before(entry.width.retry):
		p.probeWidthLocked(to, entry)
	}
	p.mu.Unlock()
	if r.to.IsValid() && p.sockets.write(frame, r.to) == nil {
		p.counts.sentUDP.Add(1)
		p.counts.sentBytes.Add(uint64(len(frame)))
		return nil
	}
	return p.streams.send(to, frame)
}

// probeLocked sends a probe to all addresses of the peer. Writing to a UDP socket
// does not block for longer than the copy takes.
func (p *packets) probeLocked(id peer.ID, entry *packetPeer) {
	if entry.path.firstOfRound() {
		entry.nonce = newNonce()
	}
	b := probe{nonce: entry.nonce, from: p.short, to: shortID(id)}.marshal(p.sealing())
	for _, a := range entry.path.addrs {
		if p.sockets.write(b, a) == nil {
			p.counts.probesSent.Add(1)
			p.counts.sentBytes.Add(uint64(len(b)))
		}
	}
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// probeWidthLocked sends a probe that is padded to the longest datagram. The path counts as narrow until it is answered.
func (p *packets) probeWidthLocked(id peer.ID, entry *packetPeer) {
	entry.width = pathWidth{narrow: true, nonce: newNonce(), retry: time.Now().Add(retryFirst)}
	b := make([]byte, maxDatagram)
	copy(b, probe{nonce: entry.width.nonce, from: p.short, to: shortID(id)}.marshal(p.sealing()))
	for _, a := range entry.path.addrs {
		if p.sockets.write(b, a) == nil {
			p.counts.probesSent.Add(1)
			p.counts.sentBytes.Add(maxDatagram)
		}
	}
}

func newNonce() uint64 {
	var nonce [8]byte
	rand.Read(nonce[:])
	return binary.BigEndian.Uint64(nonce[:])
}

// pass reports whether a datagram from the address is processed, and counts it if not.
func (p *packets) pass(from netip.AddrPort) bool {
	p.mu.Lock()
	pass := p.sieve.pass(time.Now(), netip.AddrPortFrom(from.Addr().Unmap(), from.Port()))
	p.mu.Unlock()
	if !pass {
		p.counts.limited.Add(1)
	}
	return pass
}

// received processes a datagram, and owns its bytes.
func (p *packets) received(b []byte, from netip.AddrPort) {
	from = netip.AddrPortFrom(from.Addr().Unmap(), from.Port())
	switch {
	case !p.sieved && !p.pass(from):
	case len(b) == 0 || len(b) > MaxPacket+1:
		p.counts.oversized.Add(1)
	case b[0] == probeKind:
		p.probed(b, from)
	default:
		p.deliver(b, Source{Addr: from}, &p.counts.gotUDP)
	}
}

// deliver hands a packet to the handler of its kind.
func (p *packets) deliver(b []byte, from Source, count *atomic.Uint64) {
	if b[0] == probeKind && from.ID != "" {
		p.summonedOn(b)
		return
	}
	if b[0] == 0 || b[0] > MaxKind {
		p.counts.unknownKind.Add(1)
		return
	}
	f := p.handlers[b[0]].Load()
	if f == nil {
		p.counts.unknownKind.Add(1)
		return
	}
	count.Add(1)
	p.counts.gotBytes.Add(uint64(len(b)))
	(*f)(from, b[1:])
}

// probed answers a probe, or processes an answer.
func (p *packets) probed(b []byte, from netip.AddrPort) {
	size := len(b)
	if size == maxDatagram {
		b = b[:probeSize] // the rest is padding
	}
	q, err := p.parseProbe(b)
	if err != nil || q.to != p.short && q.kind != passType {
		p.counts.badProbe.Add(1)
		return
	}
	p.counts.gotBytes.Add(uint64(size))
	if q.kind >= summonType {
		p.gotSummons(q)
		return
	}
	if q.kind == askType {
		answer := probe{kind: answerType, nonce: q.nonce, from: p.short, to: q.from, seen: from}
		if p.sockets.write(answer.marshal(p.sealing()), from) == nil {
			p.counts.probesAnswered.Add(1)
			p.counts.sentBytes.Add(probeSize)
		}
		p.probedBy(q.from)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	id := p.byID[q.from]
	switch entry := p.peers[id]; {
	case entry != nil && entry.width.narrow && entry.width.nonce == q.nonce:
		entry.width = pathWidth{}
	case entry != nil && entry.nonce == q.nonce:
		p.heardLocked(id, entry, from)
	default:
		p.counts.badProbe.Add(1)
	}
}

// probedBy tries UDP again if a peer that it did not reach has sent a probe. Most likely the peer was down and is back.
func (p *packets) probedBy(short [8]byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	id := p.byID[short]
	if entry := p.peers[id]; entry != nil && entry.path.retryEarly(time.Now()) {
		p.probeLocked(id, entry)
	}
}

// heard records that a datagram from the address was genuine. Whether
// the peer is at a new address is decided by a probe: the datagram may have been
// forwarded by another member.
func (p *packets) heard(id peer.ID, from netip.AddrPort) {
	if !from.IsValid() || id == p.self || p.noUDP {
		return
	}
	from = netip.AddrPortFrom(from.Addr().Unmap(), from.Port())
	p.mu.Lock()
	defer p.mu.Unlock()
	entry := p.peerLocked(id)
	if entry == nil {
		return
	}
	if slices.Contains(entry.path.addrs, from) {
		p.heardLocked(id, entry, from)
		return
	}
	before := slices.Clone(entry.path.addrs)
	probe := entry.path.candidate(from, time.Now())
	p.recountLocked(before, entry.path.addrs)
	if probe && p.sockets.any() {
		p.probeLocked(id, entry)
	}
}

func (p *packets) heardLocked(id peer.ID, entry *packetPeer, from netip.AddrPort) {
	before := slices.Clone(entry.path.addrs)
	p.heardAny = time.Now()
	entry.path.heard(from)
	p.recountLocked(before, entry.path.addrs)
}

// connectedOver records whether a new connection with the peer is over QUIC or TCP. If it is over TCP although the peer has UDP
// addresses, UDP may not reach the peer.
func (p *packets) connectedOver(id peer.ID, quic bool) {
	p.mu.Lock()
	switch entry := p.peers[id]; {
	case entry == nil:
	case quic:
		entry.width = pathWidth{}
	case !p.noUDP && p.sockets.any():
		p.probeWidthLocked(id, entry)
	}
	p.mu.Unlock()
	if !quic {
		p.suspect(id)
	}
}

// suspect records a sign that UDP does not reach the peer.
func (p *packets) suspect(id peer.ID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if entry := p.peers[id]; entry != nil && !p.noUDP && p.sockets.any() && entry.path.suspect(time.Now()) {
		p.probeLocked(id, entry)
	}
}

// tick sends the probes that are due and reports whether more will be.
func (p *packets) tick(now time.Time) (more bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	patience := p.lag.Patience(now)
	for id, entry := range p.peers {
		if !entry.path.waiting() {
			continue
		}
		if entry.path.tick(now, patience) {
			p.probeLocked(id, entry)
		}
		if entry.path.waiting() {
			more = true
			continue
		}
		if p.gone != nil {
			p.gone(id)
		}
		if now.Sub(p.heardAny) >= maxProbes*probeEvery+patience {
			more = p.doubtAllLocked(now) || more
		}
	}
	return more
}

// newWays returns the connected peers to which packets have taken another way than the last logged one for a while, and
// whether that is a stream. Each change is returned once.
func (p *packets) newWays(now time.Time, connected []peer.ID) map[peer.ID]bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	changed := make(map[peer.ID]bool)
	for _, id := range connected {
		if entry := p.peers[id]; entry != nil && entry.way.changed(now, entry.path.state == pathStream) {
			changed[id] = entry.way.stream
		}
	}
	return changed
}

// doubtedAtOnce bounds how many peers are probed together.
const doubtedAtOnce = 64

// doubtAllLocked probes all peers when one does not answer and no datagram has come from any other either: UDP may be
// blocked at this node, and its other paths should not discover that one by one.
func (p *packets) doubtAllLocked(now time.Time) (probed bool) {
	left := doubtedAtOnce
	for id, entry := range p.peers {
		if left == 0 {
			break
		}
		if entry.path.suspect(now) {
			p.probeLocked(id, entry)
			probed = true
			left--
		}
	}
	return probed
}

// over returns the present way of packets to the peer.
func (p *packets) over(id peer.ID) (via string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if entry := p.peers[id]; entry == nil || len(entry.path.addrs) == 0 || entry.path.state == pathStream || p.noUDP || !p.sockets.any() {
		return "stream"
	}
	return "udp"
}
