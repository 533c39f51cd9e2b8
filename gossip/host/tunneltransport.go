package host

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/transport"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/filchsched/filch/gossip/internal/pace"
)

// A tunnelTransport is the libp2p transport for tunnels, and its only listener. libp2p takes a connection that it has
// not dialled only from a listener, so the tunnels of both directions pass through Accept.
type tunnelTransport struct {
	upgrader  transport.Upgrader
	upgraded  chan *tunnelConn // passes tunnels to Accept
	closed    chan struct{}
	closeOnce sync.Once
}

// upgrade runs the handshake on conn, and hands the connection to libp2p. It closes conn if it fails.
func (t *tunnelTransport) upgrade(ctx context.Context, conn net.Conn, dir network.Direction, id peer.ID) (network.Conn, error) {
	capable, err := t.upgrader.Upgrade(ctx, t, addressedTunnel{conn}, dir, id, new(network.NullScope))
	if err != nil {
		return nil, err
	}
	tunnel := &tunnelConn{CapableConn: capable, added: make(chan network.Conn, 1)}
	for offer := t.upgraded; ; offer = nil {
		select {
		case offer <- tunnel:
			continue
		case c := <-tunnel.added:
			return c, nil
		case <-t.closed:
			err = net.ErrClosed
		case <-ctx.Done():
			err = ctx.Err()
		}
		capable.Close()
		return nil, err
	}
}

// Accept implements transport.Listener.
func (t *tunnelTransport) Accept() (transport.CapableConn, error) {
	select {
	case c := <-t.upgraded:
		return c, nil
	case <-t.closed:
		return nil, transport.ErrListenerClosed
	}
}

// Close implements transport.Listener.
func (t *tunnelTransport) Close() error {
	t.closeOnce.Do(func() { close(t.closed) })
	return nil
}

// Addr implements transport.Listener.
func (*tunnelTransport) Addr() net.Addr { return addressedTunnel{}.RemoteAddr() }

// Multiaddr implements transport.Listener.
func (*tunnelTransport) Multiaddr() ma.Multiaddr { return tunnelAddr }

// Listen implements transport.Transport.
func (t *tunnelTransport) Listen(ma.Multiaddr) (transport.Listener, error) { return t, nil }

// Protocols implements transport.Transport.
func (*tunnelTransport) Protocols() []int { return []int{ma.P_UNIX} }

// Proxy returns true, so that libp2p dials a peer directly on request although there is a tunnel.
func (*tunnelTransport) Proxy() bool { return true }

// CanDial returns false, because only AddTunnel opens tunnels.
func (*tunnelTransport) CanDial(ma.Multiaddr) bool { return false }

// Dial implements transport.Transport.
func (*tunnelTransport) Dial(context.Context, ma.Multiaddr, peer.ID) (transport.CapableConn, error) {
	return nil, fmt.Errorf("dialling a tunnel: %w", errors.ErrUnsupported)
}

// A tunnelConn is a tunnel after its handshake.
type tunnelConn struct {
	transport.CapableConn
	added chan network.Conn // receives libp2p's wrapper of the tunnel from handleConnected
}

// As gives access to the tunnelConn.
func (c *tunnelConn) As(target any) bool {
	if t, ok := target.(**tunnelConn); ok {
		*t = c
		return true
	}
	return c.CapableConn.As(target)
}

// An addressedTunnel gives a tunnel the addresses that libp2p and the log need.
type addressedTunnel struct{ net.Conn }

// RemoteAddr implements net.Conn.
func (addressedTunnel) RemoteAddr() net.Addr { return &net.UnixAddr{Net: "unix", Name: "tunnel"} }

// LocalMultiaddr implements manet.Conn.
func (addressedTunnel) LocalMultiaddr() ma.Multiaddr { return tunnelAddr }

// RemoteMultiaddr implements manet.Conn.
func (addressedTunnel) RemoteMultiaddr() ma.Multiaddr { return tunnelAddr }

// A tunnelMuxer starts yamux with paced streams.
type tunnelMuxer struct{ muxer }

// NewConn implements network.Multiplexer.
func (m *tunnelMuxer) NewConn(c net.Conn, isServer bool, scope network.PeerScope) (network.MuxedConn, error) {
	muxed, err := m.muxer.NewConn(c, isServer, scope)
	if err != nil {
		return nil, err
	}
	return pace.New(muxed, isServer)
}
