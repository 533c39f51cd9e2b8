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

	"github.com/filchsched/filch/gossip/internal/lag"
)

// Host connects a node to the others. All methods may be called
// concurrently. See the package comment.
type Host struct {
	cfg       Config
	log       *slog.Logger
	now       func() time.Time
	admission *admission
	refusals  *refusals
	doors     struct{ tcp, quic *door }
	sockets   *sockets
	packets   *packets
	readers   *packetReaders
	book      *book
	observed  *observed
	announced announced
	looking   sync.Mutex          // held while refreshAddrs reads the interfaces
	had       map[netip.Addr]bool // addresses that this machine has or had, of those that the host listens at; guarded by looking
	idle      *idleConns
	departed  departed
	taken     *taken
	lag       *lag.Meter // that of packets
	dials     *dialLimiter
	admitted  counter
	arrivals  arrivals
	summonses chan peer.ID // peers that ask this node to dial them

	privatePort uint16 // of Private; 0: not listened on; set by New

	swarm    *swarm.Swarm
	blank    *blankhost.BlankHost
	quic     *quicreuse.ConnManager
	peers    peerstore.Peerstore
	lan      *discovery
	ctx      context.Context
	stop     context.CancelFunc
	wg       sync.WaitGroup
	closing  sync.Once
	closeErr error
}

// New starts a host. It listens when New returns. Otherwise New returns an error that
// names the address that could not be opened, and the reason. The caller closes the host.
func New(cfg Config) (*Host, error) {
	cfg, err := cfg.checked()
	if err != nil {
		return nil, err
	}
	endpoints, err := parseListen(cfg.Listen)
	if err != nil {
		return nil, err
	}
	routeLogs(cfg.Logger)
	h := &Host{cfg: cfg, log: cfg.Logger, now: cfg.Now, observed: newObserved(), idle: newIdleConns(), taken: newTaken(), summonses: make(chan peer.ID, maxCalls)}
	h.ctx, h.stop = context.WithCancel(context.Background())
	if h.book, err = openBook(cfg.BookFile); err != nil {
		h.log.Warn("the address book of known nodes is damaged", "error", err)
	}
	h.refusals = newRefusals(cfg.Logger, cfg.Now)
	h.admission = newAdmission(cfg, h.refusals)
	h.sockets = &sockets{}
	h.packets = newPackets(cfg.Identity.ID(), cfg.Secret.NewsKey(), cfg.NoUDP, h.sockets)
	h.lag = &h.packets.lag
	h.dials = newDialLimiter(h.lag)
	h.packets.gone = func(id peer.ID) { go h.closeQUIC(id) }
	h.packets.summoned = h.summoned
	h.packets.connected = func(id peer.ID) bool { return len(h.with(id)) > 0 }
	h.packets.streams = newPacketStreams(
		func(ctx context.Context, id peer.ID) (network.Stream, error) {
			return h.OpenStream(ctx, id, packetProtocol)
		}, h.reachable, &h.packets.counts)
	h.readers = &packetReaders{packets: h.packets, open: make(map[peer.ID]int), buckets: make(map[peer.ID]*bucket)}

	if err := h.build(); err != nil {
		h.Close()
		return nil, fmt.Errorf("cannot start the libp2p host: %w", err)
	}
	if err := h.open(endpoints); err != nil {
		h.Close()
		return nil, err
	}
	h.wg.Go(h.maintain)
	h.wg.Go(h.closeSurplus)
	h.wg.Go(h.saveNews)
	h.wg.Go(h.tickPaths)
	h.wg.Go(h.callBack)
	return h, nil
}

// build assembles libp2p's parts. libp2p.New would do the same, and add WebRTC,
// WebTransport, relays, NAT traversal, ping, identify and metrics: code in
// the binary, memory, and endpoints.
func (h *Host) build() error {
	id := h.cfg.Identity
	store, err := pstoremem.NewPeerstore()
	if err != nil {
		return err
	}
	h.peers = store
	if err := store.AddPrivKey(id.ID(), id.Key()); err != nil {
		return err
	}
	if err := store.AddPubKey(id.ID(), id.Key().GetPublic()); err != nil {
		return err
	}
	bus := eventbus.NewBus()
	// Black hole detection would stop dialling all peers over UDP after some
	// machines that are off; packetPath decides that for each peer.
	h.swarm, err = swarm.NewSwarm(id.ID(), store, bus, swarm.WithConnectionGater(h.taken), swarm.WithDialRanker(h.rankAddrs),
		swarm.WithUDPBlackHoleSuccessCounter(nil), swarm.WithIPv6BlackHoleSuccessCounter(nil))
	if err != nil {
		return err
	}
	h.doors.tcp, h.doors.quic = newDoor(h.packets.memberHost), newDoor(h.packets.memberHost)
	if !h.cfg.NoUDP {
		if err := h.addQUIC(); err != nil {
			return err
		}
	}
	if !h.cfg.quicOnly() {
		t, err := newTCP(h.admission, h.doors.tcp, h.neighbour)
		if err != nil {
			return err
		}
		if err := h.swarm.AddTransport(t); err != nil {
			return err
		}
	}
	if h.blank = blankhost.NewBlankHost(h.swarm, blankhost.WithEventBus(bus)); h.blank == nil {
		return errors.New("the libp2p host did not start")
	}
	h.swarm.Notify(&network.NotifyBundle{ConnectedF: h.connected, DisconnectedF: h.disconnected})
	h.Handle(helloProtocol, h.answer)
	h.Handle(packetProtocol, h.readers.serve)
	return nil
}

func (h *Host) addQUIC() error {
	t := &quicTransport{admission: h.admission, door: h.doors.quic, neighbour: h.neighbour}
	opts := append([]quicreuse.Option{
		quicreuse.ConnContext(t.arrive), quicreuse.VerifySourceAddress(t.mustProveAddress), guard(h.packets),
	}, h.cfg.QUIC...) // a simulated network's sockets replace guarded ones
	h.packets.sieved = guarded && !h.cfg.quicOnly()
	reset, token, err := quicKeys(h.cfg)
	if err != nil {
		return err
	}
	if h.quic, err = quicreuse.NewConnManager(reset, token, opts...); err != nil {
		return err
	}
	t.sockets = h.quic
	return h.swarm.AddTransport(t)
}

// quicKeys derives the same keys at each start of a node, so that after a crash its peers
// notice at once that their connections are gone.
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

// open listens, and opens the parts that need that.
func (h *Host) open(endpoints []endpoint) error {
	if err := h.listen(endpoints); err != nil {
		return err
	}
	if err := h.shareSockets(); err != nil {
		return err
	}
	h.refreshAddrs()
	if h.cfg.MDNS {
		h.lan = newDiscovery(h)
		h.lan.restart()
	}
	return nil
}

// shareSockets makes packets use the UDP ports that QUIC listens on, where they do not yet.
func (h *Host) shareSockets() error {
	listening := h.swarm.ListenAddresses()
	h.observed.listens(listening)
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
		if err := h.sockets.share(h.quic, at, h.packets.received); err != nil {
			return fmt.Errorf("cannot use the UDP address %s for both QUIC connections and cluster membership packets: %w", at, err)
		}
	}
	return nil
}

// Close closes all connections and waits until all goroutines of the host have ended.
func (h *Host) Close() error {
	h.closing.Do(func() {
		h.stop()
		h.wg.Wait()
		if h.lan != nil {
			h.lan.close()
		}
		h.packets.streams.close()
		h.sockets.close()
		var errs []error
		if h.blank != nil {
			errs = append(errs, h.blank.Close())
		} else if h.swarm != nil {
			errs = append(errs, h.swarm.Close())
		}
		if h.quic != nil {
			errs = append(errs, h.quic.Close())
		}
		if h.peers != nil {
			errs = append(errs, h.peers.Close())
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
func (h *Host) Libp2p() libp2phost.Host { return h.blank }

// Lag returns the meter by which the host extends its timeouts when this node is slow. Users of the host share it.
func (h *Host) Lag() *lag.Meter { return h.lag }

// ErrSelf is returned for this node's own ID.
var ErrSelf = errors.New("the peer ID is this node's own, and a node cannot connect to itself")

// Connect connects to a peer, unless there is a connection already, and returns
// when both sides have admitted each other. A peer that cannot be dialled is asked to dial this node, if any member
// can forward the request. errors.As finds
// [identity.WrongClusterError] when the secrets differ, identity.ExpiredError when
// the peer's certificate has expired, [RefusedError] when the peer refused this node.
func (h *Host) Connect(ctx context.Context, to peer.AddrInfo) error {
	if to.ID == h.ID() {
		return ErrSelf
	}
	h.Learn(to.ID, to.Addrs)
	if len(h.with(to.ID)) > 0 {
		return nil
	}
	return h.reach(ctx, to.ID)
}

// OpenStream opens a stream to a peer, connecting first if needed. It does not
// wait for the other side: a peer without the protocol causes an error of the
// first read. The other side gets the stream with the first bytes written.
func (h *Host) OpenStream(ctx context.Context, to peer.ID, p protocol.ID) (network.Stream, error) {
	if err := h.Connect(ctx, peer.AddrInfo{ID: to}); err != nil {
		return nil, err
	}
	err := network.ErrNoConn
	for _, c := range h.with(to) {
		var s network.Stream
		if s, err = c.NewStream(ctx); err == nil {
			h.idle.used(c, time.Now())
			return lazily(s, p), nil
		}
	}
	return nil, fmt.Errorf("cannot open a %s stream to %s: %w", p, to, err)
}

// Handle registers f for the streams that peers open for the protocol. Each call of f has a goroutine of its own,
// and f closes or resets the stream. nil removes it.
func (h *Host) Handle(p protocol.ID, f func(network.Stream)) {
	if f == nil {
		h.blank.RemoveStreamHandler(p)
		return
	}
	h.blank.SetStreamHandler(p, func(s network.Stream) {
		h.idle.used(s.Conn(), time.Now())
		f(s)
	})
}

// SendPacket sends at most [MaxPacket] bytes to a peer, as a packet of a kind from
// 1 to [MaxKind]: as a datagram on QUIC's UDP port, or on a stream where UDP does
// not get through. It never blocks. An error means that the packet was
// not sent; nil does not mean that it was. The caller may reuse the bytes afterwards.
// Datagrams are neither encrypted nor signed here.
func (h *Host) SendPacket(to peer.ID, kind byte, b []byte) error {
	return h.packets.send(to, kind, b)
}

// HandlePackets registers f for the packets of a kind from 1 to [MaxKind]; nil removes it.
// f is called from several goroutines, must not block and may keep b. Datagrams
// beyond the allowed rate of their source are dropped before. It panics
// for other kinds.
func (h *Host) HandlePackets(kind byte, f func(from Source, b []byte)) {
	if kind == 0 || kind > MaxKind {
		panic(fmt.Sprintf("host: kind %d of packets is not in 1..%d", kind, MaxKind))
	}
	h.packets.handle(kind, f)
}

// Heard reports that a datagram from the address was genuine and from the
// peer: UDP works, and the peer is there. Packets to it go there from now on.
func (h *Host) Heard(id peer.ID, from netip.AddrPort) { h.packets.heard(id, from) }

// Doubt reports that a peer did not answer a packet in time. The host checks whether UDP still reaches
// the peer.
func (h *Host) Doubt(id peer.ID) { h.packets.suspect(id) }

// PacketsOver returns the present way of packets to a peer: "udp" or "stream".
func (h *Host) PacketsOver(id peer.ID) string { return h.packets.over(id) }

// Unreached reports whether a peer cannot be reached at present: neither by datagrams, nor by a connection
// in either direction.
func (h *Host) Unreached(id peer.ID) bool {
	return h.packets.over(id) == "stream" && len(h.with(id)) == 0 && h.packets.streams.unreached(id)
}

// learnedLife is how long addresses are kept; gossip renews or forgets them.
const learnedLife = 24 * time.Hour

// Learn adds addresses of a peer, at most 16 of them. A peer ID at
// the end of an address is ignored.
func (h *Host) Learn(id peer.ID, addrs []ma.Multiaddr) { h.learn(id, addrs, nil) }

// learn is Learn for addresses that the peer has named on a connection; nil: on none. A node that was killed and has returned at another port leaves
// connections behind that look alive for long. So they are tested when the peer has a new address.
func (h *Host) learn(id peer.ID, addrs []ma.Multiaddr, on network.Conn) {
	if id == h.ID() || len(addrs) == 0 {
		return
	}
	addrs = addrs[:min(len(addrs), maxAddrs)]
	plain := make([]ma.Multiaddr, 0, len(addrs))
	for _, a := range addrs {
		if t, _ := peer.SplitAddr(a); t != nil {
			plain = append(plain, t)
		}
	}
	fresh := h.packets.learn(id, plain)
	if fresh && slices.ContainsFunc(h.with(id), func(c network.Conn) bool { return c != on }) {
		h.summoned(id)
	}
	h.taken.named(id, plain)
	h.dials.reset(id)
	if h.packets.knows(id) { // which bounds the peers by maxPeers
		h.peers.AddAddrs(id, plain, learnedLife)
	}
}

// Forget drops a peer's addresses, its path for packets, and its page
// in the book. Connections stay.
func (h *Host) Forget(id peer.ID) {
	h.packets.forget(id)
	h.packets.streams.note(id, nil)
	h.peers.ClearAddrs(id)
	h.taken.forget(id)
	h.dials.reset(id)
	h.book.forget(id)
}

// Known returns the peers in the address book, from before a restart as
// well, with the addresses that worked last; the peer met last comes first.
func (h *Host) Known() []peer.AddrInfo { return h.book.known() }

// reachable reports whether a stream to the peer may be possible.
func (h *Host) reachable(id peer.ID) bool {
	return h.swarm.Connectedness(id) == network.Connected || len(h.peers.Addrs(id)) > 0
}
