package transport

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strconv"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multiaddr"

	"github.com/filchsched/filch/gossip/internal/lag"
)

const (
	// MaxPacket is the largest packet, in bytes, that a Network has to carry in one piece.
	MaxPacket = 1400
	// EveryPath is the largest packet that gets through wherever QUIC does: 1200 bytes under UDP, with the kind of the
	// packet. A larger one vanishes where a tunnel in the middle has less room, each time it is sent.
	EveryPath = 1200 - 1
)

// Network connects the nodes of a cluster: peers named by their IDs, packets that may be
// lost, reliable streams, and the admission of peers. All methods may be called
// concurrently.
//
// The product's Network is the libp2p host of a node; gossip/memnet is one in memory.
type Network interface {
	// ID returns this node's ID.
	ID() peer.ID
	// Addrs returns the addresses at which others reach this node.
	Addrs() []multiaddr.Multiaddr
	// Connect reaches a peer; both sides prove that they are members of the same
	// cluster.
	Connect(ctx context.Context, to peer.AddrInfo) error
	// Learn adds addresses of a peer; Forget drops a peer.
	Learn(id peer.ID, addrs []multiaddr.Multiaddr)
	Forget(id peer.ID)
	// Knows reports whether there is a connection with a peer or an address to try.
	Knows(id peer.ID) bool
	// SendPacket sends at most MaxPacket bytes and never blocks. An error means that the
	// packet was not sent; nil does not mean that it was. The caller may reuse the bytes
	// afterwards.
	SendPacket(to peer.ID, kind byte, b []byte) error
	// HandlePackets registers f for the packets of a kind; nil removes it. f must not
	// block and may keep b.
	HandlePackets(kind byte, f func(from Source, b []byte))
	// OpenStream opens a stream to a peer, connecting first if need be.
	OpenStream(ctx context.Context, to peer.ID, p protocol.ID) (Stream, error)
	// HandleStreams registers f for the streams that admitted peers open for p. Each call of f has a goroutine of its own,
	// and f closes the stream. nil removes it.
	HandleStreams(p protocol.ID, f func(Stream))
}

// Heard is an optional interface of a Network that learns peers' addresses from packets
// sealed with the cluster's key.
type Heard interface {
	// Heard reports that a peer has just answered a probe of this node from that address: it is
	// its present one.
	Heard(id peer.ID, from Source)
	// Hinted reports that a packet in a peer's name came from that address. It may be a replay, so
	// the address counts only where no better one is known.
	Hinted(id peer.ID, from Source)
}

// Doubts is an optional interface of a Network with several paths for packets.
type Doubts interface {
	// Doubt reports that the present path of packets to the peer may be broken:
	// it did not answer one in time. It must not block, and may be called concurrently.
	Doubt(id peer.ID)
}

// RoundTrips is an optional interface of a Network that measures the round trips of its
// connections.
type RoundTrips interface {
	// RTT returns the round trip to a peer, 0 if unknown.
	RTT(id peer.ID) time.Duration
}

// Connections is an optional interface of a Network on which the first stream to a peer costs a handshake.
type Connections interface {
	// Connected returns the peers with which there is a connection. It must not block, and may be called concurrently.
	Connected() []peer.ID
}

// Lagging is an optional interface of a Network that has timeouts of its own, and extends them when the node is slow.
type Lagging interface {
	// Lag returns the meter that the Network feeds and consults, so that its users can share it.
	Lag() *lag.Meter
}

// Company is an optional interface of a Network on which another program part closes connections.
type Company interface {
	// Present reports that a peer is a member now; Gone reports that it has left or failed. They must not block, and may be called
	// concurrently.
	Present(id peer.ID)
	Gone(id peer.ID)
}

// Renumbering is an optional interface of a Network that knows the networks of this machine.
type Renumbering interface {
	// Renumbered returns the probable addresses of a peer that had these, if its network got new addresses together with
	// this machine's.
	Renumbered(had []multiaddr.Multiaddr) []multiaddr.Multiaddr
}

// Source is the origin of a packet. At least one of the fields is set.
type Source struct {
	ID   peer.ID        // the authenticated sender; "" if only the address is known
	Addr netip.AddrPort // the address that it came from
}

// Stream is a reliable, ordered connection with the authenticated Peer.
type Stream interface {
	io.ReadWriteCloser
	// CloseWrite signals the end of the data to the other side.
	CloseWrite() error
	// Reset ends the stream in both directions at once.
	Reset() error
	SetDeadline(t time.Time) error
	SetReadDeadline(t time.Time) error
	SetWriteDeadline(t time.Time) error
	// Peer returns the peer at the other end.
	Peer() peer.ID
}

// Port is the port of every address that memberlist gets. It has no meaning, but memberlist
// requires one that is not zero.
const Port = 1

// IP returns the address of a peer for memberlist: a unique local one (RFC 4193),
// from the hash of the peer ID. No packet is ever sent to it.
func IP(id peer.ID) net.IP {
	h := sha256.Sum256([]byte(id))
	ip := net.IP(h[:16:16])
	ip[0] = 0xfd
	return ip
}

// Address returns memberlist's address of a peer.
func Address(id peer.ID) memberlist.Address {
	return memberlist.Address{Name: id.String(), Addr: hostPort(id)}
}

// JoinAddress returns the form in which memberlist and Serf need a peer to join
// through.
func JoinAddress(id peer.ID) string { return id.String() + "/" + hostPort(id) }

func hostPort(id peer.ID) string {
	return net.JoinHostPort(IP(id).String(), strconv.Itoa(Port))
}

// PeerOf returns the peer of a member's name. It accepts only the spelling of
// peer.ID.String, so that a member cannot have two names.
func PeerOf(name string) (peer.ID, error) {
	if len(name) > maxNameLen {
		return "", fmt.Errorf("a member's name is %d bytes long, and the limit is %d", len(name), maxNameLen)
	}
	id, err := peer.Decode(name)
	if err != nil {
		return "", fmt.Errorf("a member's name is not a peer ID: %w", err)
	}
	if id.String() != name {
		return "", errors.New("a name in the member list is a peer ID, but is not written in the standard form")
	}
	return id, nil
}

// maxNameLen is above the length of any peer ID as text.
const maxNameLen = 128

// peerAddr is a net.Addr of a peer, for memberlist's log lines.
type peerAddr string

func (peerAddr) Network() string  { return "filch" }
func (a peerAddr) String() string { return string(a) }
