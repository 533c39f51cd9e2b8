package host

import (
	"context"
	"errors"
	"net"
	"runtime"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/libp2p/go-libp2p/p2p/muxer/yamux"
	"github.com/libp2p/go-libp2p/p2p/net/upgrader"
	ma "github.com/multiformats/go-multiaddr"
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

// newPacedUpgrader returns the upgrader for tunnels or circuits, which tests them after a silence of keepAlive.
func (h *Host) newPacedUpgrader(keepAlive time.Duration) (transport.Upgrader, error) {
	mux := &tunnelMuxer{muxer{*yamux.DefaultTransport}}
	mux.MaxIncomingStreams, mux.KeepAliveInterval = maxStreamsPerConn, keepAlive
	security := &tlsTransport{admission: h.admission, upgrader: new(tcpUpgrader)}
	return upgrader.New([]sec.SecureTransport{security}, []upgrader.StreamMuxer{{ID: yamux.ID, Muxer: mux}}, nil, nil, nil)
}

// startTunnels adds the transport for tunnels, and accepts them if the host listens at all.
func (h *Host) startTunnels() (err error) {
	h.tunnels = &tunnelTransport{upgraded: make(chan *tunnelConn), closed: make(chan struct{})}
	h.tunnels.upgrader, err = h.newPacedUpgrader(tunnelKeepAlive)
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
