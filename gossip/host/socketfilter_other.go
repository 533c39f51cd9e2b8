//go:build !linux

package host

import "github.com/libp2p/go-libp2p/p2p/transport/quicreuse"

// socketsAreFiltered says that the sieve works behind QUIC only, on datagrams that QUIC passes on.
const socketsAreFiltered = false

// filterSocketsOption does nothing here.
func filterSocketsOption(*packetMux) quicreuse.Option {
	return func(*quicreuse.ConnManager) error { return nil }
}
