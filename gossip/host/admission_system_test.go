//go:build system

package host

import (
	"crypto/x509"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	libp2ptls "github.com/libp2p/go-libp2p/p2p/security/tls"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/testbed/steady"
)

// overBoth runs a test over QUIC and over TCP.
func overBoth(t *testing.T, f func(t *testing.T, transport string)) {
	for _, transport := range []string{"quic-v1", "tcp"} {
		t.Run(transport, func(t *testing.T) { f(t, transport) })
	}
}

// logging gives a host a logbook.
func logging(l *logbook) func(*Config) { return func(c *Config) { c.Logger = l.logger() } }

// refused requires that the member has no connection and has counted the reason.
func refused(t *testing.T, member *Host, why Reason, log *logbook) {
	t.Helper()
	line := log.wait(t, "reason="+string(why))
	if !strings.Contains(line, "level=WARN") || !strings.Contains(line, "from=127.0.0.1:") {
		t.Errorf("logged %s", line)
	}
	s := member.Stats()
	if s.Connections != 0 || s.Admitted != 0 || s.Refused[why] == 0 {
		t.Errorf("%+v", s)
	}
}

// present makes the host present a certificate of the test's choice.
func present(t *testing.T, h *Host, template *x509.Certificate) {
	t.Helper()
	id, err := libp2ptls.NewIdentity(h.cfg.Identity.Key(), libp2ptls.WithCertTemplate(template))
	if err != nil {
		t.Fatal(err)
	}
	h.admission.mu.Lock()
	defer h.admission.mu.Unlock()
	h.admission.tlsIdentity, h.admission.validFrom, h.admission.renewAt = id, time.Time{}, time.Now().Add(time.Hour)
}

func TestWrongSecretIsToldToBothSides(t *testing.T) {
	overBoth(t, func(t *testing.T, transport string) {
		log := newLogbook()
		member := start(t, logging(log))
		joiner := start(t, func(c *Config) { c.Secret = identity.Secret(seed(7)) })
		err := joiner.Connect(within(t, patience), only(transport, info(member)))
		var wrong *identity.WrongClusterError
		if !errors.As(err, &wrong) {
			t.Fatalf("the joiner was told: %v", err)
		}
		theirs, ours := secret.Cluster().ID(), identity.Secret(seed(7)).Cluster().ID()
		if wrong.Theirs != theirs || wrong.Ours != ours {
			t.Errorf("%+v", wrong)
		}
		refused(t, member, WrongCluster, log)
		if line := log.with("wrong-cluster")[0]; !strings.Contains(line, ours) {
			t.Errorf("the member's log does not name the peer: %s", line)
		}
		if s := joiner.Stats(); s.Connections != 0 || s.Refused[WrongCluster] == 0 {
			t.Errorf("the joiner: %+v", s)
		}
	})
}

func TestNoCertificateIsRefused(t *testing.T) {
	t.Parallel()
	overBoth(t, func(t *testing.T, transport string) {
		log := newLogbook()
		member, stranger := start(t, logging(log)), start(t)
		template := certificateTemplate(identity.Certificate{})
		template.ExtraExtensions = nil
		present(t, stranger, template)
		err := stranger.Connect(within(t, patience), only(transport, info(member)))
		var told *RefusedError
		if !errors.As(err, &told) || told.Peer != member.ID() {
			t.Errorf("the stranger was told: %v", err)
		}
		refused(t, member, NoCertificate, log)

		// And the other way round: a member dials a stranger.
		if err := member.Connect(within(t, patience), only(transport, info(stranger))); !errors.Is(err, ErrNoCertificate) {
			t.Errorf("the member was told: %v", err)
		}
	})
}

func TestExpiredCertificateIsRefused(t *testing.T) {
	t.Parallel()
	overBoth(t, func(t *testing.T, transport string) {
		log := newLogbook()
		member, late := start(t, logging(log)), start(t)
		day := 24 * time.Hour
		old := secret.Issue(late.ID(), time.Now().Add(-30*day), time.Now().Add(-day-time.Hour))
		present(t, late, certificateTemplate(old))
		err := late.Connect(within(t, patience), only(transport, info(member)))
		var told *RefusedError
		if !errors.As(err, &told) {
			t.Errorf("the late one was told: %v", err)
		}
		refused(t, member, Expired, log)
		var expired *identity.ExpiredError
		if err := member.Connect(within(t, patience), only(transport, info(late))); !errors.As(err, &expired) {
			t.Errorf("the member was told: %v", err)
		}

		// A day of slack: clocks are wrong.
		slack := secret.Issue(late.ID(), time.Now().Add(-30*day), time.Now().Add(-day+time.Hour))
		present(t, late, certificateTemplate(slack))
		connect(t, late, only(transport, info(member)))
	})
}

// A node with a wrong clock is refused with an error that names the clock, on
// both sides, and is admitted once its clock is right, without a restart.
func TestWrongClockIsTold(t *testing.T) {
	overBoth(t, func(t *testing.T, transport string) {
		var clock atomicTime
		clock.set(time.Unix(3600, 0)) // a Raspberry Pi just after power on
		member := start(t)
		pi := start(t, func(c *Config) { c.Now = clock.get })
		err := pi.Connect(within(t, patience), only(transport, info(member)))
		var expired *identity.ExpiredError
		if !errors.As(err, &expired) || !strings.Contains(err.Error(), "1970-01-01T01:00:00Z; check the clocks") {
			t.Fatalf("told: %v", err)
		}
		clock.set(time.Now())
		connect(t, pi, only(transport, info(member)))
	})
}

// Expiry is checked when a connection begins, and at no other time; and a node
// renews its own certificate by itself.
func TestExpiryNeverEndsALiveChannel(t *testing.T) {
	overBoth(t, func(t *testing.T, transport string) {
		var clock atomicTime
		clock.set(time.Now())
		mine := func(c *Config) { c.Now, c.CertLifetime = clock.get, 24*time.Hour }
		a, b, c := start(t, mine), start(t, mine), start(t, mine)
		serveEcho(b)
		connect(t, a, only(transport, info(b)))
		channel := a.swarm.ConnsToPeer(b.ID())[0]
		first := a.admission.tlsIdentity

		clock.set(clock.get().Add(60 * 24 * time.Hour))
		says(t, a, b.ID(), "the certificates expired weeks ago")
		if conns := a.swarm.ConnsToPeer(b.ID()); len(conns) != 1 || conns[0] != channel {
			t.Errorf("connections: %v", conns)
		}
		connect(t, a, only(transport, info(c)))
		if a.admission.tlsIdentity == first {
			t.Error("the certificate was not renewed")
		}
		if channel.IsClosed() {
			t.Error("renewal closed a channel")
		}
	})
}

func TestCertificateOfAnotherPeerIsRefused(t *testing.T) {
	overBoth(t, func(t *testing.T, transport string) {
		log := newLogbook()
		member, thief, victim := start(t, logging(log)), start(t), start(t)
		stolen := secret.Issue(victim.ID(), time.Now(), time.Now().Add(time.Hour))
		present(t, thief, certificateTemplate(stolen))
		if err := thief.Connect(within(t, patience), only(transport, info(member))); err == nil {
			t.Error("the thief got in")
		}
		refused(t, member, NotForPeer, log)
	})
}

func TestForgedCertificateIsRefused(t *testing.T) {
	overBoth(t, func(t *testing.T, transport string) {
		log := newLogbook()
		member, forger := start(t, logging(log)), start(t)
		b := secret.Issue(forger.ID(), time.Now(), time.Now().Add(time.Hour)).Marshal()
		b[len(b)-1] ^= 1
		template := certificateTemplate(identity.Certificate{})
		template.ExtraExtensions[0].Value = b
		present(t, forger, template)
		if err := forger.Connect(within(t, patience), only(transport, info(member))); err == nil {
			t.Error("the forger got in")
		}
		refused(t, member, Forged, log)
	})
}

// A node at a peer's address has to prove that it is that peer.
func TestAnotherMemberAtTheAddressIsRefused(t *testing.T) {
	overBoth(t, func(t *testing.T, transport string) {
		a, b, c := start(t), start(t), start(t)
		wrong := peer.AddrInfo{ID: c.ID(), Addrs: only(transport, info(b)).Addrs}
		if err := a.Connect(within(t, patience), wrong); err == nil {
			t.Error("one member passed for another")
		}
		if n := len(a.swarm.Conns()); n != 0 {
			t.Errorf("%d connections", n)
		}
		// The dialler is a member with an old address, which is no reason for a warning.
		steady.Until(t, "the handshake has ended", func() bool { return len(b.Stats().Refused) > 0 })
		if refused := b.Stats().Refused; refused[NotFilch] > 0 {
			t.Errorf("a member was taken for another program: %v", refused)
		}
	})
}

// TestRenewalFollowsTheClockThatOthersSee: a certificate that was made with a wrong clock is replaced once the clock is
// set, which a monotonic reading would not show; and one made on a clock ahead of the others' is valid for them.
func TestRenewalFollowsTheClockThatOthersSee(t *testing.T) {
	h := start(t)
	if _, err := h.admission.currentIdentity(); err != nil {
		t.Fatal(err)
	}
	if at := h.admission.renewAt; at != at.Round(0) {
		t.Errorf("renewed at %v, by the time since the start of the process", at)
	}
	now := time.Now()
	h.admission.now = func() time.Time { return now.Add(10 * 24 * time.Hour) }
	h.admission.tlsIdentity = nil
	id, err := h.admission.currentIdentity()
	if err != nil {
		t.Fatal(err)
	}
	conf, _ := id.ConfigForPeer("")
	h.admission.now = time.Now
	if err := h.admission.verifyPeer(conf.Certificates[0].Certificate[0], h.cfg.Identity.Key().GetPublic()); err != nil {
		t.Errorf("a member with a clock ten days ahead is refused: %v", err)
	}
}

// TestCrowdedIsNotRefused: a listener from which no connection is accepted refuses the later ones, and their nodes
// recognise that they may try again.
func TestCrowdedIsNotRefused(t *testing.T) {
	hub := start(t)
	transport := &quicTransport{sockets: hub.quicConns, admission: hub.admission, handshakes: hub.handshakeLimiters.quicConns, isMemberAddr: hub.isMemberAddr}
	l, err := transport.Listen(ma.StringCast("/ip4/127.0.0.1/udp/0/quic-v1"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ctx := within(t, patience)
	var last network.Conn
	for range 20 { // libp2p keeps 16
		from := start(t)
		from.Learn(hub.ID(), []ma.Multiaddr{l.Multiaddr()})
		if last, err = from.swarm.DialPeer(ctx, hub.ID()); err != nil {
			break // on a busy machine the answer comes before the dial is over
		}
	}
	if err != nil {
		if !isAcceptQueueFull(err) {
			t.Errorf("one of 20 was told %v", err)
		}
		return
	}
	s, err := last.NewStream(ctx)
	if err == nil {
		_, err = s.Read(make([]byte, 1))
	}
	if !isAcceptQueueFull(err) {
		t.Errorf("the last of 20 was told %v", err)
	}
}
