//go:build !linux

package host

import "github.com/libp2p/go-libp2p/p2p/transport/quicreuse"

// socketsAreFiltered is false because on this system the rate limits apply only after QUIC has passed a datagram on.
const socketsAreFiltered = false

// filterSocketsOption returns an option that does nothing. Sockets are filtered only on Linux.
func filterSocketsOption(*packetMux) quicreuse.Option {
	return func(*quicreuse.ConnManager) error { return nil }
}
