package host

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// A packetPath decides how packets travel to one peer: as datagrams to one of its addresses, or on a stream where UDP
// does not get through. It is a state machine that is driven by the packets sent and received:
//
//	untested ── first packet sent ────────────────▶ probing
//	direct   ── no replies, or a sign of trouble ─▶ probing
//	probing  ── maxUnansweredProbes unanswered ─────────────▶ stream
//	any      ── authenticated datagram received ──▶ direct
//
// While a path is untested or probing, packets go as datagrams, so nothing waits. A probe goes to all addresses of the
// peer at once, and is answered to its source address, so the first answer shows which address works. In the stream
// state, UDP is retried from time to time, but only while there are packets to send, so a path without traffic costs
// nothing.
//
// An authenticated datagram is an answer to a probe, or a packet that the layer above has verified. A packetPath has no
// clock; callers pass the time.
type packetPath struct {
	state             pathState
	addrs             []netip.AddrPort // the peer's possible addresses, the last working one first
	unansweredSends   int              // datagrams sent to the peer since the last one that came from it
	firstUnansweredAt time.Time        // when the first datagram that unansweredSends counts was sent
	unansweredProbes  int              // consecutive tests of the UDP path (probes) without an answer
	nextProbeAt       time.Time        // when to test again whether UDP reaches the peer; zero if no test is scheduled
	retryDelay        time.Duration    // how long to stay on the stream before UDP is tried again

	everReceived bool // an authenticated datagram has arrived from the peer at some time

	lastTriggeredProbeAt time.Time // when a sign of a broken or repaired UDP path last caused a probe
}

type pathState uint8

const (
	pathUntested pathState = iota // no datagram has been sent to the peer or received from it yet
	pathUDP                       // datagrams reach the peer over UDP
	pathProbing                   // the host is waiting for answers to its tests of the UDP path
	pathStream                    // UDP does not reach the peer, so packets go on a stream
)

const (
	// A working UDP path to a peer is probed again after more than maxUnansweredSends datagrams without one from the
	// peer, if the first was sent at least unansweredTimeout ago. Gossip is often not answered at all, so this is not
	// rare, but a probe costs no more than a packet.
	maxUnansweredSends = 3
	unansweredTimeout  = 2 * time.Second
	// UDP counts as blocked after maxUnansweredProbes unanswered probes, sent probeInterval apart. This must be decided well
	// before gossip declares the peer failed, so it takes one second. Packets to a peer with a longer round-trip time
	// use a stream.
	maxUnansweredProbes = 4
	probeInterval       = 250 * time.Millisecond
	// minTriggeredProbeInterval is the minimum time between two tests of the UDP path to a peer that are caused by signs of
	// trouble (see suspectUDPBlocked).
	minTriggeredProbeInterval = 2 * time.Second
	// If UDP does not reach a peer, it is tried again after minUDPRetryDelay. The delay doubles with each retry, up to
	// maxUDPRetryDelay.
	minUDPRetryDelay = 10 * time.Second
	maxUDPRetryDelay = 10 * time.Minute
	// maxAddrsPerPeer limits the addresses that are stored for one peer, and that a node announces.
	maxAddrsPerPeer = 16
)

// A route says how to send one packet. The zero route means on a stream.
type route struct {
	to        netip.AddrPort // if valid, send the packet as a datagram to this address
	sendProbe bool           // also send a datagram that tests whether UDP reaches the peer
}

// nextRoute returns the route for a packet that is sent now, and updates the path's state.
func (p *packetPath) nextRoute(now time.Time) route {
	if len(p.addrs) == 0 {
		return route{}
	}
	probe := false
	switch p.state {
	case pathUntested:
		probe = p.startProbing(now)
	case pathUDP:
		if p.unansweredSends == 0 {
			p.firstUnansweredAt = now
		}
		p.unansweredSends++
		if p.unansweredSends > maxUnansweredSends && now.Sub(p.firstUnansweredAt) >= unansweredTimeout {
			probe = p.startProbing(now)
		}
	case pathStream:
		// Retry UDP with a single probe. Packets stay on the stream until it is answered.
		if p.nextProbeAt.IsZero() || !now.Before(p.nextProbeAt) {
			p.retryDelay = min(2*p.retryDelay, maxUDPRetryDelay)
			p.nextProbeAt = now.Add(p.retryDelay)
			probe = true
		}
		return route{sendProbe: probe}
	}
	return route{to: p.addrs[0], sendProbe: probe}
}

// assumeUDPWorks treats an untested UDP path to the peer as working, and so skips the first probes. It does nothing if
// the probes are needed to choose between several addresses.
func (p *packetPath) assumeUDPWorks() {
	if p.state == pathUntested && len(p.addrs) == 1 {
		p.state = pathUDP
	}
}

// startProbing begins a round of probes, which test whether UDP reaches the peer. It always returns true, to tell the
// caller to send the first probe now.
func (p *packetPath) startProbing(now time.Time) bool {
	p.state, p.unansweredProbes, p.nextProbeAt = pathProbing, 1, now.Add(probeInterval)
	return true
}

// tick reports whether another test of the UDP path (probe) is due, and switches the peer's packets to a stream once
// maxUnansweredProbes are unanswered. It is called periodically. An overloaded node waits longer for each answer, by the duration
// patience.
func (p *packetPath) tick(now time.Time, patience time.Duration) (probe bool) {
	if p.state != pathProbing || now.Before(p.nextProbeAt.Add(patience)) {
		return false
	}
	if p.unansweredProbes < maxUnansweredProbes {
		p.unansweredProbes++
		p.nextProbeAt = now.Add(probeInterval)
		return true
	}
	p.state, p.retryDelay = pathStream, minUDPRetryDelay
	p.nextProbeAt = now.Add(p.retryDelay)
	return false
}

// isProbing reports whether the UDP path to the peer is being tested, so that tick must be called again.
func (p *packetPath) isProbing() bool { return p.state == pathProbing }

// suspectUDPBlocked records a sign that UDP does not reach the peer, and reports whether to send a probe now. The signs
// are a connection that was made over TCP although the peer has UDP addresses, an answer that did not come in time, and
// packets that the peer sends on a stream.
func (p *packetPath) suspectUDPBlocked(now time.Time) (probe bool) {
	if len(p.addrs) == 0 || p.state == pathProbing || p.state == pathStream || now.Sub(p.lastTriggeredProbeAt) < minTriggeredProbeInterval {
		return false
	}
	p.lastTriggeredProbeAt = now
	return p.startProbing(now)
}

// retryUDPEarly reports whether to try UDP again now, after a sign that it may reach the peer again.
func (p *packetPath) retryUDPEarly(now time.Time) (probe bool) {
	if p.state != pathStream || now.Sub(p.lastTriggeredProbeAt) < minUDPRetryDelay {
		return false
	}
	p.lastTriggeredProbeAt = now
	return true
}

// addCandidate adds an unconfirmed address of the peer, and starts a round of probes to check it.
func (p *packetPath) addCandidate(at netip.AddrPort, now time.Time) (probe bool) {
	p.moveToFront(at)
	if len(p.addrs) > 1 {
		p.addrs[0], p.addrs[1] = p.addrs[1], p.addrs[0] // the last working address stays first
	}
	if p.state == pathProbing {
		return true // probe at once, to include the new address
	}
	return p.startProbing(now)
}

// isFirstProbeOfRound reports whether the test of the UDP path (probe) that is sent now begins a round. All probes of a round
// share one nonce, so that an answer to any of them counts, however late it is.
func (p *packetPath) isFirstProbeOfRound() bool {
	return p.state == pathStream || p.unansweredProbes <= 1
}

// confirm records an authenticated datagram from the given address, so that packets to the peer go there over UDP.
func (p *packetPath) confirm(from netip.AddrPort) {
	p.state, p.unansweredSends, p.unansweredProbes, p.nextProbeAt, p.retryDelay = pathUDP, 0, 0, time.Time{}, 0
	p.everReceived = true
	p.moveToFront(from)
}

// moveToFront makes the address at the peer's first address, and adds it if it is new.
func (p *packetPath) moveToFront(at netip.AddrPort) {
	if i := slices.Index(p.addrs, at); i >= 0 {
		p.addrs = slices.Delete(p.addrs, i, i+1)
	}
	p.addrs = slices.Insert(p.addrs, 0, at)
	p.addrs = p.addrs[:min(len(p.addrs), maxAddrsPerPeer)]
}

// addAddrs appends addresses to the known ones. If one is new and the path uses a stream, UDP is retried with the next
// packet.
func (p *packetPath) addAddrs(addrs []netip.AddrPort) {
	fresh := false
	for _, a := range addrs {
		if len(p.addrs) < maxAddrsPerPeer && !slices.Contains(p.addrs, a) {
			p.addrs = append(p.addrs, a)
			fresh = true
		}
	}
	if fresh && p.state == pathStream {
		p.nextProbeAt, p.retryDelay = time.Time{}, minUDPRetryDelay/2
	}
}

// pathLogState decides when to log that a peer's packets have switched between UDP and a stream. Only lasting changes
// are logged. Every path starts out as UDP.
type pathLogState struct {
	lastLoggedAsStream bool      // the last log line said that the peer's packets go on a stream
	changedAt          time.Time // since when the peer's packets have gone another way than last logged, or zero
	loggedAt           time.Time // the time of the last log line
}

const (
	pathLogDelay = time.Minute
	// pathLogInterval is the minimum time between two log lines that say that one peer's packets have switched between
	// UDP and a stream.
	pathLogInterval = 10 * time.Minute
)

// shouldLog reports whether to log now that the peer's packets have switched between UDP and a stream. It is called
// periodically.
func (w *pathLogState) shouldLog(now time.Time, stream bool) bool {
	switch {
	case stream == w.lastLoggedAsStream:
		w.changedAt = time.Time{}
	case w.changedAt.IsZero():
		w.changedAt = now
	case now.Sub(w.changedAt) >= pathLogDelay && (w.loggedAt.IsZero() || now.Sub(w.loggedAt) >= pathLogInterval):
		*w = pathLogState{lastLoggedAsStream: stream, loggedAt: now}
		return true
	}
	return false
}

// A probe checks whether datagrams reach a peer at one of its addresses. The answer confirms that, and contains the
// address that the probe came from. Both carry a MAC under a key that only members have, so strangers get no answer at
// all, and an answer is never longer than its probe. The layout, with sizes in bytes, is:
//
//	packet kind 0 (1) | type (1) | nonce (8) | from (8) | to (8) | address (18) | MAC (16)
//
// The fields from and to are truncated hashes of the peer IDs. They ensure that only the intended peer answers,
// although machines in separate networks may have the same address, such as Docker's 172.17.0.1. Dial-back requests use
// the same format; see dialback.go.
type probe struct {
	kind         byte // the message type, such as probeReplyType; 0 is sent as probeRequestType
	nonce        uint64
	from, to     [8]byte
	observedAddr netip.AddrPort // in an answer: the source address of the probe
}

const (
	probeKind         byte = 0
	probeBodyLen           = 1 + 1 + 8 + 8 + 8 + 18
	probeMACLen            = 16
	probeSize              = probeBodyLen + probeMACLen
	probeRequestType       = 1
	probeReplyType         = 2
	dialBackType           = 3 // asks the receiver to dial the sender
	relayDialBackType      = 4 // asks a member to pass on a request that a peer dial the sender
)

// probeKeyLabel is the label with which the key of UDP probes is derived from the cluster's key for datagrams. It keeps
// that key distinct from all others that are derived from the same key.
const probeKeyLabel = "filch 1 path probe"

var errBadProbe = errors.New("a packet that tests UDP connectivity is malformed, or does not come from a node of this cluster")

// shortID returns the truncated hash that identifies a peer in the datagrams that test UDP paths (probes).
func shortID(id peer.ID) [8]byte {
	h := sha256.Sum256([]byte(id))
	return [8]byte(h[:8])
}

func probeKey(newsKey []byte) []byte {
	m := hmac.New(sha256.New, newsKey)
	m.Write([]byte(probeKeyLabel))
	return m.Sum(nil)
}

func (p probe) marshal(key []byte) []byte {
	b := make([]byte, 0, probeSize)
	b = append(b, probeKind, max(p.kind, probeRequestType))
	b = binary.BigEndian.AppendUint64(b, p.nonce)
	b = append(b, p.from[:]...)
	b = append(b, p.to[:]...)
	addr := p.observedAddr.Addr()
	if !addr.IsValid() {
		addr = netip.IPv6Unspecified()
	}
	ip := addr.As16()
	b = append(b, ip[:]...)
	b = binary.BigEndian.AppendUint16(b, p.observedAddr.Port())
	return append(b, probeMAC(key, b)...)
}

func probeMAC(key, b []byte) []byte {
	m := hmac.New(sha256.New, key)
	m.Write(b)
	return m.Sum(nil)[:probeMACLen]
}

// parseProbe checks the MAC of a probe and decodes it. It refuses trailing bytes.
func parseProbe(key, b []byte) (probe, error) {
	var p probe
	if len(b) != probeSize || b[0] != probeKind || b[1] < probeRequestType || b[1] > relayDialBackType {
		return p, errBadProbe
	}
	if !hmac.Equal(b[probeBodyLen:], probeMAC(key, b[:probeBodyLen])) {
		return p, errBadProbe
	}
	p.kind = b[1]
	p.nonce = binary.BigEndian.Uint64(b[2:])
	copy(p.from[:], b[10:])
	copy(p.to[:], b[18:])
	p.observedAddr = netip.AddrPortFrom(netip.AddrFrom16([16]byte(b[26:42])).Unmap(), binary.BigEndian.Uint16(b[42:]))
	return p, nil
}
