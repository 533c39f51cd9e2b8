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

// A packetPath chooses the way of packets to one peer: datagrams to one of its addresses, or
// frames on a stream where UDP does not get through. It decides by
// the packets that were sent and received:
//
//	guess ──heard──▶ direct ──nothing heard──▶ doubt ──probes unanswered──▶ stream
//	  │                ▲  ▲                      │                             │
//	  └─probes────▶ doubt  └───────heard─────────┴──────────heard──────────────┘
//
// In guess and doubt packets already (still) go as datagrams, so nothing waits.
// A probe goes to all addresses of the peer at once, and its answer goes back to the sender's
// address; the first answer shows which address works. On a stream UDP is tried
// again from time to time, but only while there are packets to send: a path
// without traffic costs nothing.
//
// It is pure: time comes in as an argument. "Heard" means that a genuine datagram
// came from the peer: an answer to a probe, or a packet that the
// layer above has verified.
type packetPath struct {
	state             pathState
	addrs             []netip.AddrPort // possible addresses of the peer, the one that worked first
	unansweredSends   int              // datagrams sent since the last one from the peer
	firstUnansweredAt time.Time        // when the first of them was sent
	unansweredProbes  int              // unanswered, in a row
	nextProbeAt       time.Time        // when the next probe is due; zero: none
	retryDelay        time.Duration    // how long to stay on the stream before UDP is tried again

	everReceived bool // a datagram has come from the first of addrs at some time

	lastSuspicion time.Time // when suspect or retryEarly last led to a probe
}

type pathState uint8

const (
	pathUntested pathState = iota // nothing was received yet
	pathDirect                    // UDP works
	pathProbing                   // waiting for answers to probes
	pathStream                    // UDP does not get through
)

const (
	// After maxUnansweredSends datagrams without one from the peer, the first of them
	// unansweredTimeout ago, a direct path is in doubt. Gossip is often not answered at
	// all, so this is not rare; a probe costs as much as a packet.
	maxUnansweredSends = 3
	unansweredTimeout  = 2 * time.Second
	// maxProbes unanswered ones, probeInterval apart, prove that UDP is blocked. This has to
	// end well before gossip declares the peer failed, so it takes a second; packets to a peer
	// farther away than that take a stream.
	maxProbes     = 4
	probeInterval = 250 * time.Millisecond
	// minSuspicionInterval is the least time between two suspicions that lead to probes.
	minSuspicionInterval = 2 * time.Second
	// UDP is tried again after minUDPRetryDelay, then twice as long, up to maxUDPRetryDelay.
	minUDPRetryDelay = 10 * time.Second
	maxUDPRetryDelay = 10 * time.Minute
	// maxAddrsPerPeer bounds the addresses kept of one peer.
	maxAddrsPerPeer = 16
)

// A route is the way of one packet. The zero route is a stream.
type route struct {
	to        netip.AddrPort // as a datagram to this address, if valid
	sendProbe bool           // send a probe now, too
}

// nextRoute returns the way of a packet that is sent now.
func (p *packetPath) nextRoute(now time.Time) route {
	if len(p.addrs) == 0 {
		return route{}
	}
	probe := false
	switch p.state {
	case pathUntested:
		probe = p.startProbing(now)
	case pathDirect:
		if p.unansweredSends == 0 {
			p.firstUnansweredAt = now
		}
		p.unansweredSends++
		if p.unansweredSends > maxUnansweredSends && now.Sub(p.firstUnansweredAt) >= unansweredTimeout {
			probe = p.startProbing(now)
		}
	case pathStream:
		// A retry is one round of probes; until it is answered the stream stays.
		if p.nextProbeAt.IsZero() || !now.Before(p.nextProbeAt) {
			p.retryDelay = min(2*p.retryDelay, maxUDPRetryDelay)
			p.nextProbeAt = now.Add(p.retryDelay)
			probe = true
		}
		return route{sendProbe: probe}
	}
	return route{to: p.addrs[0], sendProbe: probe}
}

// assumeDirect skips the first round of probes, unless that has to choose between several addresses.
func (p *packetPath) assumeDirect() {
	if p.state == pathUntested && len(p.addrs) == 1 {
		p.state = pathDirect
	}
}

// startProbing begins a round of probes; the first is due now.
func (p *packetPath) startProbing(now time.Time) bool {
	p.state, p.unansweredProbes, p.nextProbeAt = pathProbing, 1, now.Add(probeInterval)
	return true
}

// tick reports whether a probe is due. It is called periodically. A node that lags waits longer for the answer to
// each probe, by its patience.
func (p *packetPath) tick(now time.Time, patience time.Duration) (probe bool) {
	if p.state != pathProbing || now.Before(p.nextProbeAt.Add(patience)) {
		return false
	}
	if p.unansweredProbes < maxProbes {
		p.unansweredProbes++
		p.nextProbeAt = now.Add(probeInterval)
		return true
	}
	p.state, p.retryDelay = pathStream, minUDPRetryDelay
	p.nextProbeAt = now.Add(p.retryDelay)
	return false
}

// isProbing reports whether a later tick has something to do.
func (p *packetPath) isProbing() bool { return p.state == pathProbing }

// suspectBlocked records a sign that UDP does not reach the peer: a connection to it was made
// over TCP although it has UDP addresses, the peer did not answer in time, or it sends its own
// packets on a stream.
func (p *packetPath) suspectBlocked(now time.Time) (probe bool) {
	if len(p.addrs) == 0 || p.state == pathProbing || p.state == pathStream || now.Sub(p.lastSuspicion) < minSuspicionInterval {
		return false
	}
	p.lastSuspicion = now
	return p.startProbing(now)
}

// retryEarly reports whether to try UDP again now, after a sign that it may reach the peer again.
func (p *packetPath) retryEarly(now time.Time) (probe bool) {
	if p.state != pathStream || now.Sub(p.lastSuspicion) < minUDPRetryDelay {
		return false
	}
	p.lastSuspicion = now
	return true
}

// addCandidate adds an address that the peer may have now. A round of probes checks it.
func (p *packetPath) addCandidate(at netip.AddrPort, now time.Time) (probe bool) {
	p.moveToFront(at)
	if len(p.addrs) > 1 {
		p.addrs[0], p.addrs[1] = p.addrs[1], p.addrs[0] // behind the one that worked
	}
	if p.state == pathProbing {
		return true // to this address, too
	}
	return p.startProbing(now)
}

// isFirstProbe reports whether the probe that is sent now begins a round. All probes of a round have
// one number, so that an answer to any of them counts, however late it is.
func (p *packetPath) isFirstProbe() bool { return p.state == pathStream || p.unansweredProbes <= 1 }

// confirm records a genuine datagram from an address.
func (p *packetPath) confirm(from netip.AddrPort) {
	p.state, p.unansweredSends, p.unansweredProbes, p.nextProbeAt, p.retryDelay = pathDirect, 0, 0, time.Time{}, 0
	p.everReceived = true
	p.moveToFront(from)
}

// moveToFront puts an address first.
func (p *packetPath) moveToFront(at netip.AddrPort) {
	if i := slices.Index(p.addrs, at); i >= 0 {
		p.addrs = slices.Delete(p.addrs, i, i+1)
	}
	p.addrs = slices.Insert(p.addrs, 0, at)
	p.addrs = p.addrs[:min(len(p.addrs), maxAddrsPerPeer)]
}

// addAddrs adds addresses behind the known ones. A new one is tried
// at once when UDP did not work so far.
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

// pathLogState decides which changes of a path are logged: only lasting ones. Packets to a peer begin as datagrams.
type pathLogState struct {
	loggedStream bool      // the last logged way
	changedAt    time.Time // since when the way differs from that; zero: it does not
	loggedAt     time.Time // time of the last log line
}

const (
	pathLogDelay    = time.Minute
	pathLogInterval = 10 * time.Minute // the least time between two lines about one peer
)

// shouldLog reports whether to log the present way now. It is called periodically.
func (w *pathLogState) shouldLog(now time.Time, stream bool) bool {
	switch {
	case stream == w.loggedStream:
		w.changedAt = time.Time{}
	case w.changedAt.IsZero():
		w.changedAt = now
	case now.Sub(w.changedAt) >= pathLogDelay && (w.loggedAt.IsZero() || now.Sub(w.loggedAt) >= pathLogInterval):
		*w = pathLogState{loggedStream: stream, loggedAt: now}
		return true
	}
	return false
}

// A probe checks whether datagrams reach a peer at one of its addresses; the
// answer confirms it, and contains the address that the probe came from. Both are sealed with
// a key that only members have, so that strangers get no answer at all, and the
// answer is no longer than the probe.
//
//	kind 0 | 1 ask, 2 answer, 3 summons or 4 pass | nonce 8 | from 8 | to 8 | address 18 | seal 16
//
// from and to are the beginnings of hashes of the peer IDs: several machines may
// have the same address, each in a network of its own (docker's 172.17.0.1), and
// only the addressed one answers. Summonses have the same form; see summon.go.
type probe struct {
	kind         byte // 0 is probeRequestType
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
	dialBackType           = 3 // to the peer that is asked to dial
	relayDialBackType      = 4 // to a member, which forwards it to that peer
)

// probeLabel separates the key of probes from all others that are derived from
// the news key.
const probeLabel = "filch 1 path probe"

var errBadProbe = errors.New("a packet that tests UDP connectivity is malformed, or does not come from a node of this cluster")

// shortID returns a peer's name in probes.
func shortID(id peer.ID) [8]byte {
	h := sha256.Sum256([]byte(id))
	return [8]byte(h[:8])
}

func probeKey(newsKey []byte) []byte {
	m := hmac.New(sha256.New, newsKey)
	m.Write([]byte(probeLabel))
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

// parseProbe checks the seal and reads a probe. Bytes behind the seal are not allowed.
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
