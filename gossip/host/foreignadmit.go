package host

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	libp2phost "github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/filchsched/filch/gossip/identity"
)

// This file admits peers on a libp2p host that belongs to another program (foreign.go). Its handshakes carry no
// membership certificates, so the peers exchange them on a stream. libp2p has already authenticated both peer IDs, and
// each certificate is bound to one ID, so a copied certificate is useless to other peers.
//
//	dialler  → its certificate, then the end of the stream
//	acceptor → one byte (1 if admitted, 0 if not), its certificate, then the end of the stream

// admitProtocol is the protocol of the stream on which peers exchange membership certificates.
const admitProtocol protocol.ID = "/filch/admit/1"

const (
	admitTimeout = 5 * time.Second // limits the whole exchange of certificates
	// maxConcurrentAdmits is the most certificate exchanges served at once; non-members can start them too.
	maxConcurrentAdmits = 64
	admitReplyOK        = 1
)

// ErrNotAdmitted is returned when the peer refuses this node, although the peer's own certificate is valid.
var ErrNotAdmitted = errors.New("the peer says that this node is not a member of this cluster")

// A streamAdmitter exchanges membership certificates over admitProtocol, and records which connected peers have proved
// to be members.
type streamAdmitter struct {
	host       libp2phost.Host
	self       identity.Identity
	secret     identity.Secret
	refusals   *refusalLog
	serveSlots chan struct{} // a semaphore with one element for each certificate exchange being served
	ctx        context.Context
	stop       context.CancelFunc
	running    sync.WaitGroup

	mu      sync.Mutex
	members map[peer.ID]struct{} // the connected peers that have shown a valid certificate; guarded by mu
	// pendingByPeer has a channel for each exchange of certificates in progress, which is closed when the exchange
	// ends. It is guarded by mu.
	pendingByPeer map[peer.ID]chan struct{}
	isClosed      bool // guarded by mu
	admittedCount atomic.Uint64
}

func newStreamAdmitter(h libp2phost.Host, id identity.Identity, secret identity.Secret, r *refusalLog) *streamAdmitter {
	a := &streamAdmitter{
		host: h, self: id, secret: secret, refusals: r, serveSlots: make(chan struct{}, maxConcurrentAdmits),
		members: make(map[peer.ID]struct{}), pendingByPeer: make(map[peer.ID]chan struct{}),
	}
	a.ctx, a.stop = context.WithCancel(context.Background())
	return a
}

func (a *streamAdmitter) close() {
	a.mu.Lock()
	a.isClosed = true
	a.mu.Unlock()
	a.stop()
	a.running.Wait()
}

func (a *streamAdmitter) isAdmitted(id peer.ID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, ok := a.members[id]
	return ok
}

func (a *streamAdmitter) count() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.members)
}

func (a *streamAdmitter) forget(id peer.ID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.members, id)
}

func (a *streamAdmitter) markAdmitted(id peer.ID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, ok := a.members[id]; !ok {
		a.members[id] = struct{}{}
		a.admittedCount.Add(1)
	}
}

// certificate issues and encodes a certificate for this node. It issues a new one each time, so that it does not matter
// if the clock has been set in the meantime.
func (a *streamAdmitter) certificate() []byte {
	return issueCertificate(a.secret, a.self.ID(), time.Now(), DefaultCertLifetime).Marshal()
}

// verifyPeer returns an error unless shown is a certificate that makes the peer a member.
func (a *streamAdmitter) verifyPeer(id peer.ID, shown []byte) error {
	c, err := identity.ParseCertificate(shown)
	if err != nil {
		return err
	}
	return c.Verify(a.secret.Cluster(), id, time.Now())
}

// ensureAdmitted makes this node and a peer prove their membership to each other, unless they have already done so. If
// an exchange with that peer is in progress, it waits for that exchange first.
func (a *streamAdmitter) ensureAdmitted(ctx context.Context, id peer.ID) error {
	for {
		a.mu.Lock()
		_, known := a.members[id]
		other := a.pendingByPeer[id]
		if known || a.isClosed {
			over := a.isClosed
			a.mu.Unlock()
			if over {
				return errors.New("this filch node has stopped, and no longer uses the program's libp2p host")
			}
			return nil
		}
		if other == nil {
			mine := make(chan struct{})
			a.pendingByPeer[id] = mine
			a.running.Add(1)
			a.mu.Unlock()
			err := a.requestAdmission(ctx, id)
			a.mu.Lock()
			delete(a.pendingByPeer, id)
			a.mu.Unlock()
			close(mine)
			a.running.Done()
			return err
		}
		a.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// requestAdmission exchanges membership certificates with a peer, as the side that opens the stream.
func (a *streamAdmitter) requestAdmission(ctx context.Context, id peer.ID) error {
	ctx, cancel := context.WithTimeout(ctx, admitTimeout)
	defer cancel()
	defer context.AfterFunc(a.ctx, cancel)()
	s, err := a.host.NewStream(ctx, id, admitProtocol)
	if err != nil {
		return fmt.Errorf("%s does not run a filch node: %w", id, err)
	}
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	if _, err = s.Write(a.certificate()); err == nil {
		err = s.CloseWrite()
	}
	var b []byte
	if err == nil {
		b, err = io.ReadAll(io.LimitReader(s, 2+identity.MaxCertificate))
	}
	if err != nil {
		s.Reset()
		return fmt.Errorf("%s does not answer: %w", id, err)
	}
	s.Close()
	if len(b) == 0 {
		a.refusals.recordRefusal(NoCertificate, nil, ErrNoCertificate)
		return ErrNoCertificate
	}
	if err := a.verifyPeer(id, b[1:]); err != nil {
		a.refusals.recordRefusal(reasonOf(err), nil, err)
		return err
	}
	if b[0] != admitReplyOK {
		return &RefusedError{Peer: id, Cause: ErrNotAdmitted}
	}
	a.markAdmitted(id)
	return nil
}

// serve exchanges membership certificates on a stream that a peer has opened. The peer may not be a member.
func (a *streamAdmitter) serve(s network.Stream) {
	a.mu.Lock()
	if a.isClosed {
		a.mu.Unlock()
		s.Reset()
		return
	}
	a.running.Add(1)
	a.mu.Unlock()
	defer a.running.Done()
	id := s.Conn().RemotePeer()
	select {
	case a.serveSlots <- struct{}{}:
		defer func() { <-a.serveSlots }()
	default:
		s.Reset()
		a.refusals.recordRefusal(Crowded, nil, nil)
		return
	}
	defer context.AfterFunc(a.ctx, func() { s.Reset() })()
	s.SetDeadline(time.Now().Add(admitTimeout))
	shown, err := io.ReadAll(io.LimitReader(s, identity.MaxCertificate+1))
	if err != nil {
		s.Reset()
		a.refusals.recordRefusal(Silent, nil, err)
		return
	}
	if len(shown) > identity.MaxCertificate { // reset, because the peer may be sending much more
		s.Reset()
		a.refusals.recordRefusal(NotFilch, nil, identity.ErrMalformed)
		return
	}
	answer := make([]byte, 1, 1+identity.MaxCertificate)
	if err := a.verifyPeer(id, shown); err != nil {
		from, _ := manet.ToNetAddr(s.Conn().RemoteMultiaddr())
		a.refusals.recordRefusal(reasonOf(err), from, err)
	} else {
		a.markAdmitted(id)
		answer[0] = admitReplyOK
	}
	if _, err := s.Write(append(answer, a.certificate()...)); err != nil {
		s.Reset()
		return
	}
	s.Close()
}
