package host

import (
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	libp2phost "github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	blankhost "github.com/libp2p/go-libp2p/p2p/host/blank"
	"github.com/libp2p/go-libp2p/p2p/host/eventbus"
	"github.com/libp2p/go-libp2p/p2p/host/peerstore/pstoremem"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
	ma "github.com/multiformats/go-multiaddr"
	"github.com/quic-go/quic-go"
	"golang.org/x/time/rate"

	"github.com/filchsched/filch/gossip/internal/bypass"
	"github.com/filchsched/filch/gossip/internal/lag"
)

// Host connects a node to the others. All methods may be called
// concurrently. See the package comment.
type Host struct {
	cfg               Config
	log               *slog.Logger
	now               func() time.Time
	admission         *admission
	refusals          *refusalLog
	handshakeLimiters struct{ tcp, quicConns *handshakeLimiter }
	sockets           *udpSockets
	packets           *packetMux
	packetReaders     *packetReaders
	book              *addressBook
	observedAddrs     *observedAddrs
	announcedAddrs    announcedAddrs
	refreshMu         sync.Mutex          // held while refreshAddrs reads the interfaces
	pastListenIPs     map[netip.Addr]bool // listening IPs that this machine has or once had; guarded by refreshMu
	conns             *connTracker
	disconnected      disconnectedPeers
	staleAddrs        *staleAddrs
	lag               *lag.Meter // measures how overloaded this node is; points to packets.lag
	dialLimiter       *dialLimiter
	admittedCount     counter
	connWaiters       peerWaiters  // notified when a peer has connected to this node
	addrWaiters       peerWaiters  // notified when addresses of a peer have been added
	dialBackRequests  chan peer.ID // peers that have asked this node to dial them

	contactOf atomic.Pointer[func(peer.ID) peer.ID] // set by UseContacts

	circuits      circuits
	relaySearches relaySearches
	relayPolicy   atomic.Pointer[RelayPolicy] // set by UseRelays
	lastRelay     atomic.Pointer[peer.ID]     // the relay of the latest circuit that this node has dialled

	// privateAddrsPort is the port on which the host listens at the machine's private addresses, or 0 if Config.Listen does
	// not use Private. New sets it.
	privateAddrsPort uint16

	swarm     *swarm.Swarm
	blankHost *blankhost.BlankHost
	quicConns *quicreuse.ConnManager
	tunnels   *tunnelTransport
	peerstore peerstore.Peerstore
	discovery *mdnsDiscovery
	ctx       context.Context
	stop      context.CancelFunc
	wg        sync.WaitGroup
	closeOnce sync.Once
	closeErr  error
}

// New starts a host, which is listening when New returns. If an address cannot be opened, the error names it and the
// reason. The caller must close the host.
func New(cfg Config) (*Host, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	endpoints, err := parseListen(cfg.Listen)
	if err != nil {
		return nil, err
	}
	routeLibp2pLogs(cfg.Logger)
	h := &Host{cfg: cfg, log: cfg.Logger, now: cfg.Now, observedAddrs: newObservedAddrs(), conns: newConnTracker(), staleAddrs: newStaleAddrs(), dialBackRequests: make(chan peer.ID, maxConcurrentDialBacks)}
	h.ctx, h.stop = context.WithCancel(context.Background())
	if h.book, err = openAddressBook(cfg.BookFile); err != nil {
		h.log.Warn("the address book of known nodes is damaged", "error", err)
	}
	h.refusals = newRefusalLog(cfg.Logger, cfg.Now)
	h.admission = newAdmission(cfg, h.refusals)
	h.sockets = &udpSockets{}
	h.packets = newPacketMux(cfg.Identity.ID(), cfg.Secret.NewsKey(), cfg.NoUDP, h.sockets)
	h.lag = &h.packets.lag
	h.dialLimiter = newDialLimiter(h.lag)
	h.dialLimiter.isMetered = cfg.Metered
	h.relaySearches.retryDelay = relayRetryDelay
	if cfg.Metered {
		h.relaySearches.retryDelay = meteredDialBackoff
	}
	h.packets.onUDPBlocked = func(id peer.ID) { h.wg.Go(func() { h.closeQUICConnsTo(id) }) }
	h.packets.onDialBackRequest = h.queueDialBack
	h.packets.isConnected = func(id peer.ID) bool { return len(h.usableConns(id)) > 0 }
	h.packets.streams = newPacketStreams(
		func(ctx context.Context, id peer.ID) (network.Stream, error) {
			return h.OpenStream(ctx, id, packetProtocol)
		}, h.mayBeReachable, &h.packets.counts)
	h.packets.streams.connectedAt = h.lastConnectedAt
	h.packetReaders = &packetReaders{packets: h.packets, streamCounts: make(map[peer.ID]int), buckets: make(map[peer.ID]*rate.Limiter)}

	if err := h.buildLibp2p(); err != nil {
		h.Close()
		return nil, fmt.Errorf("cannot start the libp2p host: %w", err)
	}
	if err := h.startListening(endpoints); err != nil {
		h.Close()
		return nil, err
	}
	h.wg.Go(h.maintenanceLoop)
	h.wg.Go(h.closeExcessConnsLoop)
	h.wg.Go(h.saveBookLoop)
	h.wg.Go(h.pathProbeLoop)
	h.wg.Go(h.dialBackLoop)
	return h, nil
}

// buildLibp2p assembles the host from libp2p's parts. libp2p.New would also add WebRTC, WebTransport, NAT traversal,
// ping, identify and metrics, which cost binary size and memory, and expose more endpoints.
func (h *Host) buildLibp2p() error {
	id := h.cfg.Identity
	store, err := pstoremem.NewPeerstore()
	if err != nil {
		return err
	}
	h.peerstore = store
	if err := store.AddPrivKey(id.ID(), id.Key()); err != nil {
		return err
	}
	if err := store.AddPubKey(id.ID(), id.Key().GetPublic()); err != nil {
		return err
	}
	bus := eventbus.NewBus()
	// libp2p's black hole detection is disabled, because a few machines that are switched off would make it stop
	// dialling all peers over UDP. packetPath decides about UDP for each peer instead.
	h.swarm, err = swarm.NewSwarm(id.ID(), store, bus, swarm.WithConnectionGater(h.staleAddrs), swarm.WithDialRanker(h.rankAddrs),
		swarm.WithUDPBlackHoleSuccessCounter(nil), swarm.WithIPv6BlackHoleSuccessCounter(nil))
	if err != nil {
		return err
	}
	h.handshakeLimiters.tcp, h.handshakeLimiters.quicConns = newHandshakeLimiter(h.packets.isMemberIP), newHandshakeLimiter(h.packets.isMemberIP)
	if !h.cfg.NoUDP {
		if err := h.addQUIC(); err != nil {
			return err
		}
	}
	if !h.cfg.quicOnly() {
		t, err := newTCP(h.admission, h.handshakeLimiters.tcp, h.isMemberAddr, h.acceptBypass)
		if err != nil {
			return err
		}
		if err := h.swarm.AddTransport(t); err != nil {
			return err
		}
	}
	if h.blankHost = blankhost.NewBlankHost(h.swarm, blankhost.WithEventBus(bus)); h.blankHost == nil {
		return errors.New("the libp2p host did not start")
	}
	h.swarm.Notify(&network.NotifyBundle{ConnectedF: h.handleConnected, DisconnectedF: h.handleDisconnected})
	h.Handle(helloProtocol, h.serveHello)
	h.Handle(packetProtocol, h.packetReaders.serve)
	h.Handle(relayProtocol, h.serveRelay)
	h.Handle(reserveProtocol, h.serveReserve)
	if err := h.startCircuits(); err != nil {
		return err
	}
	return h.startTunnels()
}

func (h *Host) addQUIC() error {
	t := &quicTransport{admission: h.admission, handshakes: h.handshakeLimiters.quicConns, isMemberAddr: h.isMemberAddr}
	opts := append([]quicreuse.Option{
		quicreuse.ConnContext(t.beginHandshake), quicreuse.VerifySourceAddress(t.mustProveAddress), filterSocketsOption(h.packets),
	}, h.cfg.QUIC...) // a simulated network's sockets replace the filtered ones
	h.packets.rateLimitedAtSocket = socketsAreFiltered && !h.cfg.quicOnly()
	reset, token, err := quicKeys(h.cfg)
	if err != nil {
		return err
	}
	if h.quicConns, err = quicreuse.NewConnManager(reset, token, opts...); err != nil {
		return err
	}
	t.sockets = h.quicConns
	return h.swarm.AddTransport(t)
}

// quicKeys derives QUIC's stateless reset key and token key from the node's identity. They are the same at every start,
// so after a crash the node can tell its peers at once that their connections are gone.
func quicKeys(cfg Config) (reset quic.StatelessResetKey, token quic.TokenGeneratorKey, err error) {
	raw, err := cfg.Identity.Key().Raw()
	if err != nil {
		return reset, token, err
	}
	for label, key := range map[string][]byte{"filch 1 quic stateless reset": reset[:], "filch 1 quic token": token[:]} {
		derived, err := hkdf.Key(sha256.New, raw, nil, label, len(key))
		if err != nil {
			return reset, token, err
		}
		copy(key, derived)
	}
	return reset, token, nil
}

// startListening listens on the endpoints, and then starts the parts that need listening addresses: datagrams and mDNS.
func (h *Host) startListening(endpoints []endpoint) error {
	if err := h.listen(endpoints); err != nil {
		return err
	}
	if err := h.shareQUICSockets(); err != nil {
		return err
	}
	h.refreshAddrs()
	if h.cfg.MDNS {
		h.discovery = newDiscovery(h)
		h.discovery.restart()
	}
	return nil
}

// shareQUICSockets lets packets use each UDP socket on which QUIC listens. It skips sockets that are already shared.
func (h *Host) shareQUICSockets() error {
	listening := h.listenAddrs()
	h.observedAddrs.setListenPorts(listening)
	for _, a := range listening {
		if !quicAddress.Matches(a) {
			continue
		}
		at, _, err := quicreuse.FromQuicMultiaddr(a)
		if err != nil {
			return err
		}
		if h.sockets.has(at) {
			continue
		}
		if err := h.sockets.addQUICSocket(h.quicConns, at, h.packets.handleDatagram); err != nil {
			return fmt.Errorf("cannot use the UDP address %s for both QUIC connections and cluster membership packets: %w", at, err)
		}
	}
	return nil
}

// Close closes all connections and waits until all goroutines of the host have ended.
func (h *Host) Close() error {
	h.closeOnce.Do(func() {
		if h.swarm != nil {
			h.book.recordConnected(h.swarm.Peers(), h.now())
		}
		h.stop()
		h.wg.Wait()
		h.relaySearches.close()
		if h.discovery != nil {
			h.discovery.close()
		}
		h.packets.streams.close()
		h.sockets.close()
		errs := []error{h.circuits.close()}
		if h.blankHost != nil {
			errs = append(errs, h.blankHost.Close())
		} else if h.swarm != nil {
			errs = append(errs, h.swarm.Close())
		}
		if h.quicConns != nil {
			errs = append(errs, h.quicConns.Close())
		}
		if h.peerstore != nil {
			errs = append(errs, h.peerstore.Close())
		}
		errs = append(errs, h.book.save())
		h.closeErr = errors.Join(errs...)
	})
	return h.closeErr
}

// ID returns this node's peer ID.
func (h *Host) ID() peer.ID { return h.cfg.Identity.ID() }

// Libp2p returns the host as a libp2p host. Streams that are opened through it
// wait for one round trip more than those of OpenStream.
func (h *Host) Libp2p() libp2phost.Host { return h.blankHost }

// Lag returns the meter by which the host extends its timeouts when this node is slow. Users of the host share it.
func (h *Host) Lag() *lag.Meter { return h.lag }

// ErrSelf is returned for this node's own ID.
var ErrSelf = errors.New("the peer ID is this node's own, and a node cannot connect to itself")

// Connect connects to a peer, unless there is a connection already, and returns when both sides have admitted each
// other. If the peer cannot be dialled, Connect asks it to dial back, directly or through other members. The error
// wraps an [identity.WrongClusterError] if the secrets differ, an [identity.ExpiredError] if the peer's certificate has
// expired, and a [RefusedError] if the peer refused this node.
func (h *Host) Connect(ctx context.Context, to peer.AddrInfo) error {
	if to.ID == h.ID() {
		return ErrSelf
	}
	h.Learn(to.ID, to.Addrs)
	if len(h.usableConns(to.ID)) > 0 {
		return nil
	}
	return h.dialOrRequestDialBack(ctx, to.ID)
}

// OpenStream opens a stream to a peer, connecting first if necessary. It does not wait for the peer, which gets the
// stream with the first bytes written. If the peer does not support the protocol, the first read fails. The stream
// takes a relay only with a context from [AllowRelay].
func (h *Host) OpenStream(ctx context.Context, to peer.ID, p protocol.ID) (network.Stream, error) {
	if ctx.Value(allowRelayKey{}) != nil {
		if err := h.connectOrRelay(ctx, to); err != nil {
			return nil, err
		}
		return h.openStreamOn(ctx, h.connsOrCircuits(to), to, p)
	}
	if err := h.Connect(ctx, peer.AddrInfo{ID: to}); err != nil {
		return nil, err
	}
	return h.openStreamOn(ctx, h.usableConns(to), to, p)
}

// openStreamOn opens a stream on the first of a peer's connections that still works.
func (h *Host) openStreamOn(ctx context.Context, conns []network.Conn, to peer.ID, p protocol.ID) (network.Stream, error) {
	if h.isUrgent(p) {
		ctx = bypass.Forbid(ctx)
	}
	err := network.ErrNoConn
	for _, c := range conns {
		var s network.Stream
		if s, err = c.NewStream(ctx); err == nil {
			h.conns.markUsed(c, time.Now())
			return newLazyStream(s, p), nil
		}
	}
	return nil, fmt.Errorf("cannot open a %s stream to %s: %w", p, to, err)
}

// Handle registers f for the streams that peers open for the protocol. Each call of f has a goroutine of its own,
// and f closes or resets the stream. nil removes it.
func (h *Host) Handle(p protocol.ID, f func(network.Stream)) {
	if f == nil {
		h.blankHost.RemoveStreamHandler(p)
		return
	}
	h.blankHost.SetStreamHandler(p, func(s network.Stream) {
		if isCircuit(s.Conn()) && slices.Contains(directOnly, p) {
			s.Reset()
			return
		}
		h.conns.markUsed(s.Conn(), time.Now())
		f(s)
	})
}

// SendPacket sends at most [MaxPacket] bytes to a peer, with a kind from 1 to [MaxKind]. The packet goes as a datagram
// from QUIC's UDP port, or on a stream where UDP does not get through. SendPacket never blocks. An error means that the
// packet was not sent, but nil does not guarantee that it was. The caller may reuse b afterwards. The host neither
// encrypts nor signs datagrams.
func (h *Host) SendPacket(to peer.ID, kind byte, b []byte) error {
	return h.packets.send(to, kind, b)
}

// SendOnStream is like SendPacket, but always uses a stream. Regular packets thereby keep a connection open.
func (h *Host) SendOnStream(to peer.ID, kind byte, b []byte) error {
	if kind == 0 || kind > MaxKind || len(b) > MaxPacket {
		return ErrPacketSize
	}
	return h.packets.streams.send(to, append([]byte{kind}, b...))
}

// HandlePackets registers f for the packets of a kind, or removes the handler if f is nil. It panics unless the kind is
// from 1 to [MaxKind]. f is called from several goroutines, must not block, and may retain b. It does not get datagrams
// that exceed the rate limit of their source.
func (h *Host) HandlePackets(kind byte, f func(from Source, b []byte)) {
	if kind == 0 || kind > MaxKind {
		panic(fmt.Sprintf("host: kind %d of packets is not in 1..%d", kind, MaxKind))
	}
	h.packets.setHandler(kind, f)
}

// Heard tells the host that the caller has authenticated a datagram from the peer at the given address. If the address
// is known, packets to the peer go there from now on. If it is new, the host probes it first.
func (h *Host) Heard(id peer.ID, from netip.AddrPort) { h.packets.noteVerifiedDatagram(id, from) }

// Doubt reports that a peer did not answer a packet in time. The host checks whether UDP still reaches
// the peer.
func (h *Host) Doubt(id peer.ID) { h.packets.suspectUDPBlocked(id) }

// PacketsOver returns how packets currently travel to a peer: "udp" or "stream".
func (h *Host) PacketsOver(id peer.ID) string { return h.packets.pathName(id) }

// Unreached reports whether a peer cannot be reached at present: neither by datagrams, nor by a connection
// in either direction. It may still be reached through a relay.
func (h *Host) Unreached(id peer.ID) bool {
	return h.packets.pathName(id) == "stream" && len(h.usableConns(id)) == 0 && h.packets.streams.lastAttemptFailed(id)
}

// learnedAddrTTL is how long a peer's addresses are stored. Gossip normally renews or forgets them earlier.
const learnedAddrTTL = 24 * time.Hour

// Learn adds addresses of a peer, at most 16 of them. A peer ID at
// the end of an address is ignored.
func (h *Host) Learn(id peer.ID, addrs []ma.Multiaddr) { h.learnAddrs(id, addrs, nil) }

// learnAddrs implements Learn. The argument on is the connection on which the peer named the addresses, or nil. A node
// that was killed and has returned on another port leaves connections behind that look alive for a long time. So if the
// peer has a new address, its other connections are tested.
func (h *Host) learnAddrs(id peer.ID, addrs []ma.Multiaddr, on network.Conn) {
	if id == h.ID() || len(addrs) == 0 {
		return
	}
	addrs = addrs[:min(len(addrs), maxAddrsPerPeer)]
	plain := make([]ma.Multiaddr, 0, len(addrs))
	for _, a := range addrs {
		if t, _ := peer.SplitAddr(a); t != nil {
			plain = append(plain, t)
		}
	}
	fresh := h.packets.addAddrs(id, plain)
	if fresh && slices.ContainsFunc(h.usableConns(id), func(c network.Conn) bool { return c != on }) {
		h.queueDialBack(id)
	}
	h.staleAddrs.allowRedial(id, plain)
	h.dialLimiter.resetBackoff(id)
	if h.packets.hasPeer(id) { // the packetMux tracks at most maxPeers peers
		h.peerstore.AddAddrs(id, plain, learnedAddrTTL)
		h.addrWaiters.notify(id)
	}
}

// Forget drops a peer's addresses, what is known about sending packets to it, and its entry in the address book. It
// does not close connections.
func (h *Host) Forget(id peer.ID) {
	h.forgetPaths(id)
	h.book.forget(id)
}

// forgetPaths is like Forget, but leaves the peer in the address book.
func (h *Host) forgetPaths(id peer.ID) {
	h.packets.forget(id)
	h.packets.streams.recordResult(id, nil)
	h.peerstore.ClearAddrs(id)
	if id != h.ID() {
		h.peerstore.RemovePeer(id) // its key and protocols
	}
	h.staleAddrs.forget(id)
	h.dialLimiter.resetBackoff(id)
}

// Known returns the peers in the address book, including those from before a restart, with their last working
// addresses. The most recently contacted peer comes first.
func (h *Host) Known() []peer.AddrInfo { return h.book.list() }

// mayBeReachable reports whether there is a connection to the peer, or an address to dial.
func (h *Host) mayBeReachable(id peer.ID) bool {
	return h.swarm.Connectedness(id) == network.Connected || len(h.peerstore.Addrs(id)) > 0
}
