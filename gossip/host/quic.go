package host

import (
	"context"
	"crypto/tls"
	"errors"
	"math"
	"net"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/transport"
	libp2ptls "github.com/libp2p/go-libp2p/p2p/security/tls"
	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
	ma "github.com/multiformats/go-multiaddr"
	mafmt "github.com/multiformats/go-multiaddr-fmt"
	"github.com/quic-go/quic-go"

	"github.com/filchsched/filch/gossip/internal/bypass"
)

// quicTransport is a thin QUIC transport on top of libp2p's quicreuse, which owns the sockets. libp2p's own transport
// uses one TLS certificate for its whole life, and hides handshake errors. This one gets the current certificate from
// admission for each handshake, and returns the reason for a refusal to the caller.
type quicTransport struct {
	sockets      *quicreuse.ConnManager
	admission    *admission
	handshakes   *handshakeLimiter
	isMemberAddr func(net.Addr) bool // reports whether a member has the address
}

var quicAddress = mafmt.And(mafmt.IP, mafmt.Base(ma.P_UDP), mafmt.Base(ma.P_QUIC_V1))

// CanDial reports whether addr is a QUIC address.
func (t *quicTransport) CanDial(addr ma.Multiaddr) bool { return quicAddress.Matches(addr) }

// Protocols names QUIC version 1.
func (t *quicTransport) Protocols() []int { return []int{ma.P_QUIC_V1} }

// Proxy returns false: connections are direct.
func (t *quicTransport) Proxy() bool { return false }

// ListenOrder puts QUIC before transports that share its port.
func (t *quicTransport) ListenOrder() int { return 1 }

// String names the transport in libp2p's logs.
func (t *quicTransport) String() string { return "QUIC" }

// Dial connects to the peer and checks its certificate.
func (t *quicTransport) Dial(ctx context.Context, addr ma.Multiaddr, p peer.ID) (transport.CapableConn, error) {
	conf, v, err := t.admission.tlsConfig(p, nil)
	if err != nil {
		return nil, err
	}
	q, err := t.sockets.DialQUIC(quicreuse.WithAssociation(ctx, t), addr, conf, allowWindowIncrease)
	key, refused := v.result()
	switch {
	case refused != nil:
		if err == nil {
			select {
			case <-q.Context().Done(): // the peer has checked this node's certificate and closed
			case <-ctx.Done():
			case <-time.After(refusalLinger):
			}
			q.CloseWithError(0, "")
		}
		return nil, refused
	case err != nil:
		return nil, wrapTLSAlert(p, err)
	case key == nil:
		q.CloseWithError(0, "")
		return nil, errors.New("the peer presented no TLS certificate") // crypto/tls rules this out
	}
	return t.wrapConn(q, p, key, addr)
}

// allowWindowIncrease always lets QUIC's flow control window grow, because only admitted peers have connections.
func allowWindowIncrease(*quic.Conn, uint64) bool { return true }

func (t *quicTransport) wrapConn(q *quic.Conn, p peer.ID, key crypto.PubKey, remote ma.Multiaddr) (transport.CapableConn, error) {
	local, err := quicreuse.ToQuicMultiaddr(q.LocalAddr(), quic.Version1)
	if err != nil {
		q.CloseWithError(0, "")
		return nil, err
	}
	return &quicConn{q: q, transport: t, local: local, remote: remote, peer: p, key: key}, nil
}

// Listen accepts connections at addr.
func (t *quicTransport) Listen(addr ma.Multiaddr) (transport.Listener, error) {
	conf := &tls.Config{
		NextProtos: []string{alpn},
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			k, ok := hello.Context().Value(handshakeContextKey{}).(*pendingHandshake)
			if !ok {
				// beginHandshake stores a pendingHandshake for every connection, so this would be a bug.
				return nil, errors.New("internal error: a connection was set up without the check that its peer belongs to the cluster")
			}
			from := &inboundPeer{addr: hello.Conn.RemoteAddr(), onRefused: func() { k.refusalCounted.Store(true) }}
			conf, _, err := t.admission.tlsConfig("", from)
			return conf, err
		},
	}
	l, err := t.sockets.ListenQUICAndAssociate(t, addr, conf, allowWindowIncrease)
	if err != nil {
		return nil, err
	}
	return &quicListener{Listener: l, transport: t}, nil
}

// handshakeContextKey is the context key under which a connection's pendingHandshake is stored.
type handshakeContextKey struct{}

// beginHandshake is called by quic-go for the first packet of an inbound connection. It takes a slot in the handshake
// limiter, which is released when the handshake succeeds or the connection ends.
func (t *quicTransport) beginHandshake(ctx context.Context, info *quic.ClientInfo) (context.Context, error) {
	k := t.handshakes.acquire(addrOf(info.RemoteAddr), nil)
	if k == nil {
		err := errors.New("refused a connection, because there are too many unfinished handshakes")
		t.admission.refusals.recordRefusal(Crowded, info.RemoteAddr, err)
		return ctx, err
	}
	context.AfterFunc(ctx, func() {
		if t.handshakes.release(k) && !k.refusalCounted.Load() {
			t.recordFailedHandshake(info.RemoteAddr, context.Cause(ctx))
		}
	})
	return context.WithValue(ctx, handshakeContextKey{}, k), nil
}

// recordFailedHandshake counts and logs an inbound handshake that ended before the peer showed a certificate.
func (t *quicTransport) recordFailedHandshake(from net.Addr, err error) {
	why := reasonOfQUIC(err)
	if why == Abandoned || why == Silent && t.isMemberAddr(from) {
		t.admission.refusals.recordBenign(why, from, err)
		return
	}
	t.admission.refusals.recordRefusal(why, from, err)
}

// reasonOfQUIC classifies the error of a QUIC handshake that ended before the peer showed a certificate.
func reasonOfQUIC(err error) Reason {
	var idle *quic.IdleTimeoutError
	var late *quic.HandshakeTimeoutError
	if errors.As(err, &idle) || errors.As(err, &late) {
		return Silent
	}
	// A peer that closes during the handshake must send a transport error in place of an application error.
	var app *quic.ApplicationError
	var closed *quic.TransportError
	if errors.As(err, &app) && app.Remote {
		return Abandoned
	}
	// A member sends a TLS alert if it has dialled this address for another node, such as one that was removed.
	if errors.As(err, &closed) && closed.Remote {
		if code := closed.ErrorCode; code == quic.ApplicationErrorErrorCode || code == quic.NoError || code.IsCryptoError() {
			return Abandoned
		}
	}
	return NotFilch
}

// mustProveAddress reports whether a dialler must prove its address with a Retry packet. quic-go calls it before
// beginHandshake.
func (t *quicTransport) mustProveAddress(a net.Addr) bool { return t.handshakes.isCrowded(addrOf(a)) }

type quicListener struct {
	quicreuse.Listener
	transport *quicTransport
}

// Accept returns the next connection after a successful handshake, which includes the certificate.
func (l *quicListener) Accept() (transport.CapableConn, error) {
	for {
		q, err := l.Listener.Accept(context.Background())
		if err != nil {
			return nil, err
		}
		if k, ok := q.Context().Value(handshakeContextKey{}).(*pendingHandshake); ok {
			l.transport.handshakes.release(k)
		}
		c, err := l.wrapAccepted(q)
		if err != nil {
			q.CloseWithError(0, "")
			continue
		}
		return c, nil
	}
}

func (l *quicListener) wrapAccepted(q *quic.Conn) (transport.CapableConn, error) {
	// The handshake has checked this certificate; here it only supplies the peer's key.
	key, err := libp2ptls.PubKeyFromCertChain(q.ConnectionState().TLS.PeerCertificates)
	if err != nil {
		return nil, err
	}
	id, err := peer.IDFromPublicKey(key)
	if err != nil {
		return nil, err
	}
	remote, err := quicreuse.ToQuicMultiaddr(q.RemoteAddr(), quic.Version1)
	if err != nil {
		return nil, err
	}
	return l.transport.wrapConn(q, id, key, remote)
}

// Multiaddr returns the address of the listener.
func (l *quicListener) Multiaddr() ma.Multiaddr {
	return l.Multiaddrs()[0]
}

// quicConn adapts a QUIC connection between two members to libp2p's interface.
type quicConn struct {
	network.NullScope
	q             *quic.Conn
	transport     *quicTransport
	local, remote ma.Multiaddr
	peer          peer.ID
	key           crypto.PubKey
	bypasses      bypass.Conn
}

// Close closes the connection.
func (c *quicConn) Close() error { return c.q.CloseWithError(0, "") }

// CloseWithError closes the connection and sends the peer the code.
func (c *quicConn) CloseWithError(code network.ConnErrorCode) error {
	return c.q.CloseWithError(quic.ApplicationErrorCode(code), "")
}

// IsClosed reports whether the connection has ended.
func (c *quicConn) IsClosed() bool { return c.q.Context().Err() != nil }

// As gives access to the QUIC connection and to the bypasses.
func (c *quicConn) As(target any) bool {
	switch t := target.(type) {
	case **quic.Conn:
		*t = c.q
	case **bypass.Conn:
		*t = &c.bypasses
	default:
		return false
	}
	return true
}

// OpenStream opens a stream, and waits while the peer allows no more of them.
func (c *quicConn) OpenStream(ctx context.Context) (network.MuxedStream, error) {
	s, err := c.q.OpenStreamSync(ctx)
	if err != nil {
		return nil, streamError(err)
	}
	return c.bypasses.Wrap(ctx, quicStream{s}, uint64(s.StreamID())), nil
}

// AcceptStream returns the next stream that the peer opened.
func (c *quicConn) AcceptStream() (network.MuxedStream, error) {
	s, err := c.q.AcceptStream(context.Background())
	if err != nil {
		return nil, streamError(err)
	}
	// With libp2p's configuration, the peer could otherwise open no new stream in place of this one.
	s.ReleaseStreamCredit()
	return c.bypasses.Wrap(context.Background(), quicStream{s}, uint64(s.StreamID())), nil
}

// LocalPeer returns this node.
func (c *quicConn) LocalPeer() peer.ID { return c.transport.admission.self.ID() }

// RemotePeer returns the other node.
func (c *quicConn) RemotePeer() peer.ID { return c.peer }

// RemotePublicKey returns the other node's key.
func (c *quicConn) RemotePublicKey() crypto.PubKey { return c.key }

// LocalMultiaddr returns this end's address.
func (c *quicConn) LocalMultiaddr() ma.Multiaddr { return c.local }

// RemoteMultiaddr returns the other end's address.
func (c *quicConn) RemoteMultiaddr() ma.Multiaddr { return c.remote }

// Transport returns the transport that made the connection.
func (c *quicConn) Transport() transport.Transport { return c.transport }

// Scope returns a resource scope without limits, because the peer has been admitted.
func (c *quicConn) Scope() network.ConnScope { return &c.NullScope }

// ConnState names the transport.
func (c *quicConn) ConnState() network.ConnectionState {
	return network.ConnectionState{Transport: "quic-v1"}
}

// quicStream translates quic-go's streams and errors into libp2p's.
type quicStream struct{ *quic.Stream }

func (s quicStream) Read(b []byte) (int, error) {
	n, err := s.Stream.Read(b)
	return n, streamError(err)
}

func (s quicStream) Write(b []byte) (int, error) {
	n, err := s.Stream.Write(b)
	return n, streamError(err)
}

// Close ends both directions; written bytes still arrive.
func (s quicStream) Close() error {
	s.Stream.CancelRead(0)
	return s.Stream.Close()
}

func (s quicStream) CloseRead() error {
	s.Stream.CancelRead(0)
	return nil
}

func (s quicStream) CloseWrite() error { return s.Stream.Close() }

func (s quicStream) Reset() error { return s.ResetWithError(0) }

func (s quicStream) ResetWithError(code network.StreamErrorCode) error {
	s.Stream.CancelRead(quic.StreamErrorCode(code))
	s.Stream.CancelWrite(quic.StreamErrorCode(code))
	return nil
}

// streamError gives errors of streams and connections the types that callers of libp2p
// expect.
func streamError(err error) error {
	if s, ok := errors.AsType[*quic.StreamError](err); ok {
		return &network.StreamError{ErrorCode: network.StreamErrorCode(clampToUint32(uint64(s.ErrorCode))), Remote: s.Remote, TransportError: s}
	}
	if c, ok := errors.AsType[*quic.ApplicationError](err); ok {
		return &network.ConnError{ErrorCode: network.ConnErrorCode(clampToUint32(uint64(c.ErrorCode))), Remote: c.Remote, TransportError: c}
	}
	return err
}

// These constants bound the exponential backoff for redialling a peer that had a full accept queue.
const (
	minBusyRedialDelay = 10 * time.Millisecond
	maxBusyRedialDelay = time.Second
)

// isAcceptQueueFull reports whether a peer closed a connection only because too many arrived at once. libp2p queues 16
// connections that its listener has not accepted yet, and closes further ones with code 1 after a successful handshake.
func isAcceptQueueFull(err error) bool {
	var c *network.ConnError
	var q *quic.ApplicationError // the form that the error has during a dial
	return errors.As(err, &c) && c.Remote && c.ErrorCode == 1 || errors.As(err, &q) && q.Remote && q.ErrorCode == 1
}

func clampToUint32(code uint64) uint32 { return uint32(min(code, math.MaxUint32)) }

// wrapTLSAlert returns a RefusedError if err is a TLS alert from the peer, and otherwise err itself.
func wrapTLSAlert(p peer.ID, err error) error {
	var q *quic.TransportError
	if errors.As(err, &q) && q.Remote && q.ErrorCode.IsCryptoError() {
		return &RefusedError{Peer: p, Cause: err}
	}
	if isTLSAlert(err) {
		return &RefusedError{Peer: p, Cause: err}
	}
	return err
}

// isTLSAlert reports whether an error of a TLS connection is an alert from the other
// side; crypto/tls has no type for that.
func isTLSAlert(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error"
}
