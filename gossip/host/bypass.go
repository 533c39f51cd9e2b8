package host

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"reflect"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-yamux/v5"
	manet "github.com/multiformats/go-multiaddr/net"
	"github.com/quic-go/quic-go"

	"github.com/filchsched/filch/gossip/internal/bypass"
)

// This file dials and accepts the TCP connections to which busy streams move (package bypass). They use the node's TCP
// port, and have the same handshake and membership check as any other connection.

// bypassALPN is the protocol that a bypass offers in its TLS handshake.
const bypassALPN = "filch-bypass/1"

var (
	errNoBypass   = errors.New("the peer accepts no TCP connections for busy streams")
	errHandedOver = errors.New("the connection has become the bypass of a stream")
)

// bypassOf returns the manager of a connection's bypasses.
func bypassOf(c network.Conn) (b *bypass.Conn) {
	c.As(&b)
	return b
}

// enableBypass lets the busy streams of a direct connection move to TCP connections of their own.
func (h *Host) enableBypass(c network.Conn) {
	var state tls.ConnectionState
	var overQUIC *quic.Conn
	var overTCP *secureConn
	switch {
	case h.cfg.quicOnly():
		return
	case c.As(&overQUIC):
		state = overQUIC.ConnectionState().TLS
	case c.As(&overTCP):
		state = overTCP.ConnectionState()
	}
	token, err := state.ExportKeyingMaterial("EXPORTER filch 1 bypass", nil, len(bypass.Token{}))
	if err != nil {
		return
	}
	bypassOf(c).Enable(bypass.Config{
		Token: bypass.Token(token), IsDialler: c.Stat().Direction == network.DirOutbound, IsOrdered: overTCP != nil,
		RTT:  func() time.Duration { return h.connRTT(c) },
		Dial: func(ctx context.Context) (*bypass.Pipe, error) { return h.dialBypass(ctx, c) },
	})
}

// isUrgent reports whether the streams of a protocol stay on their connection, however busy they are.
func (h *Host) isUrgent(p protocol.ID) bool {
	return p == packetProtocol || slices.Contains(h.cfg.Urgent, p)
}

// bypassAddrs returns the TCP addresses at which the peer of a connection may accept a bypass. They all have the
// connection's IP address, so a bypass takes no other network than its connection.
func (h *Host) bypassAddrs(c network.Conn) []string {
	ip, _ := remoteIP(c)
	announced := h.tcpListenAddrsAt(c.RemotePeer(), ip)
	remote, err := manet.ToNetAddr(ipAndPort(c.RemoteMultiaddr()))
	// A node listens on one port number for both UDP and TCP.
	if err == nil && (c.Stat().Direction == network.DirOutbound || slices.Contains(announced, remote.String())) {
		return []string{remote.String()}
	}
	return announced
}

// dialBypass connects to the peer of a connection over TCP.
func (h *Host) dialBypass(ctx context.Context, c network.Conn) (_ *bypass.Pipe, err error) {
	err = errNoBypass
	for _, addr := range h.bypassAddrs(c) {
		var conn net.Conn
		if conn, err = tcpDialer.DialContext(ctx, "tcp", addr); err != nil {
			continue
		}
		var pipe *bypass.Pipe
		if pipe, err = h.secureBypass(ctx, conn.(*net.TCPConn), c.RemotePeer()); err == nil {
			return pipe, nil
		}
		conn.Close()
	}
	h.log.Debug("cannot move a busy stream to a TCP connection of its own", "peer", c.RemotePeer(), "error", err)
	return nil, err
}

// secureBypass runs the handshake of a bypass that this node has dialled.
func (h *Host) secureBypass(ctx context.Context, conn *net.TCPConn, id peer.ID) (*bypass.Pipe, error) {
	config, result, err := h.admission.tlsConfig(id, nil)
	if err != nil {
		return nil, err
	}
	// A peer without bypasses would log a warning if no protocol matched. If the handshake completed, it would count
	// another connection of this node, and might close an older one to make room.
	config.NextProtos = []string{bypassALPN, alpn}
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if state.NegotiatedProtocol != bypassALPN {
			return errNoBypass
		}
		return nil
	}
	if _, err := io.WriteString(conn, tcpPreamble); err != nil {
		return nil, err
	}
	socket := &bypass.Socket{TCP: &preambleSkipper{TCP: conn}}
	secured, err := h.admission.handshake(ctx, tls.Client(socket, config), result)
	if err != nil {
		return nil, err
	}
	return bypass.NewPipe(secured.Conn, socket), nil
}

// A preambleSkipper discards the peer's tcpPreamble at the first Read, so that the TLS handshake need not wait a round
// trip for it. The handshake fails if the peer has sent anything else.
type preambleSkipper struct {
	bypass.TCP
	isSkipped bool
}

func (c *preambleSkipper) Read(b []byte) (int, error) {
	if !c.isSkipped {
		c.isSkipped = true
		if _, err := io.CopyN(io.Discard, c.TCP, int64(len(tcpPreamble))); err != nil {
			return 0, err
		}
	}
	return c.TCP.Read(b)
}

// acceptBypass hands a bypass that an admitted peer has dialled to one of that peer's streams.
func (h *Host) acceptBypass(from peer.ID, pipe *bypass.Pipe) {
	var conns []*bypass.Conn
	for _, c := range h.swarm.ConnsToPeer(from) {
		conns = append(conns, bypassOf(c))
	}
	bypass.Accept(pipe, conns)
}

// abortStalledBypasses closes the bypasses whose peer no longer acknowledges any data.
func (h *Host) abortStalledBypasses() {
	for _, c := range h.swarm.Conns() {
		bypassOf(c).AbortStalled()
	}
}

func (h *Host) bypassCount() (n int) {
	for _, c := range h.swarm.Conns() {
		n += bypassOf(c).Count()
	}
	return n
}

// yamuxStreamID returns the number that a stream of libp2p's yamux has at both ends. libp2p's type of the stream is a
// renamed yamux.Stream that hides this method.
func yamuxStreamID(s network.MuxedStream) uint64 {
	return uint64(reflect.ValueOf(s).Convert(reflect.TypeFor[*yamux.Stream]()).Interface().(*yamux.Stream).StreamID())
}
