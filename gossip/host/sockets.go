package host

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
)

// readBufferLen is the size of the buffer for reading one datagram. Longer datagrams are truncated.
const readBufferLen = 2048

// udpSockets holds the UDP sockets on which the node listens, which packets share with QUIC.
type udpSockets struct {
	mu          sync.RWMutex
	conns       []net.PacketConn          // the open sockets; close empties the list
	sourceCache map[netip.Addr]netip.Addr // the local address to send from, by remote IP
	wg          sync.WaitGroup
}

var errNoSocket = errors.New("this node has no UDP socket for the IP version (IPv4 or IPv6) of the peer's address")

// addQUICSocket adds the QUIC socket at local, and starts a goroutine that passes its non-QUIC datagrams to the function got.
func (s *udpSockets) addQUICSocket(cm *quicreuse.ConnManager, local *net.UDPAddr, got func([]byte, netip.AddrPort)) error {
	if err := enableNonQUICReads(cm, local); err != nil {
		return err
	}
	conn, err := cm.SharedNonQUICPacketConn("udp", local)
	if err != nil {
		return err
	}
	s.mu.Lock()
	s.conns = append(s.conns, conn)
	s.mu.Unlock()
	s.wg.Go(func() {
		buf := make([]byte, readBufferLen)
		for {
			n, from, err := conn.ReadFrom(buf)
			if err != nil {
				return
			}
			if u, ok := from.(*net.UDPAddr); ok {
				got(append([]byte(nil), buf[:n]...), u.AddrPort())
			}
		}
	})
	return nil
}

// enableNonQUICReads makes quic-go queue non-QUIC datagrams from now on, by reading once with an expired deadline.
// quic-go drops them until the first read, so early datagrams would otherwise be lost until the reading goroutine runs.
func enableNonQUICReads(cm *quicreuse.ConnManager, local *net.UDPAddr) error {
	conn, err := cm.SharedNonQUICPacketConn("udp", local)
	if err != nil {
		return err
	}
	conn.SetReadDeadline(time.Unix(0, 0))
	conn.ReadFrom(make([]byte, 1))
	return conn.Close()
}

// has reports whether there is a socket at an address.
func (s *udpSockets) has(at *net.UDPAddr) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.ContainsFunc(s.conns, func(c net.PacketConn) bool { return c.LocalAddr().String() == at.String() })
}

// hasAny reports whether there is at least one socket. A node that only dials has none.
func (s *udpSockets) hasAny() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.conns) > 0
}

// write sends a datagram from the socket that reaches the address.
func (s *udpSockets) write(b []byte, to netip.AddrPort) error {
	conn := s.socketFor(to.Addr())
	if conn == nil {
		return errNoSocket
	}
	// Use the 16-byte form, as QUIC does, because a simulated network treats the 4-byte form as a different address.
	ip := to.Addr().As16()
	_, err := conn.WriteTo(b, &net.UDPAddr{IP: ip[:], Port: int(to.Port()), Zone: to.Addr().Zone()})
	return err
}

// socketFor returns the socket from which to send to an address, or nil if there is none for its IP version. It prefers
// a wildcard socket, and then the socket on the address that the system would send from.
func (s *udpSockets) socketFor(to netip.Addr) net.PacketConn {
	s.mu.RLock()
	var fits []net.PacketConn
	for _, c := range s.conns {
		local := addrOf(c.LocalAddr())
		if local.Is4() != to.Is4() {
			continue
		}
		if local.IsUnspecified() {
			s.mu.RUnlock()
			return c
		}
		fits = append(fits, c)
	}
	s.mu.RUnlock()
	switch len(fits) {
	case 0:
		return nil
	case 1:
		return fits[0]
	}
	source := s.sourceFor(to)
	for _, c := range fits {
		if addrOf(c.LocalAddr()) == source {
			return c
		}
	}
	return fits[0]
}

// maxCachedSourceAddrs limits the remote IP addresses for which the local address to send from is cached.
const maxCachedSourceAddrs = 4096

// sourceFor returns the local address from which the system would send to an address, and caches it. It consults the
// routing table by connecting a UDP socket, which sends nothing.
func (s *udpSockets) sourceFor(to netip.Addr) netip.Addr {
	s.mu.RLock()
	source, known := s.sourceCache[to]
	s.mu.RUnlock()
	if known {
		return source
	}
	if c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9))); err == nil {
		source = addrOf(c.LocalAddr())
		c.Close()
	}
	s.mu.Lock()
	if s.sourceCache == nil || len(s.sourceCache) >= maxCachedSourceAddrs {
		s.sourceCache = make(map[netip.Addr]netip.Addr)
	}
	s.sourceCache[to] = source
	s.mu.Unlock()
	return source
}

// clearSourceCache forgets the cached source addresses. It is called when the machine's addresses change.
func (s *udpSockets) clearSourceCache() {
	s.mu.Lock()
	s.sourceCache = nil
	s.mu.Unlock()
}

// close closes the sockets and waits for the goroutines that read them.
func (s *udpSockets) close() {
	s.mu.Lock()
	conns := s.conns
	s.conns = nil
	s.mu.Unlock()
	for _, c := range conns {
		c.Close()
	}
	s.wg.Wait()
}
