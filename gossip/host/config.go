package host

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"

	"github.com/filchsched/filch/gossip/identity"
)

// DefaultCertLifetime is how long a membership certificate is valid. Nodes issue
// their own and renew them after two thirds of it.
const DefaultCertLifetime = 30 * 24 * time.Hour

// minCertLifetime is the shortest allowed Config.CertLifetime. A very short lifetime would need a new signature for
// every handshake.
const minCertLifetime = time.Minute

// Config is the configuration of a Host. Identity and Secret are required. If the other fields are zero, the Host dials
// peers but does not listen.
type Config struct {
	Identity identity.Identity
	Secret   identity.Secret
	// Keyring holds the cluster's secrets, with Secret as the current one. If it is nil, Secret is the only one. Rekey
	// replaces it.
	Keyring *identity.Keyring

	// Listen lists the addresses to listen on, as HOST:PORT, for both UDP and TCP. An empty HOST means every address of
	// the machine, and [Private] means those that the Internet does not route. All entries with port 0 share one port
	// that is free for both UDP and TCP. If Listen is empty, the host only dials.
	Listen []string
	// MDNS announces this node to members in the local network, by the cluster's
	// public ID, and searches for others; see Found. It needs Listen.
	MDNS bool
	// Metered says that the node pays for its traffic. It then waits longer after a dial has timed out.
	Metered bool
	// BookFile is the path of the address book, which remembers peers across restarts. If it is empty, nothing is
	// saved.
	BookFile string
	// NoUDP disables QUIC and datagrams.
	NoUDP bool
	// Urgent lists the protocols that carry heartbeats. Their streams never move to a TCP connection of their own.
	Urgent []protocol.ID

	Logger *slog.Logger     // if nil, nothing is logged
	Now    func() time.Time // the wall clock for certificates and logs; time.Now if nil

	// CertLifetime is how long this node's certificates are valid. If it is 0, DefaultCertLifetime is used.
	CertLifetime time.Duration

	// QUIC holds options with which tests put the host on a simulated network. That network has no TCP, so the host
	// then uses only QUIC, and Listen names the simulated address.
	QUIC []quicreuse.Option
}

func (c Config) quicOnly() bool { return len(c.QUIC) > 0 }

func (c Config) withDefaults() (Config, error) {
	switch {
	case c.Identity.Key() == nil:
		return c, errors.New("host: Config.Identity is missing")
	case c.Secret.IsZero():
		return c, errors.New("host: Config.Secret is missing")
	case c.CertLifetime != 0 && c.CertLifetime < minCertLifetime:
		return c, fmt.Errorf("host: Config.CertLifetime is %v, less than %v", c.CertLifetime, minCertLifetime)
	}
	if c.Keyring == nil {
		c.Keyring = identity.NewKeyring(c.Secret)
	}
	if c.CertLifetime == 0 {
		c.CertLifetime = DefaultCertLifetime
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	return c, nil
}

// Stats holds a host's counters since it started, and its current numbers of connections.
type Stats struct {
	Admitted    uint64            // connections admitted, inbound and outbound
	Refused     map[Reason]uint64 // connections refused, inbound and outbound
	Connections int               // connections that are open now
	Bypasses    int               // TCP connections that each carry a busy stream now
	Pending     int               // inbound connections that are in the TLS handshake now

	// These fields count packets and their bytes. The bytes include the packet's kind and framing, but not the headers
	// of IP, UDP or streams.
	SentDatagrams, SentOnStreams uint64
	GotDatagrams, GotOnStreams   uint64
	SentBytes, GotBytes          uint64
	ProbesAnswered               uint64
	// Summoned counts how often this node asked a peer to dial it, and Called how often it dialled at a peer's request.
	Summoned, Called uint64

	Dropped Drops
}

// Drops counts packets that were dropped, by reason.
type Drops struct {
	Limited   uint64 // packets received above the rate limit of their source
	Unknown   uint64 // packets received with a kind that has no handler
	Oversized uint64 // packets that were longer than MaxPacket, or empty
	BadProbe  uint64 // tests of the UDP path from non-members or for another node, and late answers
	QueueFull uint64 // packets not sent because the peer's send queue was full
	NoPath    uint64 // packets not sent because the peer could not be reached
}

// Stats returns the current counts. The caller may modify the returned map.
func (h *Host) Stats() Stats {
	c := &h.packets.counts
	return Stats{
		Admitted:       h.admittedCount.Load(),
		Refused:        h.refusals.snapshot(),
		Connections:    len(h.swarm.Conns()),
		Bypasses:       h.bypassCount(),
		Pending:        h.handshakeLimiters.tcp.pendingCount() + h.handshakeLimiters.quicConns.pendingCount(),
		SentDatagrams:  c.sentUDP.Load(),
		SentOnStreams:  c.sentStream.Load(),
		GotDatagrams:   c.gotUDP.Load(),
		GotOnStreams:   c.gotStream.Load(),
		SentBytes:      c.sentBytes.Load(),
		GotBytes:       c.gotBytes.Load(),
		ProbesAnswered: c.probesAnswered.Load(),
		Summoned:       c.dialBacksRequested.Load(),
		Called:         c.dialBacksMade.Load(),
		Dropped: Drops{
			Limited:   c.rateLimited.Load(),
			Unknown:   c.unknownKind.Load(),
			Oversized: c.oversized.Load(),
			BadProbe:  c.badProbe.Load(),
			QueueFull: c.queueFull.Load(),
			NoPath:    c.noPath.Load(),
		},
	}
}
