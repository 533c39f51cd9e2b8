package host

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"

	"github.com/filchsched/filch/gossip/identity"
)

// DefaultCertLifetime is how long a membership certificate is valid. Nodes issue
// their own and renew them after two thirds of it.
const DefaultCertLifetime = 30 * 24 * time.Hour

// minCertLifetime limits the cost of a wrong configuration: a short lifetime would need a signature for
// every handshake.
const minCertLifetime = time.Minute

// Config is the configuration of a Host. Identity and Secret are required. The zero value of the
// rest is a Host that does not listen, and dials.
type Config struct {
	Identity identity.Identity
	Secret   identity.Secret
	// Keyring has the Secret as its present one. nil: the cluster has no other. Rekey replaces it.
	Keyring *identity.Keyring

	// Listen is where to listen, each as HOST:PORT, on UDP and TCP. An empty host is
	// every address of the machine, and [Private] those that the Internet does not route. Port 0 is one number that is free on both, the same for all
	// endpoints that have 0. Empty: the host does not listen and only dials.
	Listen []string
	// MDNS announces this node to members in the local network, by the cluster's
	// public ID, and searches for others; see Found. It needs Listen.
	MDNS bool
	// BookFile remembers peers on disk; "" for none.
	BookFile string
	// NoUDP disables QUIC and datagrams.
	NoUDP bool

	Logger *slog.Logger     // nil: no logging
	Now    func() time.Time // the wall clock, for certificates and logs; nil: time.Now

	// CertLifetime is how long a certificate of this node is valid; 0: DefaultCertLifetime.
	CertLifetime time.Duration

	// QUIC options put the host on a simulated network, which has no TCP: only QUIC is used
	// then, and Listen names the simulated address. For tests.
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

// Stats are counts since the start, and the present state.
type Stats struct {
	Admitted    uint64            // connections, both directions
	Refused     map[Reason]uint64 // connections, both directions
	Connections int               // now
	Pending     int               // connections in the handshake, now

	// Packets and their bytes with kind and framing, without IP, UDP and streams' headers.
	SentDatagrams, SentOnStreams uint64
	GotDatagrams, GotOnStreams   uint64
	SentBytes, GotBytes          uint64
	ProbesSent, ProbesAnswered   uint64
	Summoned, Called             uint64 // peers asked to dial this node, because they could not be dialled in time; peers dialled because they asked

	Dropped Drops
}

// Drops counts packets that were dropped, by reason.
type Drops struct {
	Limited   uint64 // above the allowed rate of their source
	Unknown   uint64 // of a kind without a handler
	Oversized uint64 // longer than MaxPacket, or empty
	BadProbe  uint64 // probes that no member sent, or for another node, or late answers
	QueueFull uint64 // to send, with a full queue
	NoPath    uint64 // to send, without a path to the peer
}

// Stats returns the counts; the maps are the caller's.
func (h *Host) Stats() Stats {
	c := &h.packets.counts
	return Stats{
		Admitted:       h.admittedCount.Load(),
		Refused:        h.refusals.snapshot(),
		Connections:    len(h.swarm.Conns()),
		Pending:        h.handshakeLimiters.tcp.pending() + h.handshakeLimiters.quicConns.pending(),
		SentDatagrams:  c.sentUDP.Load(),
		SentOnStreams:  c.sentStream.Load(),
		GotDatagrams:   c.gotUDP.Load(),
		GotOnStreams:   c.gotStream.Load(),
		SentBytes:      c.sentBytes.Load(),
		GotBytes:       c.gotBytes.Load(),
		ProbesSent:     c.probesSent.Load(),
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
