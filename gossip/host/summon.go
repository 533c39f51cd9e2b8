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
)

// Summons. A peer behind address translation or a firewall cannot be dialled, but can dial.
// So a node that cannot reach a peer summons it: it asks the peer to dial. A summons is a sealed packet in the form of a probe. It goes as a datagram
// to the address of the peer's last datagrams, and to a few members, which forward it, because one of them may have a
// connection that the peer has made. The new connection then serves both sides.
//
//	a ──dial──✗ b        a ──summons──▶ b, or a ──pass──▶ m ──summons──▶ b        b ──dial──▶ a
//
// A summons proves only that some member made it at some time. Its only effect is that its receiver checks whether
// it has a connection with the named peer, and dials it if not, at most every summonPause.
const (
	// summonAfter is how long a dial may take before the peer is summoned: longer than one
	// over most lines takes.
	summonAfter = 250 * time.Millisecond
	// summonPatience is how long the summoner waits for the connection: four round trips of half a second.
	summonPatience = 2 * time.Second
	// summonPause is the least time between two answers to summonses of one peer.
	summonPause = time.Second
	// maxPassers is how many members get a summons to forward. How probably each has a connection with a peer
	// that cannot be dialled depends on the cluster; a caller that still needs the peer retries.
	maxPassers = 4
	// maxCalls bounds the peers that are dialled at one time because of a summons.
	maxCalls = 32
)

// arrivals wakes callers that wait for a connection from a peer. Safe for concurrent use.
type arrivals struct {
	mu   sync.Mutex
	wait map[peer.ID]map[chan struct{}]struct{}
}

// of returns a channel that is closed when the peer has connected; done ends the waiting.
func (a *arrivals) of(id peer.ID) (came chan struct{}, done func()) {
	came = make(chan struct{})
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.wait == nil {
		a.wait = make(map[peer.ID]map[chan struct{}]struct{})
	}
	if a.wait[id] == nil {
		a.wait[id] = make(map[chan struct{}]struct{})
	}
	a.wait[id][came] = struct{}{}
	return came, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if delete(a.wait[id], came); len(a.wait[id]) == 0 {
			delete(a.wait, id)
		}
	}
}

func (a *arrivals) tell(id peer.ID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for came := range a.wait[id] {
		close(came)
	}
	delete(a.wait, id)
}

// reach dials a peer, and summons it if that takes long or fails.
func (h *Host) reach(ctx context.Context, id peer.ID) error {
	came, forget := h.arrivals.of(id)
	defer forget()
	release, err := h.dials.acquire(ctx)
	if err != nil {
		return fmt.Errorf("connecting to %s: %w", id, err)
	}
	defer release()
	if len(h.with(id)) > 0 { // it has connected during the wait
		return nil
	}
	timer := time.NewTimer(h.patient(h.packets.summonDelay(id)))
	defer timer.Stop()
	ctx, cancel := context.WithCancel(ctx)
	dialled := make(chan error, 1)
	go func() { dialled <- h.dial(ctx, id) }()
	over := false // of the dial
	defer func() {
		cancel()
		if !over {
			<-dialled
		}
	}()
	var failed error
	var summoned time.Time
	for {
		select {
		case failed = <-dialled:
			over = true
			var refused *RefusedError
			if failed == nil || ctx.Err() != nil || errors.As(failed, &refused) {
				return failed
			}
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
			if !h.packets.summon(id, h.passers(id)) {
				summoned = summoned.Add(-summonPatience) // no member can forward the summons
			}
		}
		left := summonPatience - time.Since(summoned)
		if over && left <= 0 {
			return failed
		}
		timer.Reset(max(left, summonAfter))
	}
}

// errGivenUp is returned when the peer closed a connection that it had made, without a hello.
var errGivenUp = errors.New("the peer connected to this node, but disconnected before the handshake was complete")

// dial dials a peer and returns when both sides have admitted each other. It retries where the peer
// is only crowded, or dialled this node at the same time and has given that up.
func (h *Host) dial(ctx context.Context, id peer.ID) error {
	if err := h.dials.backOff(ctx, id); err != nil {
		return fmt.Errorf("connecting to %s, which did not answer the last dial: %w", id, err)
	}
	for wait := crowdedFirst; ; wait *= 2 {
		begun := time.Now()
		err := h.dialOnce(ctx, id)
		if err != nil && len(h.with(id)) == 0 {
			h.dials.failed(id, begun)
		}
		if !crowded(err) && !errors.Is(err, errGivenUp) || wait > crowdedLast {
			return h.admission.explain(id, err)
		}
		select {
		case <-time.After(wait/2 + rand.N(wait)): // nodes that were refused together do not return together
		case <-ctx.Done():
			return err
		}
	}
}

func (h *Host) dialOnce(ctx context.Context, id peer.ID) error {
	h.swarm.Backoff().Clear(id) // the caller has a reason to try now
	c, err := h.swarm.DialPeer(ctx, id)
	if err != nil {
		for _, a := range h.taken.found(id, err, time.Now()) {
			h.book.moved(id, a)
		}
		return dialError(id, briefly(err))
	}
	err = h.greet(ctx, c)
	switch {
	case err == nil:
		return nil
	case h.idle.wasGreeted(c) || ctx.Err() != nil && time.Since(c.Stat().Opened) < helloTime:
		// The peer may use it: see helloProtocol. So may other callers here, which dialled at the same time and wait
		// longer. A caller that finds it silent later closes it.
	case c.Stat().Direction == network.DirInbound:
		c.Close()
		err = fmt.Errorf("%w: %w", errGivenUp, err)
	default:
		c.Close()
	}
	return fmt.Errorf("cannot connect to %s: %w", id, err)
}

// passers returns members that may have a connection with a peer: some that this node has one
// with, then some that send datagrams.
func (h *Host) passers(id peer.ID) (some []peer.ID) {
	some = slices.DeleteFunc(h.swarm.Peers(), func(p peer.ID) bool { return p == id })
	rand.Shuffle(len(some), func(i, k int) { some[i], some[k] = some[k], some[i] })
	if len(some) < maxPassers {
		some = append(some, h.packets.heardOf(maxPassers-len(some), append(some, id))...)
	}
	return some[:min(len(some), maxPassers)]
}

// summoned queues a peer that asks this node to dial it. It does not block.
func (h *Host) summoned(by peer.ID) {
	select {
	case h.summonses <- by:
	default: // the peer will repeat the summons
	}
}

// callBack dials the peers that summon this node, until the host is closed.
func (h *Host) callBack() {
	var calls sync.WaitGroup
	defer calls.Wait()
	free := make(chan struct{}, maxCalls)
	last := make(map[peer.ID]time.Time)
	for {
		var by peer.ID
		select {
		case by = <-h.summonses:
		case <-h.ctx.Done():
			return
		}
		now := time.Now()
		maps.DeleteFunc(last, func(_ peer.ID, at time.Time) bool { return now.Sub(at) >= summonPause })
		if _, again := last[by]; again || len(last) >= maxCalls {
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
			ctx, cancel := context.WithTimeout(h.ctx, h.patient(helloTime))
			defer cancel()
			if err := h.call(ctx, by); err != nil {
				h.log.Debug("cannot reach a peer that asked for a reverse connection", "peer", by, "error", err)
			}
		})
	}
}

// call makes sure that there is a connection with a peer. The peer has none, so one that this node still has may be
// dead, and is tested.
func (h *Host) call(ctx context.Context, id peer.ID) error {
	for _, c := range h.swarm.ConnsToPeer(id) {
		short, cancel := context.WithTimeout(ctx, h.patient(summonPatience/2))
		err := h.greet(short, c)
		cancel()
		if err == nil {
			return nil
		}
		c.Close()
	}
	release, err := h.dials.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	h.dials.reset(id) // the peer runs
	h.packets.counts.called.Add(1)
	return h.dial(ctx, id)
}

// summonDelay returns how long a dial may take before the peer is summoned. In a large cluster, a peer that datagrams
// reach is more likely busy than behind a firewall, and a summons would make it do a second handshake.
func (p *packets) summonDelay(id peer.ID) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if entry := p.peers[id]; entry != nil && len(p.peers) > probeAllUpTo {
		if p.assumeLocked(entry, time.Now()); entry.path.state == pathDirect {
			return quicHeadStartIfUDP
		}
	}
	return summonAfter
}

// summon sends a summons to the address of a peer's datagrams and to some members. It reports whether
// any could be sent.
func (p *packets) summon(id peer.ID, over []peer.ID) (asked bool) {
	q := probe{kind: summonType, nonce: newNonce(), from: p.short, to: shortID(id)}
	asked = p.summonAt(id, q.marshal(p.sealing()))
	q.kind = passType
	b := q.marshal(p.sealing())
	for _, m := range over {
		asked = p.forward(m, b) == nil || asked
	}
	if asked {
		p.counts.summoned.Add(1)
	}
	return asked
}

// summonAt sends a summons as a datagram to the address of the peer's own ones.
func (p *packets) summonAt(id peer.ID, b []byte) (sent bool) {
	p.mu.Lock()
	var at []netip.AddrPort
	if entry := p.peers[id]; entry != nil && !p.noUDP && entry.path.everHeard {
		at = slices.Clone(entry.path.addrs[:min(len(entry.path.addrs), maxSummonsAddrs)])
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

// maxSummonsAddrs is how many addresses of a peer get a summons: that of its last
// datagram, and the one before.
const maxSummonsAddrs = 2

// forward sends a sealed probe the way that packets to the peer take.
func (p *packets) forward(to peer.ID, b []byte) error {
	p.mu.Lock()
	var r route
	if entry := p.peers[to]; entry != nil && !p.noUDP && p.sockets.any() {
		r = entry.path.send(time.Now())
		if r.probe {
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

// gotSummons processes a summons for this node, or one to forward.
func (p *packets) gotSummons(q probe) {
	p.mu.Lock()
	from, known := p.byID[q.from]
	to := p.byID[q.to]
	p.mu.Unlock()
	switch {
	case !known:
		p.counts.badProbe.Add(1)
	case q.kind == summonType && q.to == p.short:
		p.summoned(from)
	case q.kind == passType && to != "":
		b := probe{kind: summonType, nonce: q.nonce, from: q.from, to: q.to}.marshal(p.sealing())
		if p.connected(to) {
			p.streams.send(to, b)
		} else {
			p.summonAt(to, b)
		}
	}
}

// summonedOn processes a summons from a stream; probes are not allowed there.
func (p *packets) summonedOn(b []byte) {
	q, err := p.parseProbe(b)
	if err != nil || q.kind < summonType {
		p.counts.badProbe.Add(1)
		return
	}
	p.counts.gotBytes.Add(uint64(len(b)))
	p.gotSummons(q)
}

// heardOf returns some random peers that send datagrams, without those named.
func (p *packets) heardOf(n int, without []peer.ID) (some []peer.ID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, entry := range p.peers {
		if len(some) == n {
			break
		}
		if entry.path.state == pathDirect && !slices.Contains(without, id) {
			some = append(some, id)
		}
	}
	return some
}
