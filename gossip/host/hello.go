package host

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/protocol"
	ma "github.com/multiformats/go-multiaddr"
)

// helloProtocol is the protocol of a connection's first stream, which the dialling side opens. Each side sends the
// addresses on which it listens, and the address at which it sees the other. It replaces libp2p's identify, which sends
// more data, to any peer, and again at every change.
//
// The answer also proves that the other side has admitted this node. In TLS 1.3, the dialling side finishes its
// handshake before the other side has seen its certificate.
//
// Finally, the hello decides which connection is used. A node dials several addresses and closes the slower
// connections, over QUIC without notice, and the other side may have accepted those too, or even first. So a connection
// is used only after its first hello. The sender of a hello does not close the connection when its caller stops
// waiting. Otherwise two nodes that dial each other at once would each close their own connection in favour of the
// other's, and none would be left.
const helloProtocol protocol.ID = "/filch/hello/1"

const (
	helloTimeout = 5 * time.Second
	maxHelloLen  = 4 << 10 // the maximum size of a connection's first message (hello), in bytes
)

// A hello is the first message that each side sends on a new connection; see helloProtocol.
type hello struct {
	observedAddr ma.Multiaddr   // the address at which the sender sees the receiver
	listenAddrs  []ma.Multiaddr // the sender's addresses, at most maxAddrsPerPeer
}

var errMalformedHello = errors.New("malformed hello")

// marshal encodes the observed address, the number of listening addresses, and those addresses. Each address is
// preceded by a length byte. Readers skip any fields that a later release appends.
func (h hello) marshal() []byte {
	addrs := make([][]byte, 0, maxAddrsPerPeer)
	for _, a := range h.listenAddrs {
		if b := a.Bytes(); len(addrs) < maxAddrsPerPeer && len(b) < 256 {
			addrs = append(addrs, b)
		}
	}
	b := appendField(nil, h.observedAddr.Bytes())
	b = append(b, byte(len(addrs)))
	for _, a := range addrs {
		b = appendField(b, a)
	}
	return b
}

func appendField(b, field []byte) []byte { return append(append(b, byte(len(field))), field...) }

func parseHello(b []byte) (hello, error) {
	var h hello
	field := func() []byte {
		if len(b) == 0 || len(b) < 1+int(b[0]) {
			b = nil
			return nil
		}
		end := 1 + int(b[0])
		f := b[1:end]
		b = b[end:]
		return f
	}
	seen := field()
	if len(seen) > 0 {
		a, err := ma.NewMultiaddrBytes(seen)
		if err != nil {
			return hello{}, errMalformedHello
		}
		h.observedAddr = a
	}
	if len(b) == 0 || b[0] > maxAddrsPerPeer {
		return hello{}, errMalformedHello
	}
	n := int(b[0])
	b = b[1:]
	for range n {
		a, err := ma.NewMultiaddrBytes(field())
		if err != nil {
			return hello{}, errMalformedHello
		}
		h.listenAddrs = append(h.listenAddrs, a)
	}
	return h, nil
}

// sendHello sends this node's addresses in the first message (hello) on a connection, and processes the peer's answer.
func (h *Host) sendHello(ctx context.Context, c network.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, h.extendForLag(helloTimeout))
	defer cancel()
	id := c.RemotePeer()
	s, err := c.NewStream(ctx)
	if err != nil {
		return h.explainClose(c, err)
	}
	stop := context.AfterFunc(ctx, func() { s.Reset() })
	defer stop()
	lazy := newLazyStream(s, helloProtocol)
	begun := time.Now()
	if _, err := lazy.Write(h.marshalHello(c)); err == nil {
		// Writes are lazy: a failure appears at the read, with the peer's reason.
		_ = lazy.CloseWrite()
	}
	b, err := io.ReadAll(io.LimitReader(lazy, maxHelloLen))
	if err != nil {
		s.Reset()
		if ctx.Err() != nil {
			return fmt.Errorf("%s does not answer: %w", id, ctx.Err())
		}
		return h.explainClose(c, err)
	}
	lazy.Close()
	took := time.Since(begun)
	said, err := parseHello(b)
	if err != nil {
		return err
	}
	h.applyHello(c, said, took)
	return nil
}

// explainClose returns the error for a connection that the peer closed during the first exchange (hello). It is a
// RefusedError if the peer refused this node's certificate.
func (h *Host) explainClose(c network.Conn, err error) error {
	id := c.RemotePeer()
	if refused := wrapTLSAlert(id, err); refused != err {
		return refused
	}
	var sc *secureConn
	if c.As(&sc) && sc.alert.Load() != nil {
		return &RefusedError{Peer: id, Cause: *sc.alert.Load()}
	}
	return fmt.Errorf("%s closed the connection: %w", id, err)
}

// serveHello reads the first message (hello) of a peer that has connected, and answers it.
func (h *Host) serveHello(s network.Stream) {
	s.SetDeadline(time.Now().Add(h.extendForLag(helloTimeout)))
	b, err := io.ReadAll(io.LimitReader(s, maxHelloLen))
	if err != nil {
		s.Reset()
		return
	}
	said, err := parseHello(b)
	if err != nil {
		s.Reset()
		return
	}
	h.applyHello(s.Conn(), said, 0) // this precedes the answer, after which the peer uses the connection
	h.connWaiters.notify(s.Conn().RemotePeer())
	if _, err := s.Write(h.marshalHello(s.Conn())); err != nil {
		s.Reset()
		return
	}
	s.Close()
}

func (h *Host) marshalHello(c network.Conn) []byte {
	return hello{observedAddr: c.RemoteMultiaddr(), listenAddrs: h.Addrs()}.marshal()
}

// applyHello marks a connection as usable, and stores the addresses in the peer's first message (hello). They need no
// verification, because any node that is dialled there must prove that it has the peer's key.
func (h *Host) applyHello(c network.Conn, said hello, took time.Duration) {
	id := c.RemotePeer()
	h.recordInBook(c, said)
	h.conns.recordHello(c, took)
	h.dialLimiter.resetBackoff(id)
	h.relaySearches.forget(id)
	h.learnAddrs(id, said.listenAddrs, c)
	if len(said.listenAddrs) > 0 && quicAddress.Matches(c.RemoteMultiaddr()) {
		h.packets.addAddrs(id, []ma.Multiaddr{c.RemoteMultiaddr()})
	}
	h.packets.noteConnection(id, quicAddress.Matches(c.RemoteMultiaddr()))
	if said.observedAddr != nil {
		h.observedAddrs.record(id, said.observedAddr, h.now())
	}
}

// recordInBook records the peer of a new connection in the address book. It saves the book's first peer at once, so that a node
// which has met another one can find it again after any crash.
func (h *Host) recordInBook(c network.Conn, said hello) {
	isFirst := h.book.isEmpty()
	h.book.recordConnected(h.swarm.Peers(), h.now())
	if c.Stat().Direction == network.DirOutbound {
		h.book.recordOutbound(c.RemotePeer(), c.RemoteMultiaddr(), h.now())
	} else if len(said.listenAddrs) > 0 {
		h.book.recordInbound(c.RemotePeer(), said.listenAddrs, h.now())
	}
	if isFirst {
		h.saveBook()
	}
}
