package host

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/libp2p/go-libp2p/p2p/muxer/yamux"
	"github.com/libp2p/go-libp2p/p2p/net/upgrader"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/filchsched/filch/gossip/internal/pace"
)

// A tunnel is a connection that another program carries, such as ssh. At its far end, "filch dial-stdio" connects to
// the peer's TunnelSocket. It has the same handshake as a TCP connection, and its streams are paced (package pace). New
// streams use a tunnel only while there is no direct connection, and both sides keep trying to make one.

// TunnelSocket returns the Unix socket on which the node with the given ID accepts tunnels. The socket is in Linux's
// abstract namespace, so it does not depend on the machine's addresses, and the user who logs in needs no access to the
// node's data directory. As on the node's port, only members get past the handshake.
func TunnelSocket(id string) string { return "@filch-tunnel-" + id }

// TunnelReady is the line that "filch dial-stdio" prints once it is connected. Earlier output comes from the login.
const TunnelReady = "filch: the tunnel is open"

// tunnelKeepAlive is how long a tunnel may be silent before it is tested. yamux closes it ten seconds later if the test
// has no answer, as happens after the machine has slept.
const tunnelKeepAlive = 3 * time.Second

// tunnelAddr stands for both ends of every tunnel in libp2p. It is never announced or dialled.
var tunnelAddr = ma.StringCast("/unix/tunnel")

// A Route says how a host is connected to a peer.
type Route int

// These are the routes.
const (
	NoRoute Route = iota
	TunnelRoute
	DirectRoute
)

// Route returns the route that a new stream to the peer would take.
func (h *Host) Route(id peer.ID) Route {
	switch conns := h.usableConns(id); {
	case len(conns) == 0:
		return NoRoute
	case isTunnel(conns[0]):
		return TunnelRoute
	}
	return DirectRoute
}

func isTunnel(c network.Conn) bool { return c.RemoteMultiaddr().Equal(tunnelAddr) }

// AddTunnel uses conn, which leads to the TunnelSocket of a peer, as a connection to that peer. It returns when both
// sides have admitted each other. The host closes conn when the connection fails or ends.
func (h *Host) AddTunnel(ctx context.Context, id peer.ID, conn net.Conn) error {
	c, err := h.tunnels.upgrade(ctx, conn, network.DirOutbound, id)
	if err == nil {
		err = h.sendHello(ctx, c)
	}
	if err != nil {
		conn.Close()
		return h.admission.explainRefusal(id, err)
	}
	return nil
}

// startTunnels adds the transport for tunnels, and accepts them if the host listens at all.
func (h *Host) startTunnels() (err error) {
	mux := &tunnelMuxer{muxer{*yamux.DefaultTransport}}
	mux.MaxIncomingStreams, mux.KeepAliveInterval = maxStreamsPerConn, tunnelKeepAlive
	security := &tlsTransport{admission: h.admission, upgrader: new(tcpUpgrader)}
	h.tunnels = &tunnelTransport{upgraded: make(chan *tunnelConn), closed: make(chan struct{})}
	h.tunnels.upgrader, err = upgrader.New([]sec.SecureTransport{security}, []upgrader.StreamMuxer{{ID: yamux.ID, Muxer: mux}}, nil, nil, nil)
	if err != nil {
		return err
	}
	if err := errors.Join(h.swarm.AddTransport(h.tunnels), h.swarm.AddListenAddr(tunnelAddr)); err != nil {
		return err
	}
	if runtime.GOOS != "linux" || len(h.cfg.Listen) == 0 || h.cfg.quicOnly() {
		return nil
	}
	listener, err := net.Listen("unix", TunnelSocket(h.ID().String()))
	if err != nil {
		h.log.Warn("other nodes cannot connect to this node through ssh", "error", err)
		return nil
	}
	h.wg.Go(func() {
		<-h.ctx.Done()
		listener.Close()
	})
	h.wg.Go(func() { h.acceptTunnels(listener) })
	return nil
}

// acceptTunnels admits the peers that connect to listener, until the host is closed.
func (h *Host) acceptTunnels(listener net.Listener) {
	for h.ctx.Err() == nil {
		conn, err := listener.Accept()
		if err != nil { // the process may have run out of descriptors for a moment
			select {
			case <-time.After(time.Second):
			case <-h.ctx.Done():
			}
			continue
		}
		handshake := h.handshakeLimiters.tcp.acquire(loopback4, func() { conn.Close() })
		if handshake == nil {
			conn.Close()
			continue
		}
		h.wg.Go(func() {
			defer h.handshakeLimiters.tcp.release(handshake)
			ctx, cancel := context.WithTimeout(h.ctx, h.extendForLag(acceptTimeout))
			defer cancel()
			c, err := h.tunnels.upgrade(ctx, conn, network.DirInbound, "")
			if err != nil {
				h.log.Debug("cannot accept a tunnel", "error", err)
				return
			}
			// A peer opens a tunnel only if it has none, so its earlier ones are dead.
			for _, old := range h.swarm.ConnsToPeer(c.RemotePeer()) {
				if isTunnel(old) && old.Stat().Opened.Before(c.Stat().Opened) {
					old.Close()
				}
			}
		})
	}
}

// dialTunnelledPeers tries to connect directly to each peer that is reached only through a tunnel. It does not wait.
func (h *Host) dialTunnelledPeers() {
	for _, id := range h.swarm.Peers() {
		if h.Route(id) != TunnelRoute {
			continue
		}
		h.wg.Go(func() {
			ctx, cancel := context.WithTimeout(h.ctx, helloTimeout)
			defer cancel()
			_ = h.dialOnce(network.WithForceDirectDial(ctx, "replace a tunnel"), id) // the tunnel remains if this fails
		})
	}
}

// listenAddrs returns the network addresses on which the host listens.
func (h *Host) listenAddrs() []ma.Multiaddr {
	return slices.DeleteFunc(h.swarm.ListenAddresses(), tunnelAddr.Equal)
}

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
