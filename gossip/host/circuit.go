package host

import (
	"context"
	"errors"
	"slices"
	"time"

	libp2phost "github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/host/eventbus"
	"github.com/libp2p/go-libp2p/p2p/host/peerstore/pstoremem"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/client"
	circuitproto "github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/proto"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/relay"
	ma "github.com/multiformats/go-multiaddr"
)

// A circuit is a connection that a third member carries, with libp2p's circuit relay. The two ends run the usual TLS
// handshake inside it, so they check each other's membership, and the relay sees only ciphertext. Its streams are paced
// like those of a tunnel.
//
// Circuits live in a swarm of their own. Gossip, dial-backs and the address book therefore never mistake one for a
// direct connection, or a relay's address for that of the peer.

const (
	// maxCircuitsPerPeer limits the circuits of one member that a relay carries. Each takes one of the 256 streams that
	// a QUIC connection accepts at once.
	maxCircuitsPerPeer = 200
	// relayBufferSize is how many bytes a relay forwards at once in each direction of a circuit.
	relayBufferSize = 32 << 10
	// reservationTTL is how long a relay accepts circuits to a member. Each circuit is preceded by a new reservation.
	reservationTTL = time.Minute
	// circuitKeepAlive is how long a circuit may be silent before it is tested. It can be long, because a circuit also
	// ends with either of the connections that carry it.
	circuitKeepAlive = 30 * time.Second
)

// directOnly lists the protocols that are refused on a circuit.
var directOnly = []protocol.ID{
	helloProtocol, packetProtocol, relayProtocol, reserveProtocol, circuitproto.ProtoIDv2Hop, circuitproto.ProtoIDv2Stop,
}

// circuits holds the parts of libp2p that make and relay circuits.
type circuits struct {
	swarm     *swarm.Swarm
	peerstore peerstore.Peerstore
	relay     *relay.Relay
}

// startCircuits prepares the host to be an end of a circuit, or its relay. It does neither until UseRelays is called.
func (h *Host) startCircuits() (err error) {
	c := &h.circuits
	if c.peerstore, err = pstoremem.NewPeerstore(); err != nil {
		return err
	}
	if c.swarm, err = swarm.NewSwarm(h.ID(), c.peerstore, eventbus.NewBus(), swarm.WithDialRanker(swarm.NoDelayDialRanker)); err != nil {
		return err
	}
	c.swarm.SetStreamHandler(h.swarm.StreamHandler())
	c.swarm.Notify(&network.NotifyBundle{
		ConnectedF: func(_ network.Network, conn network.Conn) {
			h.conns.add(conn, time.Now())
			h.relaySearches.forget(conn.RemotePeer())
		},
		DisconnectedF: func(_ network.Network, conn network.Conn) { h.conns.remove(conn) },
	})
	upgrader, err := h.newPacedUpgrader(circuitKeepAlive)
	if err != nil {
		return err
	}
	if err := client.AddTransport(circuitHost{h.blankHost, h, c.swarm}, upgrader); err != nil {
		return err
	}
	c.relay, err = relay.New(circuitHost{h.blankHost, h, h.swarm}, relay.WithACL(relayACL{h}), relay.WithResources(relay.Resources{
		ReservationTTL: reservationTTL, MaxReservations: maxPeers, MaxReservationsPerIP: maxPeers,
		MaxCircuits: maxCircuitsPerPeer, BufferSize: relayBufferSize,
	}))
	return err
}

func (c *circuits) close() error {
	var errs []error
	if c.relay != nil {
		errs = append(errs, c.relay.Close())
	}
	if c.swarm != nil {
		errs = append(errs, c.swarm.Close())
	}
	if c.peerstore != nil {
		errs = append(errs, c.peerstore.Close())
	}
	return errors.Join(errs...)
}

// to returns the open circuits to a peer, the newest first.
func (c *circuits) to(id peer.ID) []network.Conn {
	all := slices.DeleteFunc(c.swarm.ConnsToPeer(id), network.Conn.IsClosed)
	slices.Reverse(all)
	return all
}

// dial makes a circuit to the peer id through a relay at which that peer has a reservation.
func (c *circuits) dial(ctx context.Context, id, through peer.ID) error {
	addr, err := ma.NewMultiaddr("/p2p/" + through.String() + "/p2p-circuit")
	if err != nil {
		return err
	}
	c.peerstore.AddAddr(id, addr, peerstore.TempAddrTTL)
	defer c.peerstore.ClearAddrs(id)
	c.swarm.Backoff().Clear(id)
	_, err = c.swarm.DialPeer(ctx, id)
	return shortenDialError(err)
}

// relayOf returns the member that carries a circuit.
func relayOf(c network.Conn) peer.ID {
	value, _ := c.RemoteMultiaddr().ValueForProtocol(ma.P_P2P)
	id, _ := peer.Decode(value)
	return id
}

func isCircuit(c network.Conn) bool {
	return slices.ContainsFunc(c.RemoteMultiaddr(), func(part ma.Component) bool { return part.Code() == ma.P_CIRCUIT })
}

// maintainCircuits closes the circuits whose relay is no longer allowed to be one. It also dials the peers that
// datagrams have begun to reach, so that new streams take a direct connection.
func (h *Host) maintainCircuits() {
	for _, c := range h.circuits.swarm.Conns() {
		id := c.RemotePeer()
		if h.isBarredRelay(relayOf(c)) {
			c.Close()
		} else if h.packets.reachesByUDP(id) && len(h.usableConns(id)) == 0 {
			h.queueDialBack(id)
		}
	}
}

// A circuitHost is the libp2p host that the relay and its client see. Their streams take direct connections and
// tunnels only.
type circuitHost struct {
	libp2phost.Host
	host    *Host
	network network.Network
}

// Network returns the swarm to which the client adds circuits, or whose connections the relay watches.
func (c circuitHost) Network() network.Network { return c.network }

// Addrs returns nothing, because a reservation need not repeat the relay's addresses.
func (circuitHost) Addrs() []ma.Multiaddr { return nil }

// NewStream opens a stream on an existing connection.
func (c circuitHost) NewStream(ctx context.Context, to peer.ID, protocols ...protocol.ID) (network.Stream, error) {
	s, err := c.host.openStreamOn(ctx, c.host.usableConns(to), to, protocols[0])
	if err != nil {
		return nil, err
	}
	return circuitStream{s}, nil
}

// SetStreamHandler registers f. It refuses the circuits that come from a member which may not be a relay.
func (c circuitHost) SetStreamHandler(p protocol.ID, f network.StreamHandler) {
	c.host.Handle(p, func(s network.Stream) {
		if p == circuitproto.ProtoIDv2Stop && !c.host.mayRelay(s.Conn().RemotePeer()) {
			s.Reset()
			return
		}
		f(circuitStream{s})
	})
}

// A circuitStream gives its connection a fixed IP address. libp2p's relay counts reservations by address, and would
// refuse a member that comes through a tunnel.
type circuitStream struct{ network.Stream }

func (s circuitStream) Conn() network.Conn { return addressedConn{s.Stream.Conn()} }

type addressedConn struct{ network.Conn }

var placeholderAddr = ma.StringCast("/ip4/127.0.0.1/tcp/0")

func (addressedConn) LocalMultiaddr() ma.Multiaddr  { return placeholderAddr }
func (addressedConn) RemoteMultiaddr() ma.Multiaddr { return placeholderAddr }

// relayACL applies the RelayPolicy to libp2p's relay. Only members can open streams to it at all.
type relayACL struct{ host *Host }

func (a relayACL) AllowReserve(peer.ID, ma.Multiaddr) bool { return a.host.mayRelay(a.host.ID()) }

func (a relayACL) AllowConnect(from peer.ID, _ ma.Multiaddr, to peer.ID) bool {
	return a.host.mayRelay(a.host.ID()) && a.host.mayMeet(from, to)
}
