package host

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/libp2p/go-libp2p/p2p/muxer/yamux"
	"github.com/libp2p/go-libp2p/p2p/net/upgrader"
	"github.com/libp2p/go-libp2p/p2p/transport/tcp"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/filchsched/filch/gossip/internal/bypass"
	"github.com/filchsched/filch/internal/base/ownsockets"
)

// tlsProtocolID is the security protocol that both sides negotiate at the start of a TCP connection. It differs from
// libp2p's, so that other libp2p programs get no further than this step.
const tlsProtocolID protocol.ID = "/filch/tls/1"

const (
	// acceptTimeout is how long a TCP connection may take until it is admitted.
	acceptTimeout = 5 * time.Second
	// maxStreamsPerConn bounds the streams that one admitted peer may open on one connection.
	maxStreamsPerConn = 1024
)

// newTCP returns libp2p's TCP transport, extended by membership checks and the handshake limiter.
func newTCP(a *admission, d *handshakeLimiter, neighbour func(net.Addr) bool, acceptBypass func(peer.ID, *bypass.Pipe)) (transport.Transport, error) {
	mux := &muxer{*yamux.DefaultTransport} // a copy: the default is shared by the whole process
	mux.MaxIncomingStreams = maxStreamsPerConn
	front := &tcpUpgrader{handshakes: d, refusals: a.refusals, isMemberAddr: neighbour, pending: make(map[net.Conn]*pendingTCPConn)}
	u, err := upgrader.New(
		[]sec.SecureTransport{&tlsTransport{admission: a, upgrader: front, acceptBypass: acceptBypass}},
		[]upgrader.StreamMuxer{{ID: yamux.ID, Muxer: mux}},
		nil, nil, nil, upgrader.WithAcceptTimeout(acceptTimeout))
	if err != nil {
		return nil, err
	}
	front.Upgrader = u
	// With port reuse, a second node on the same port would go unnoticed.
	dialerFor := func(ma.Multiaddr) (tcp.ContextDialer, error) { return tcpDialer, nil }
	return tcp.NewTCPTransport(front, nil, nil, tcp.DisableReuseport(), tcp.WithDialerForAddr(dialerFor))
}

// tcpDialer dials other nodes so that the connections do not count as those of a command.
var tcpDialer = &net.Dialer{Control: ownsockets.Control}

// tcpUpgrader wraps libp2p's upgrader so that accepted connections pass through the handshake limiter.
type tcpUpgrader struct {
	transport.Upgrader
	handshakes   *handshakeLimiter
	refusals     *refusalLog
	isMemberAddr func(net.Addr) bool // reports whether a member has the address

	mu      sync.Mutex
	pending map[net.Conn]*pendingTCPConn // accepted connections that are not admitted yet; handshakes limits their number
}

// GateMaListener is called by libp2p for each listener.
func (f *tcpUpgrader) GateMaListener(l manet.Listener) transport.GatedMaListener {
	return &tcpListener{Listener: l, upgrader: f}
}

// markRefusalCounted records that the peer on conn was refused for its certificate, so that the failure is not counted
// again.
func (f *tcpUpgrader) markRefusalCounted(conn net.Conn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := f.pending[conn]; s != nil {
		s.refusalCounted = true
	}
}

// markInvalidData records that the peer on conn sent data that was not valid TLS.
func (f *tcpUpgrader) markInvalidData(conn net.Conn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := f.pending[conn]; s != nil {
		s.sentInvalidData = true
	}
}

type tcpListener struct {
	manet.Listener
	upgrader *tcpUpgrader
}

// Accept returns the next connection, and registers it with the handshake limiter, which may close an older one.
func (l *tcpListener) Accept() (manet.Conn, network.ConnManagementScope, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, nil, err
	}
	socket, ok := conn.(tcpSocket)
	if !ok {
		conn.Close()
		return nil, nil, fmt.Errorf("accepted a %T instead of a TCP connection", conn) // this would be a bug
	}
	f := l.upgrader
	heard := &preambleChecker{tcpSocket: socket}
	conn = heard
	s := &pendingTCPConn{upgrader: f, conn: conn, preamble: heard, acceptedAt: time.Now()}
	f.mu.Lock()
	f.pending[conn] = s
	f.mu.Unlock()
	s.handshake = f.handshakes.acquire(addrOf(conn.RemoteAddr()), s.evict)
	return conn, s, nil
}

// A pendingTCPConn tracks one accepted connection until it is admitted or closed. libp2p treats it as a resource scope, and
// so reports both events to it.
type pendingTCPConn struct {
	network.NullScope
	upgrader   *tcpUpgrader
	conn       net.Conn
	preamble   *preambleChecker
	handshake  *pendingHandshake
	acceptedAt time.Time

	// These fields are guarded by upgrader.mu.
	refusalCounted  bool // the peer's certificate was refused, and that has been counted
	wasEvicted      bool // the connection was closed to make room for a newer handshake
	sentInvalidData bool // the peer sent data that was not valid TLS
}

// SetPeer is called after a successful TLS handshake.
func (s *pendingTCPConn) SetPeer(peer.ID) error {
	s.release()
	return nil
}

// PeerScope returns nil, so that no per-peer resource limits apply.
func (s *pendingTCPConn) PeerScope() network.PeerScope { return nil }

// Done is called when the connection is closed or its handshake has failed.
func (s *pendingTCPConn) Done() {
	if !s.release() {
		return
	}
	s.upgrader.mu.Lock()
	judged, pushed, broken := s.refusalCounted, s.wasEvicted, s.sentInvalidData
	s.upgrader.mu.Unlock()
	if judged {
		return
	}
	refusals, from := s.upgrader.refusals, s.conn.RemoteAddr()
	switch {
	case pushed:
		refusals.recordRefusal(Crowded, from, errTooManyHandshakes)
	case broken || s.preamble.mismatch.Load():
		refusals.recordRefusal(NotFilch, from, errors.New("the client is not a filch node: its first bytes do not match the protocol"))
	case time.Since(s.acceptedAt) < acceptTimeout:
		refusals.recordBenign(Abandoned, from, errors.New("the connection closed during the handshake"))
	case s.upgrader.isMemberAddr(from):
		refusals.recordBenign(Silent, from, errHandshakeTimeout)
	default:
		refusals.recordRefusal(Silent, from, errHandshakeTimeout)
	}
}

var (
	errTooManyHandshakes = errors.New("too many incoming connections have not started a handshake, so the oldest one was closed")
	errHandshakeTimeout  = errors.New("the handshake timed out")
)

func (s *pendingTCPConn) release() bool {
	s.upgrader.mu.Lock()
	delete(s.upgrader.pending, s.conn)
	s.upgrader.mu.Unlock()
	return s.upgrader.handshakes.release(s.handshake)
}

func (s *pendingTCPConn) evict() {
	s.upgrader.mu.Lock()
	s.wasEvicted = true
	delete(s.upgrader.pending, s.conn)
	s.upgrader.mu.Unlock()
	s.upgrader.refusals.recordRefusal(Crowded, s.conn.RemoteAddr(), errTooManyHandshakes)
	s.conn.Close()
}

// muxer wraps yamux so that its connections give access to the underlying TLS connection.
type muxer struct{ yamux.Transport }

// NewConn starts yamux on a connection. libp2p calls it after the TLS handshake.
func (m *muxer) NewConn(c net.Conn, server bool, scope network.PeerScope) (network.MuxedConn, error) {
	muxed, err := m.Transport.NewConn(c, server, scope)
	if err != nil {
		return nil, err
	}
	below, _ := c.(*secureConn)
	return &muxedConn{MuxedConn: muxed, tlsConn: below}, nil
}

type muxedConn struct {
	network.MuxedConn
	tlsConn  *secureConn
	bypasses bypass.Conn
}

// OpenStream opens a stream.
func (c *muxedConn) OpenStream(ctx context.Context) (network.MuxedStream, error) {
	s, err := c.MuxedConn.OpenStream(ctx)
	if err != nil {
		return nil, err
	}
	return c.bypasses.Wrap(ctx, s, yamuxStreamID(s)), nil
}

// AcceptStream returns the next stream that the peer opened.
func (c *muxedConn) AcceptStream() (network.MuxedStream, error) {
	s, err := c.MuxedConn.AcceptStream()
	if err != nil {
		return nil, err
	}
	return c.bypasses.Wrap(context.Background(), s, yamuxStreamID(s)), nil
}

// As gives access to the TLS connection and to the bypasses.
func (c *muxedConn) As(target any) bool {
	if b, ok := target.(**bypass.Conn); ok {
		*b = &c.bypasses
		return true
	}
	if t, ok := target.(**secureConn); ok && c.tlsConn != nil {
		*t = c.tlsConn
		return true
	}
	return c.MuxedConn.As(target)
}

// tlsTransport secures TCP connections with TLS and checks membership. libp2p's own TLS transport has no hook for
// checking certificates, but its Identity type still does the cryptography.
type tlsTransport struct {
	admission *admission
	upgrader  *tcpUpgrader
	// acceptBypass takes over the inbound connections that are bypasses. It is set only for the node's TCP port.
	acceptBypass func(peer.ID, *bypass.Pipe)
}

// ID names the protocol.
func (t *tlsTransport) ID() protocol.ID { return tlsProtocolID }

// SecureInbound runs the handshake with a peer that dialled.
func (t *tlsTransport) SecureInbound(ctx context.Context, insecure net.Conn, p peer.ID) (sec.SecureConn, error) {
	conf, v, err := t.admission.tlsConfig(p, &inboundPeer{addr: insecure.RemoteAddr(), onRefused: func() { t.upgrader.markRefusalCounted(insecure) }})
	if err != nil {
		insecure.Close()
		return nil, err
	}
	below := insecure
	accepted, mayBeBypass := insecure.(*preambleChecker)
	if mayBeBypass {
		conf.NextProtos, below = []string{bypassALPN, alpn}, &bypass.Socket{TCP: accepted.tcpSocket}
	}
	c, err := t.admission.handshake(ctx, tls.Server(below, conf), v)
	if err != nil {
		// A member sends an alert if it has dialled this address for another node, such as one that was removed.
		if !isConnectionLost(err) && !isTLSAlert(err) && ctx.Err() == nil {
			t.upgrader.markInvalidData(insecure)
		}
		if _, refused := v.result(); refused != nil && ctx.Err() == nil {
			// For the peer the handshake is over, and it goes on writing. Closing with unread data resets the
			// connection, and could overtake the alert with the reason.
			insecure.SetReadDeadline(time.Now().Add(refusalLinger))
			io.CopyN(io.Discard, insecure, maxHelloLen)
		}
		insecure.Close()
		return nil, err
	}
	if socket, ok := below.(*bypass.Socket); ok && c.ConnectionState().NegotiatedProtocol == bypassALPN {
		accepted.isHandedOver.Store(true)
		t.upgrader.markRefusalCounted(insecure) // libp2p takes the error below for a failed handshake
		defer context.AfterFunc(ctx, func() { socket.Close() })()
		t.acceptBypass(c.remote, bypass.NewPipe(c.Conn, socket))
		return nil, errHandedOver
	}
	return c, nil
}

// SecureOutbound runs the handshake with a peer that was dialled.
func (t *tlsTransport) SecureOutbound(ctx context.Context, insecure net.Conn, p peer.ID) (sec.SecureConn, error) {
	conf, v, err := t.admission.tlsConfig(p, nil)
	if err != nil {
		insecure.Close()
		return nil, err
	}
	conn := tls.Client(insecure, conf)
	c, err := t.admission.handshake(ctx, conn, v)
	if err != nil {
		if _, refused := v.result(); refused != nil && ctx.Err() == nil {
			// Wait before closing, because the TCP reset could overtake this node's certificate.
			conn.SetReadDeadline(time.Now().Add(refusalLinger))
			conn.Read(make([]byte, 1))
		}
		insecure.Close()
		return nil, err
	}
	return c, nil
}

// handshake runs the TLS handshake on conn, whose configuration and result v come from tlsConfig.
func (a *admission) handshake(ctx context.Context, conn *tls.Conn, v *handshakeResult) (*secureConn, error) {
	err := conn.HandshakeContext(ctx)
	key, refused := v.result()
	switch {
	case refused != nil:
		return nil, refused
	case err != nil:
		return nil, err
	case key == nil:
		return nil, errors.New("the peer presented no TLS certificate") // tls.RequireAnyClientCert rules this out
	}
	id, err := peer.IDFromPublicKey(key)
	if err != nil {
		return nil, err
	}
	return &secureConn{Conn: conn, local: a.self.ID(), remote: id, key: key}, nil
}

// secureConn is a TLS connection between two members.
type secureConn struct {
	*tls.Conn
	local, remote peer.ID
	key           crypto.PubKey
	alert         atomic.Pointer[error] // the TLS alert with which the peer ended the connection
}

// Read reads from the connection, and stores any TLS alert from the peer. The alert says why the peer refused this
// node's certificate, and the multiplexer would otherwise lose it.
func (c *secureConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil && isTLSAlert(err) {
		c.alert.Store(&err)
	}
	return n, err
}

// LocalPeer returns this node.
func (c *secureConn) LocalPeer() peer.ID { return c.local }

// RemotePeer returns the other node.
func (c *secureConn) RemotePeer() peer.ID { return c.remote }

// RemotePublicKey returns the other node's key.
func (c *secureConn) RemotePublicKey() crypto.PubKey { return c.key }

// ConnState names yamux as the multiplexer, without negotiation: all
// members use it, and that saves a round trip.
func (c *secureConn) ConnState() network.ConnectionState {
	return network.ConnectionState{StreamMultiplexer: yamux.ID, Security: tlsProtocolID, UsedEarlyMuxerNegotiation: true}
}

// tcpPreamble is the first data that every member sends over TCP: libp2p's negotiation header, followed by tlsProtocolID.
// A peer that begins differently is not a filch node. One that closes during the preamble or the following handshake
// may be a member that connected faster over QUIC.
const tcpPreamble = "\x13/multistream/1.0.0\n\x0d" + string(tlsProtocolID) + "\n"

// tcpSocket is an accepted TCP connection, with the methods by which libp2p sets socket options.
type tcpSocket interface {
	manet.Conn
	bypass.TCP
	SetKeepAlive(bool) error
	SetKeepAlivePeriod(time.Duration) error
}

// A preambleChecker wraps a connection and compares the first received bytes with tcpPreamble.
type preambleChecker struct {
	tcpSocket
	checkedLen int         // how many received bytes were compared with tcpPreamble; used only by Read
	mismatch   atomic.Bool // the first received bytes were not those that a filch node sends

	isHandedOver atomic.Bool // the socket belongs to a bypass now
}

// Close closes the connection, unless it has become a bypass.
func (c *preambleChecker) Close() error {
	if c.isHandedOver.Load() {
		return nil
	}
	return c.tcpSocket.Close()
}

// Read reads from the connection, and checks the bytes that belong to the preamble.
func (c *preambleChecker) Read(b []byte) (int, error) {
	n, err := c.tcpSocket.Read(b)
	if c.checkedLen < len(tcpPreamble) {
		m := min(n, len(tcpPreamble)-c.checkedLen)
		if string(b[:m]) != tcpPreamble[c.checkedLen:c.checkedLen+m] {
			c.mismatch.Store(true)
		}
		c.checkedLen += m
	}
	return n, err
}

// isConnectionLost reports whether a handshake failed because the connection ended or timed out, and not because of
// invalid data.
func isConnectionLost(err error) bool {
	var late net.Error
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.As(err, &late) && late.Timeout()
}
