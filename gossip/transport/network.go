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
	// EveryPath is the size of the largest packet that gets through wherever QUIC does: a UDP payload of 1200 bytes,
	// less one byte for the byte that names its kind. A tunnel with a smaller MTU silently drops every larger packet.
	EveryPath = 1200 - 1
)

// A Network connects the nodes of a cluster. It addresses peers by their IDs, admits only members, and offers
// unreliable packets and reliable streams. All methods may be called concurrently.
//
// In production, the Network is the node's libp2p host. Package gossip/memnet provides one in memory.
type Network interface {
	// ID returns this node's ID.
	ID() peer.ID
	// Addrs returns the addresses at which others reach this node.
	Addrs() []multiaddr.Multiaddr
	// Connect connects to a peer. Both sides prove that they are members of the same cluster.
	Connect(ctx context.Context, to peer.AddrInfo) error
	// Learn adds addresses of a peer, and Forget drops them.
	Learn(id peer.ID, addrs []multiaddr.Multiaddr)
	Forget(id peer.ID)
	// Knows reports whether there is a connection with a peer or an address to try.
	Knows(id peer.ID) bool
	// SendPacket sends at most MaxPacket bytes and never blocks. An error means that the packet was not sent, but nil
	// does not guarantee that it was. The caller may reuse b afterwards.
	SendPacket(to peer.ID, kind byte, b []byte) error
	// HandlePackets registers f for the packets of a kind; nil removes it. f must not
	// block and may keep b.
	HandlePackets(kind byte, f func(from Source, b []byte))
	// OpenStream opens a stream to a peer, connecting first if need be.
	OpenStream(ctx context.Context, to peer.ID, p protocol.ID) (Stream, error)
	// HandleStreams registers f for the streams that admitted peers open for p. Each call of f has a goroutine of its
	// own, and f closes the stream. nil removes it.
	HandleStreams(p protocol.ID, f func(Stream))
}

// Heard is an optional interface of a Network that learns peers' addresses from packets that were encrypted with the
// cluster's key.
type Heard interface {
	// Heard reports that a peer has just answered one of this node's probes from the given address, which proves that
	// the address is current.
	Heard(id peer.ID, from Source)
	// Hinted reports that a packet in a peer's name came from the given address. The packet may be a replay, so the
	// Network should use the address only if it knows no better one.
	Hinted(id peer.ID, from Source)
}

// Doubts is an optional interface of a Network that can send packets over more than one path, such as UDP or a stream.
type Doubts interface {
	// Doubt reports that the current packet path to the peer may be broken, for example because the peer did not answer
	// in time. It must not block, and may be called concurrently.
	Doubt(id peer.ID)
}

// RoundTrips is an optional interface of a Network that measures the round trips of its
// connections.
type RoundTrips interface {
	// RTT returns the round-trip time to a peer, or 0 if it is unknown.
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

// Company is an optional interface of a Network whose connections another part of the program may close. Knowing the
// members lets the Network protect their connections.
type Company interface {
	// Present reports that a peer is a member now; Gone reports that it has left or failed. They must not block, and
	// may be called concurrently.
	Present(id peer.ID)
	Gone(id peer.ID)
}

// Renumbering is an optional interface of a Network that knows the networks of this machine.
type Renumbering interface {
	// Renumbered guesses the new addresses of a peer from its old ones, assuming that its network was renumbered
	// together with this machine's.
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

// Port is the port in every address that memberlist sees. It has no meaning, but memberlist requires a port that is not
// zero.
const Port = 1

// IP returns the placeholder IP address under which memberlist knows a peer. It is a unique local address (RFC 4193)
// derived from the hash of the peer ID. No packet is ever sent to it.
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

// JoinAddress returns the string that the Join methods of memberlist and Serf need for a peer.
func JoinAddress(id peer.ID) string { return id.String() + "/" + hostPort(id) }

func hostPort(id peer.ID) string {
	return net.JoinHostPort(IP(id).String(), strconv.Itoa(Port))
}

// PeerOf parses a member's name as a peer ID. It accepts only the form that peer.ID.String returns, so that a member
// cannot have two names.
func PeerOf(name string) (peer.ID, error) {
	if len(name) > maxMemberNameLen {
		return "", fmt.Errorf("a member's name is %d bytes long, and the limit is %d", len(name), maxMemberNameLen)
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

// maxMemberNameLen limits the length of a member's name. It is longer than any peer ID in text form.
const maxMemberNameLen = 128

// peerAddr is a net.Addr that names a peer in memberlist's log lines.
type peerAddr string

func (peerAddr) Network() string  { return "filch" }
func (a peerAddr) String() string { return string(a) }
