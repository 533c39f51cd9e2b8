package host

import (
	"net"
	"slices"

	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
	"golang.org/x/net/ipv4"
)

// socketsAreFiltered says that guard puts the sieve in front of QUIC.
const socketsAreFiltered = true

// filterSocketsOption makes QUIC open sockets that process the host's own datagrams as they are read. Otherwise these would pass
// through a queue of 32 in quic-go, which overflows under a flood and whenever the process has had to wait for the CPU.
func filterSocketsOption(p *packetMux) quicreuse.Option {
	return quicreuse.OverrideListenUDP(func(network string, at *net.UDPAddr) (net.PacketConn, error) {
		c, err := net.ListenUDP(network, at)
		if err != nil {
			return nil, err
		}
		return &filteredSocket{UDPConn: c, batch: ipv4.NewPacketConn(c), packets: p}, nil
	})
}

// filteredSocket is a UDP socket that takes out the datagrams that are not QUIC's. quic-go
// reads through ReadBatch where there is one, and keeps its other
// optimisations.
type filteredSocket struct {
	*net.UDPConn
	batch   *ipv4.PacketConn
	packets *packetMux
}

// ReadBatch reads as quic-go would, and leaves the datagrams that it has taken with a length of
// 0, which quic-go skips. They cannot be taken out: it keeps a buffer for each place.
func (s *filteredSocket) ReadBatch(ms []ipv4.Message, flags int) (int, error) {
	n, err := s.batch.ReadBatch(ms, flags)
	for i := range ms[:max(n, 0)] {
		m := &ms[i]
		if m.N == 0 || isQUIC(m.Buffers[0][0]) {
			continue
		}
		if from, ok := m.Addr.(*net.UDPAddr); ok && s.packets.allow(from.AddrPort()) {
			s.packets.handleDatagram(slices.Clone(m.Buffers[0][:m.N]), from.AddrPort())
		}
		m.N = 0
	}
	return n, err
}

// isQUIC tells by the first byte of a datagram whether it is QUIC's: one of the
// two upper bits is set.
func isQUIC(first byte) bool { return first&0xc0 != 0 }
