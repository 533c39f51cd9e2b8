package host

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/quic-go/quic-go"
)

// A peer behind NAT or a firewall cannot be dialled, but it can dial. So a node that cannot reach a peer asks the peer
// to dial back. The request is an authenticated packet in the format of a probe. It goes as a datagram to the address
// from which the peer last sent one. It also goes to a few members that relay it, because one of them may have a
// connection that the peer has made. The new connection then serves both directions.
//
//	a ──dial──✗ b     a ──request──▶ b,  or  a ──relay──▶ m ──request──▶ b     b ──dial──▶ a
//
// A request proves only that some member created it at some time. Its only effect is that the receiver tests its
// connection to the named peer, and dials the peer if there is none, at most once per minDialBackInterval.
const (
	// dialBackRequestDelay is how long a dial may take before the peer is asked to dial this node instead. Dials over most
	// links are faster.
	dialBackRequestDelay = 250 * time.Millisecond
	// dialBackTimeout is how long a node waits for a peer to dial it on request (a dial-back). It allows four round
	// trips of half a second.
	dialBackTimeout = 2 * time.Second
	// minDialBackInterval is the minimum time between two dials that this node makes at the request of the same peer.
	minDialBackInterval = time.Second
	// maxDialBackRelays is how many members are asked to pass on a request that an unreachable peer dial this node.
	// Whether any of these members is connected to the peer depends on the cluster, so a caller that still needs the
	// peer retries.
	maxDialBackRelays = 4
	// maxConcurrentDialBacks limits the peers that this node dials at their request (dials back) at one time.
	maxConcurrentDialBacks = 32
)

// peerWaiters wakes the callers that wait for news of a peer. It is safe for concurrent use.
type peerWaiters struct {
	mu     sync.Mutex
	byPeer map[peer.ID]map[chan struct{}]struct{}
}

// subscribe returns a channel that is closed by the next call of notify for the peer. The caller must call done when it
// stops waiting.
func (a *peerWaiters) subscribe(id peer.ID) (came chan struct{}, done func()) {
	came = make(chan struct{})
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byPeer == nil {
		a.byPeer = make(map[peer.ID]map[chan struct{}]struct{})
	}
	if a.byPeer[id] == nil {
		a.byPeer[id] = make(map[chan struct{}]struct{})
	}
	a.byPeer[id][came] = struct{}{}
	return came, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if delete(a.byPeer[id], came); len(a.byPeer[id]) == 0 {
			delete(a.byPeer, id)
		}
	}
}

func (a *peerWaiters) notify(id peer.ID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for came := range a.byPeer[id] {
		close(came)
	}
	delete(a.byPeer, id)
}

// dialOrRequestDialBack dials a peer, and asks it to dial back if the dial is slow or fails. It returns once there is a
// connection in either direction, or both attempts have failed.
func (h *Host) dialOrRequestDialBack(ctx context.Context, id peer.ID) error {
	came, forget := h.connWaiters.subscribe(id)
	defer forget()
	addrLearned, forgetAddr := h.addrWaiters.subscribe(id)
	defer forgetAddr()
	release, err := h.dialLimiter.acquire(ctx)
	if err != nil {
		return fmt.Errorf("connecting to %s: %w", id, err)
	}
	defer release()
	if len(h.usableConns(id)) > 0 { // the peer connected while this call waited for its turn to dial
		return nil
	}
	timer := time.NewTimer(h.extendForLag(h.packets.dialBackRequestDelayFor(id)))
	defer timer.Stop()
	ctx, cancel := context.WithCancel(ctx)
	dialled := make(chan error, 1)
	go func() { dialled <- h.dial(ctx, id) }()
	over := false // whether the dial has returned
	defer func() {
		cancel()
		if !over {
			<-dialled
		}
	}()
	var failed error
	var summoned time.Time
	var redial chan struct{} // addrLearned, once a dial has failed for lack of an address
	for {
		select {
		case failed = <-dialled:
			over = true
			var refused *RefusedError
			if failed == nil || ctx.Err() != nil || errors.As(failed, &refused) {
				return failed
			}
			if errors.Is(failed, swarm.ErrNoAddresses) {
				redial, addrLearned = addrLearned, nil
			}
		case <-redial:
			// Gossip names a new member just before its addresses arrive. That member cannot dial back either, because
			// it lacks this node's addresses.
			over, redial = false, nil
			go func() { dialled <- h.dial(ctx, id) }()
		case <-came:
			return nil
		case <-timer.C:
		case <-ctx.Done():
			if !over {
				over, failed = true, <-dialled
			}
			return failed
		}
		if summoned.IsZero() {
			summoned = time.Now()
			if !h.packets.requestDialBack(id, h.dialBackRelays(id)) {
				summoned = summoned.Add(-dialBackTimeout) // no request was sent, so do not wait
			}
		}
		left := dialBackTimeout - time.Since(summoned)
		if over && left <= 0 {
			return failed
		}
		timer.Reset(max(left, dialBackRequestDelay))
	}
}

// errPeerAbandonedDial is returned when the peer closed a connection that it had dialled, before the first exchange on
// it (hello).
var errPeerAbandonedDial = errors.New("the peer connected to this node, but disconnected before the handshake was complete")

// dial dials a peer and returns when both sides have admitted each other. It retries if the peer's accept queue was
// full, if the peer dialled this node at the same time and abandoned that connection, or if libp2p returned a connection
// to the peer's previous process.
func (h *Host) dial(ctx context.Context, id peer.ID) error {
	if err := h.dialLimiter.waitForBackoff(ctx, id); err != nil {
		return fmt.Errorf("connecting to %s, which did not answer the last dial: %w", id, err)
	}
	for wait := minBusyRedialDelay; ; wait *= 2 {
		begun := time.Now()
		err := h.dialOnce(ctx, id)
		if err != nil && len(h.usableConns(id)) == 0 {
			h.dialLimiter.recordFailure(id, begun)
		}
		isTransient := isAcceptQueueFull(err) || errors.Is(err, errPeerAbandonedDial) || errors.As(err, new(*quic.StatelessResetError))
		if !isTransient || wait > maxBusyRedialDelay {
			return h.admission.explainRefusal(id, err)
		}
		select {
		case <-time.After(wait/2 + rand.N(wait)): // jitter spreads out nodes that were refused together
		case <-ctx.Done():
			return err
		}
	}
}

func (h *Host) dialOnce(ctx context.Context, id peer.ID) error {
	h.swarm.Backoff().Clear(id) // override libp2p's own backoff
	c, err := h.swarm.DialPeer(ctx, id)
	if err != nil {
		for _, a := range h.staleAddrs.recordWrongPeerAddrs(id, err, time.Now()) {
			h.book.removeAddr(id, a)
		}
		return dialError(id, shortenDialError(err))
	}
	err = h.sendHello(ctx, c)
	switch {
	case err == nil:
		return nil
	case h.conns.hasHello(c) || ctx.Err() != nil && time.Since(c.Stat().Opened) < helloTimeout:
		// Leave the connection open, because the peer may be using it (see helloProtocol). So may other local callers
		// that dialled at the same time and wait longer. A later caller closes it if it is still silent.
	case c.Stat().Direction == network.DirInbound:
		c.Close()
		err = fmt.Errorf("%w: %w", errPeerAbandonedDial, err)
	default:
		c.Close()
	}
	return fmt.Errorf("cannot connect to %s: %w", id, err)
}

// UseContacts gives the host a function that returns the contact of a metered member, and "" for any other. The contact
// is the one member that is connected to it. The function is called concurrently, with no lock of the host held.
func (h *Host) UseContacts(contactOf func(peer.ID) peer.ID) { h.contactOf.Store(&contactOf) }

// contact returns the contact of a metered member, and "" for any other.
func (h *Host) contact(id peer.ID) peer.ID {
	if contactOf := h.contactOf.Load(); contactOf != nil {
		return (*contactOf)(id)
	}
	return ""
}

// dialBackRelays returns members that might be connected to the peer id, and could pass on a request that it dial this
// node. It prefers members that are connected to this node, and adds members that UDP reaches.
func (h *Host) dialBackRelays(id peer.ID) (some []peer.ID) {
	if contact := h.contact(id); contact != "" && contact != h.ID() {
		return []peer.ID{contact}
	}
	isUseless := func(p peer.ID) bool { return p == id || h.contact(p) != "" }
	some = slices.DeleteFunc(h.swarm.Peers(), isUseless)
	rand.Shuffle(len(some), func(i, k int) { some[i], some[k] = some[k], some[i] })
	if len(some) < maxDialBackRelays {
		some = append(some, h.packets.peersReachableByUDP(maxDialBackRelays-len(some), append(some, id))...)
		some = slices.DeleteFunc(some, isUseless)
	}
	return some[:min(len(some), maxDialBackRelays)]
}

// queueDialBack queues a peer that dialBackLoop is to connect to. It does not block.
func (h *Host) queueDialBack(by peer.ID) {
	select {
	case h.dialBackRequests <- by:
	default: // the queue is full; the peer will repeat its request
	}
}

// dialBackLoop dials the peers that have asked this node to dial back, until the host is closed.
func (h *Host) dialBackLoop() {
	var calls sync.WaitGroup
	defer calls.Wait()
	free := make(chan struct{}, maxConcurrentDialBacks)
	last := make(map[peer.ID]time.Time)
	for {
		var by peer.ID
		select {
		case by = <-h.dialBackRequests:
		case <-h.ctx.Done():
			return
		}
		now := time.Now()
		maps.DeleteFunc(last, func(_ peer.ID, at time.Time) bool { return now.Sub(at) >= minDialBackInterval })
		if _, again := last[by]; again || len(last) >= maxConcurrentDialBacks {
			continue
		}
		select {
		case free <- struct{}{}:
		default:
			continue
		}
		last[by] = now
		calls.Go(func() {
			defer func() { <-free }()
			ctx, cancel := context.WithTimeout(h.ctx, h.extendForLag(helloTimeout))
			defer cancel()
			if err := h.dialBack(ctx, by); err != nil {
				h.log.Debug("cannot reach a peer that asked for a reverse connection", "peer", by, "error", err)
			}
		})
	}
}

// dialBack makes sure that there is a working connection to a peer. The peer believes that there is none, so any
// connection that this node still has may be dead, and is tested first.
func (h *Host) dialBack(ctx context.Context, id peer.ID) error {
	for _, c := range h.swarm.ConnsToPeer(id) {
		short, cancel := context.WithTimeout(ctx, h.extendForLag(dialBackTimeout/2))
		err := h.sendHello(short, c)
		cancel()
		if err == nil {
			return nil
		}
		c.Close()
	}
	release, err := h.dialLimiter.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	h.dialLimiter.resetBackoff(id) // the request shows that the peer is running
	h.packets.counts.dialBacksMade.Add(1)
	return h.dial(ctx, id)
}

// dialBackRequestDelayFor returns how long a dial may take before the peer is asked to dial back. In a large cluster, a peer
// that datagrams reach is more likely busy than behind a firewall, and the request would cost it a second handshake.
func (p *packetMux) dialBackRequestDelayFor(id peer.ID) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if entry := p.peers[id]; entry != nil && len(p.peers) > maxPeersToProbeEach {
		if p.assumeUDPWorksLocked(entry, time.Now()); entry.path.state == pathUDP {
			return quicHeadStartIfUDPWorks
		}
	}
	return dialBackRequestDelay
}

// requestDialBack asks a peer to dial this node, both directly and through the members in the argument over. It reports
// whether any request could be sent.
func (p *packetMux) requestDialBack(id peer.ID, over []peer.ID) (asked bool) {
	q := probe{kind: dialBackType, nonce: newNonce(), from: p.selfShortID, to: shortID(id)}
	asked = p.sendDialBackDatagram(id, q.marshal(p.currentProbeKey()))
	q.kind = relayDialBackType
	b := q.marshal(p.currentProbeKey())
	for _, m := range over {
		asked = p.sendControlPacket(m, b) == nil || asked
	}
	if asked {
		p.counts.dialBacksRequested.Add(1)
	}
	return asked
}

// sendDialBackDatagram sends b, a request to dial the node that it names, to the addresses from which the peer id has
// most recently sent datagrams.
func (p *packetMux) sendDialBackDatagram(id peer.ID, b []byte) (sent bool) {
	p.mu.Lock()
	var at []netip.AddrPort
	if entry := p.peers[id]; entry != nil && !p.noUDP && entry.path.everReceived {
		at = slices.Clone(entry.path.addrs[:min(len(entry.path.addrs), maxDialBackAddrs)])
	}
	p.mu.Unlock()
	for _, a := range at {
		if p.sockets.write(b, a) == nil {
			sent = true
			p.counts.sentBytes.Add(uint64(len(b)))
		}
	}
	return sent
}

// maxDialBackAddrs is how many addresses of a peer get a request to dial this node: the source of its last datagram,
// and the address before that.
const maxDialBackAddrs = 2

// sendControlPacket sends an encoded message in the probe format to a peer, as a datagram or on a stream, as the peer's
// packetPath decides.
func (p *packetMux) sendControlPacket(to peer.ID, b []byte) error {
	p.mu.Lock()
	var r route
	if entry := p.peers[to]; entry != nil && !p.noUDP && p.sockets.hasAny() {
		r = entry.path.nextRoute(time.Now())
		if r.sendProbe {
			p.probeLocked(to, entry)
		}
	}
	p.mu.Unlock()
	if r.to.IsValid() && p.sockets.write(b, r.to) == nil {
		p.counts.sentBytes.Add(uint64(len(b)))
		return nil
	}
	return p.streams.send(to, b)
}

// handleDialBack processes a peer's request that this node dial it (dial-back), or relays such a request that is meant
// for another peer.
func (p *packetMux) handleDialBack(q probe) {
	p.mu.Lock()
	from, known := p.byShortID[q.from]
	to := p.byShortID[q.to]
	p.mu.Unlock()
	switch {
	case !known:
		p.counts.badProbe.Add(1)
	case q.kind == dialBackType && q.to == p.selfShortID:
		p.onDialBackRequest(from)
	case q.kind == relayDialBackType && to != "":
		b := probe{kind: dialBackType, nonce: q.nonce, from: q.from, to: q.to}.marshal(p.currentProbeKey())
		if p.isConnected(to) {
			p.streams.send(to, b)
		} else {
			p.sendDialBackDatagram(to, b)
		}
	}
}

// handleDialBackFrame processes a request to dial a peer (dial-back) that arrived on a stream. Probes of the UDP path
// and their answers have the same format, but are refused on streams.
func (p *packetMux) handleDialBackFrame(b []byte) {
	q, err := p.parseProbe(b)
	if err != nil || q.kind < dialBackType {
		p.counts.badProbe.Add(1)
		return
	}
	p.counts.gotBytes.Add(uint64(len(b)))
	p.handleDialBack(q)
}

// peersReachableByUDP returns up to n arbitrary peers that UDP reaches, other than those in the argument without.
func (p *packetMux) peersReachableByUDP(n int, without []peer.ID) (some []peer.ID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, entry := range p.peers {
		if len(some) == n {
			break
		}
		if entry.path.state == pathUDP && !slices.Contains(without, id) {
			some = append(some, id)
		}
	}
	return some
}
