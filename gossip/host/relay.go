package host

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/client"

	"github.com/filchsched/filch/internal/base/plural"
)

// If neither of two nodes can dial the other, one of them looks for a member that reaches both, and makes a circuit
// through it (circuit.go). libp2p's relay expects the far end to hold a reservation. Standing reservations would cost
// every idle node traffic, so the relay asks for one when it is needed:
//
//	a ──relayProtocol──▶ m     m connects to b, with a dial-back if necessary
//	m ──reserveProtocol─▶ b    b makes a reservation at m, and closes the stream
//	m ──relayReady──────▶ a    a dials b through m

const (
	// relayProtocol asks a member to prepare a circuit. The request is the ID of the far end, and the answer is
	// relayReady.
	relayProtocol protocol.ID = "/filch/relay/1"
	// reserveProtocol asks a member to make a reservation at the sender. Its streams carry no data.
	reserveProtocol protocol.ID = "/filch/reserve/1"

	relayReady      = "ready"
	maxRelayRequest = 128 // the maximum size of a request for a circuit, in bytes
)

const (
	// relayDelay is how long a node waits for a peer to dial back before it also looks for a relay.
	relayDelay = 750 * time.Millisecond
	// At most maxRelayCandidates members are asked to be the relay, one every relayStagger until one is ready.
	maxRelayCandidates = 8
	relayStagger       = 250 * time.Millisecond
	// relayTimeout limits the preparation of a circuit, and then its handshake.
	relayTimeout = 5 * time.Second
)

// A RelayPolicy says which circuits are allowed. Both ends and the relay each apply their own. Its methods are called
// concurrently, with no lock of the host held.
type RelayPolicy interface {
	// MayRelay reports whether a member, which may be this node, can be a relay. isKnown is false if that cannot be
	// told at present.
	MayRelay(id peer.ID) (may, isKnown bool)
	// MayMeet reports whether two members can have a circuit.
	MayMeet(a, b peer.ID) bool
}

// UseRelays lets the host make, accept and relay the circuits that the policy allows.
func (h *Host) UseRelays(policy RelayPolicy) { h.relayPolicy.Store(&policy) }

// mayRelay reports whether a new circuit may lead through a member.
func (h *Host) mayRelay(id peer.ID) bool {
	policy := h.relayPolicy.Load()
	if policy == nil {
		return false
	}
	may, isKnown := (*policy).MayRelay(id)
	return may && isKnown
}

// isBarredRelay reports whether the existing circuits through a member must end.
func (h *Host) isBarredRelay(id peer.ID) bool {
	may, isKnown := (*h.relayPolicy.Load()).MayRelay(id)
	return !may && isKnown
}

func (h *Host) mayMeet(a, b peer.ID) bool {
	policy := h.relayPolicy.Load()
	return policy != nil && a != b && (*policy).MayMeet(a, b)
}

type allowRelayKey struct{}

// AllowRelay returns a context with which OpenStream uses a relay if it cannot reach the peer otherwise. Gossip does
// without, because it finds its own ways around a missing link, and would keep a circuit open to every member.
func AllowRelay(ctx context.Context) context.Context {
	return context.WithValue(ctx, allowRelayKey{}, true)
}

// connsOrCircuits returns the connections to a peer, followed by its circuits.
func (h *Host) connsOrCircuits(id peer.ID) []network.Conn {
	return append(h.usableConns(id), h.circuits.to(id)...)
}

// connectOrRelay is like Connect, but also looks for a relay if connecting is slow or fails.
func (h *Host) connectOrRelay(ctx context.Context, id peer.ID) error {
	if len(h.connsOrCircuits(id)) > 0 {
		return nil
	}
	if !h.mayMeet(h.ID(), id) {
		return h.Connect(ctx, peer.AddrInfo{ID: id})
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var directErr error
	connected := make(chan struct{})
	go func() {
		defer close(connected)
		directErr = h.Connect(ctx, peer.AddrInfo{ID: id})
	}()
	delay := h.extendForLag(h.packets.dialBackRequestDelayFor(id) + relayDelay)
	if h.Unreached(id) {
		delay = 0
	}
	select {
	case <-connected:
		if directErr == nil || ctx.Err() != nil || errors.As(directErr, new(*RefusedError)) {
			return directErr
		}
	case <-time.After(delay):
	}
	// The search goes on if the caller gives up, so that its next attempt finds the circuit.
	search := h.relaySearches.start(id, func() error { return h.findRelay(id) })
	select {
	case <-connected:
		if directErr == nil {
			return nil
		}
	case <-search.done:
	}
	relayErr := search.wait(ctx)
	if relayErr == nil {
		cancel()
	}
	<-connected
	if directErr == nil || relayErr == nil {
		return nil
	}
	return fmt.Errorf("%w; %w", directErr, relayErr)
}

// findRelay asks members to be the relay to a peer, and makes a circuit through the first one that is ready.
func (h *Host) findRelay(id peer.ID) error {
	candidates := h.relayCandidates(id)
	if len(candidates) == 0 {
		return errors.New("this node reaches no member that can relay, which metered and restricted nodes cannot")
	}
	ctx, cancel := context.WithCancel(h.ctx)
	defer cancel()
	ready := make(chan peer.ID) // "" stands for a candidate that has failed
	for k, candidate := range candidates {
		go func() {
			if h.askRelay(ctx, candidate, id, time.Duration(k)*relayStagger) != nil {
				candidate = ""
			}
			ready <- candidate
		}()
	}
	err := fmt.Errorf("no relay reaches it either (asked %s)", plural.Count(len(candidates), "member"))
	for range candidates {
		if through := <-ready; through != "" && err != nil {
			if err = h.dialCircuit(ctx, id, through); err == nil {
				cancel()
			}
		}
	}
	return err
}

func (h *Host) dialCircuit(ctx context.Context, id, through peer.ID) error {
	ctx, cancel := context.WithTimeout(ctx, h.extendForLag(relayTimeout))
	defer cancel()
	if err := h.circuits.dial(ctx, id, through); err != nil {
		return fmt.Errorf("cannot connect through the relay %s: %w", through, err)
	}
	h.lastRelay.Store(&through)
	h.log.Debug("connected to a node through a relay", "peer", id, "relay", through)
	return nil
}

// relayCandidates returns the members that might reach the peer id, the most promising first. A member of this node's
// own network is probably behind the same NAT, and comes last.
func (h *Host) relayCandidates(id peer.ID) []peer.ID {
	all := h.swarm.Peers()
	rand.Shuffle(len(all), func(i, k int) { all[i], all[k] = all[k], all[i] })
	all = append(all, h.packets.peersReachableByUDP(maxPeers, all)...)
	own, _ := ownAddrs()
	var far, near []peer.ID
	if contact := h.contact(id); contact != "" {
		far = append(far, contact)
	}
	if last := h.lastRelay.Load(); last != nil {
		far = append(far, *last)
	}
	for _, p := range all {
		if h.isInNetworks(p, own) {
			near = append(near, p)
		} else {
			far = append(far, p)
		}
	}
	var chosen []peer.ID
	for _, p := range append(far, near...) {
		isNew := p != id && p != h.ID() && !slices.Contains(chosen, p)
		if len(chosen) < maxRelayCandidates && isNew && h.mayRelay(p) {
			chosen = append(chosen, p)
		}
	}
	return chosen
}

// isInNetworks reports whether this node last reached a peer in one of the given networks.
func (h *Host) isInNetworks(id peer.ID, networks []ownAddr) bool {
	ip, ok := h.lastIP(id, time.Now())
	if !ok {
		ip = h.packets.lastIP(id)
	}
	return slices.ContainsFunc(networks, func(n ownAddr) bool { return n.Contains(ip) })
}

// askRelay waits for delay, and then asks a member to prepare a circuit to the peer id.
func (h *Host) askRelay(ctx context.Context, member, id peer.ID, delay time.Duration) error {
	select {
	case <-time.After(delay):
	case <-ctx.Done():
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, h.extendForLag(relayTimeout))
	defer cancel()
	answer, err := h.exchange(ctx, member, relayProtocol, []byte(id))
	if err == nil && string(answer) != relayReady {
		return errors.New("unexpected answer to a request for a circuit")
	}
	return err
}

// exchange sends a request on a new stream, and returns the answer once the peer has closed the stream.
func (h *Host) exchange(ctx context.Context, to peer.ID, p protocol.ID, request []byte) ([]byte, error) {
	s, err := h.OpenStream(ctx, to, p)
	if err != nil {
		return nil, err
	}
	defer s.Reset()
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	if _, err := s.Write(request); err != nil {
		return nil, err
	}
	if err := s.CloseWrite(); err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(s, maxRelayRequest))
}

// serveRelay prepares a circuit at a member's request.
func (h *Host) serveRelay(s network.Stream) {
	ctx, cancel := context.WithTimeout(h.ctx, h.extendForLag(relayTimeout))
	defer cancel()
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	request, err := io.ReadAll(io.LimitReader(s, maxRelayRequest))
	to, invalid := peer.IDFromBytes(request)
	if err != nil || invalid != nil || !(relayACL{h}).AllowConnect(s.Conn().RemotePeer(), nil, to) {
		s.Reset()
		return
	}
	if _, err := h.exchange(ctx, to, reserveProtocol, nil); err != nil {
		s.Reset()
		return
	}
	io.WriteString(s, relayReady)
	s.Close()
}

// serveReserve makes a reservation at the relay that asks for it.
func (h *Host) serveReserve(s network.Stream) {
	at := s.Conn().RemotePeer()
	if !h.mayRelay(at) {
		s.Reset()
		return
	}
	// An error need not mean that the relay has refused, because libp2p also compares the clocks of the two machines.
	// Without a reservation, the relay refuses the circuit.
	_, _ = client.Reserve(h.ctx, circuitHost{h.blankHost, h, h.swarm}, peer.AddrInfo{ID: at})
	s.Close()
}
