package connections

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/filchsched/filch/internal/base/ownsockets"
)

// A socket is a TCP or UDP socket as Linux describes it in a struct inet_diag_msg.
type socket struct {
	cookie        uint64 // identifies the socket until the machine restarts
	inode         uint32 // 0 if no process has the socket any more
	state         uint8
	isTCP         bool
	isRemnant     bool // the kernel's note of a connection that has been destroyed, as in the state TIME_WAIT
	wasUnanswered bool // a destroyed TCP socket has never reached its server
	local, remote netip.AddrPort
}

// These are values of Linux's interface, which are the same on all of its platforms.
const (
	familyIPv4, protocolTCP       = 2, 6
	stateSynSent, stateListen     = 2, 10
	timerTimeWait                 = 3
	attributeInfo, attributeProto = 2, 10
	socketMessageSize             = 72
	offsetOfBytesAcked            = 120 // in struct tcp_info
)

// parseSocket decodes a struct inet_diag_msg and its attributes. Only an announcement has the protocol among them.
func parseSocket(b []byte) (s socket, ok bool) {
	if len(b) < socketMessageSize {
		return s, false
	}
	address := func(port, ip int) netip.AddrPort {
		addr := netip.AddrFrom16([16]byte(b[ip:])).Unmap()
		if b[0] == familyIPv4 {
			addr = netip.AddrFrom4([4]byte(b[ip:]))
		}
		return netip.AddrPortFrom(addr, binary.BigEndian.Uint16(b[port:]))
	}
	s = socket{state: b[1], isRemnant: b[2] == timerTimeWait, local: address(4, 8), remote: address(6, 24), inode: binary.NativeEndian.Uint32(b[68:])}
	s.cookie = uint64(binary.NativeEndian.Uint32(b[44:])) | uint64(binary.NativeEndian.Uint32(b[48:]))<<32
	for rest := b[socketMessageSize:]; len(rest) >= 4; {
		size, kind := int(binary.NativeEndian.Uint16(rest)), binary.NativeEndian.Uint16(rest[2:])
		if size < 4 || size > len(rest) {
			return s, false
		}
		switch value := rest[4:size]; {
		case kind == attributeProto && len(value) > 0:
			s.isTCP = value[0] == protocolTCP
		case kind == attributeInfo && len(value) >= offsetOfBytesAcked+8:
			s.wasUnanswered = binary.NativeEndian.Uint64(value[offsetOfBytesAcked:]) == 0 // the SYN counts as a byte
		}
		rest = rest[min((size+3)&^3, len(rest)):]
	}
	return s, true
}

var (
	// lookupPorts are the ports of DNS, DNS over TLS, mDNS and LLMNR.
	lookupPorts = []uint16{53, 853, 5353, 5355}
	// probePorts are the ports to which programs connect a UDP socket only to learn its route, as getaddrinfo does in order to
	// sort its results, and the port of NTP.
	probePorts = []uint16{0, 1, 9, 80, 123, 443, 1025, 65535}
)

func (s *socket) isLookup() bool { return slices.Contains(lookupPorts, s.remote.Port()) }

// leadsAway reports whether a process of this machine other than the node has opened the socket to another machine, for more
// than looking up a name. listeningPorts has the TCP ports that accept connections.
func (s *socket) leadsAway(listeningPorts map[uint16]bool) bool {
	to, port := s.remote.Addr(), s.remote.Port()
	switch {
	case to.IsUnspecified(), to.IsLoopback(), to == s.local.Addr(), s.isLookup():
		return false
	case ownsockets.Has(s.cookie):
		return false
	case s.isTCP:
		wasAborted := port == 0 // Linux then forgets the port and the statistics
		return !s.isRemnant && (wasAborted || !s.wasUnanswered) && !listeningPorts[s.local.Port()]
	}
	return !slices.Contains(probePorts, port)
}
