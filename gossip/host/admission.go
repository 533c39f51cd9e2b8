package host

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	libp2ptls "github.com/libp2p/go-libp2p/p2p/security/tls"

	"github.com/filchsched/filch/gossip/identity"
)

// certificateOID marks the extension of a TLS certificate that holds the
// membership certificate. The arc 2.25 is free for any use; the number is
// "filc" and fits into 31 bits, as 32-bit machines need it.
var certificateOID = asn1.ObjectIdentifier{2, 25, 0x66696c63}

// olderCertsOID marks the extension with certificates of older secrets of the cluster, each behind its length in a byte. It is missing where the
// secret was never rotated.
var olderCertsOID = asn1.ObjectIdentifier{2, 25, 0x66696c63, 1}

// alpn is the protocol that both sides offer in the TLS handshake. A peer with
// another protocol on our port fails here, before it sees a certificate.
const alpn = "filch/1"

// ErrNoCertificate is returned for a peer that presented a valid libp2p identity without a
// membership certificate: it is no node of any cluster.
var ErrNoCertificate = errors.New("the peer presented no membership certificate; it is not a filch node, or runs an incompatible version")

// RefusedError reports that the peer refused this node, although the peer's own
// certificate is valid.
type RefusedError struct {
	Peer  peer.ID
	Cause error // a TLS alert from the peer
}

// Error includes what to do: with the same secret on both sides, wrong clocks are the remaining cause.
func (e *RefusedError) Error() string {
	return fmt.Sprintf("%s refused this node's membership certificate (%v); check the clocks of both machines, and the peer's log", e.Peer, e.Cause)
}

// Unwrap returns the cause.
func (e *RefusedError) Unwrap() error { return e.Cause }

// admission presents this node's membership certificate in TLS handshakes and
// checks those of others. Both sides of every connection, over QUIC and over
// TCP, take their tls.Config from here. So a peer gets no data, and no
// stream of it is accepted, before its certificate has been checked.
type admission struct {
	self         identity.Identity
	now          func() time.Time
	certLifetime time.Duration
	refusals     *refusalLog

	mu                   sync.Mutex // guards all below
	ring                 *identity.Keyring
	peersWithOtherSecret map[peer.ID]bool    // admitted peers whose present secret this node does not know; at most maxPeersWithOtherSecret
	tlsIdentity          *libp2ptls.Identity // holds the certificate below; replaced, never altered
	validFrom            time.Time           // beginning of the certificate's validity
	renewAt              time.Time           // when to issue the next one
}

func newAdmission(cfg Config, r *refusalLog) *admission {
	return &admission{
		self: cfg.Identity, ring: cfg.Keyring,
		now: cfg.Now, certLifetime: cfg.CertLifetime, refusals: r,
	}
}

// currentIdentity returns the TLS identity for the next handshake. It renews the membership
// certificate inside when two thirds of its life are over, or
// when the clock was set back before its beginning. So no timer is needed, and
// existing connections are not affected.
func (a *admission) currentIdentity() (*libp2ptls.Identity, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	// Without the monotonic reading: the certificate's dates are compared with clocks, and clocks are set.
	now := a.now().Round(0)
	if a.tlsIdentity != nil && now.Before(a.renewAt) && !now.Before(a.validFrom) {
		return a.tlsIdentity, nil
	}
	certs := a.ring.Certificates(a.self.ID(), now.Add(-a.certLifetime), now.Add(a.certLifetime)) // the clocks of other members may be behind this one's
	id, err := libp2ptls.NewIdentity(a.self.Key(), libp2ptls.WithCertTemplate(certificateTemplate(certs[0], certs[1:]...)))
	if err != nil {
		return nil, fmt.Errorf("cannot create a TLS certificate: %w", err)
	}
	a.tlsIdentity, a.validFrom, a.renewAt = id, certs[0].From(), now.Add(a.certLifetime*2/3)
	return id, nil
}

// issueCertificate makes a membership certificate that is valid for the lifetime before and after now: the clocks of other members may be
// behind this one's.
func issueCertificate(s identity.Secret, id peer.ID, now time.Time, lifetime time.Duration) identity.Certificate {
	return s.Issue(id, now.Add(-lifetime), now.Add(lifetime))
}

// certificateTemplate returns a new one each time, because libp2p adds to it. Its
// own dates include every clock: only the membership certificate expires.
func certificateTemplate(cert identity.Certificate, older ...identity.Certificate) *x509.Certificate {
	t := &x509.Certificate{
		SerialNumber:    big.NewInt(1),
		Subject:         pkix.Name{SerialNumber: "1"},
		NotBefore:       time.Date(1950, 1, 1, 0, 0, 0, 0, time.UTC),
		NotAfter:        time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC),
		ExtraExtensions: []pkix.Extension{{Id: certificateOID, Value: cert.Marshal()}},
	}
	var all []byte
	for _, c := range older {
		all = appendField(all, c.Marshal())
	}
	if len(all) > 0 {
		t.ExtraExtensions = append(t.ExtraExtensions, pkix.Extension{Id: olderCertsOID, Value: all})
	}
	return t
}

// rekey replaces the keyring. New handshakes use it.
func (a *admission) rekey(k *identity.Keyring) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if k.Cluster() != a.ring.Cluster() || len(k.Older()) != len(a.ring.Older()) {
		a.tlsIdentity = nil
	}
	a.ring = k
}

func (a *admission) keyring() *identity.Keyring {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.ring
}

// A verdict is the result of one handshake's check of the peer. The handshake
// writes it, and its starter reads it after the end.
type handshakeResult struct {
	mu  sync.Mutex
	key crypto.PubKey
	err error
}

func (v *handshakeResult) result() (crypto.PubKey, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.key, v.err
}

// A caller is a peer that dialled this node, during the handshake.
type inboundPeer struct {
	addr      net.Addr
	onRefused func() // called when the peer has been refused and counted
}

// tlsConfig returns the configuration of one handshake. remote is the expected peer,
// empty on the accepting side; from is the caller, nil on the dialling side.
//
// The accepting side ends the handshake when the peer is no member. The dialling
// side goes on, so that the other side gets its certificate and can log
// its ID; the caller of config checks the verdict afterwards, and closes.
func (a *admission) tlsConfig(remote peer.ID, from *inboundPeer) (*tls.Config, *handshakeResult, error) {
	id, err := a.currentIdentity()
	if err != nil {
		return nil, nil, err
	}
	conf, keys := id.ConfigForPeer(remote)
	conf.NextProtos = []string{alpn}
	checkKey := conf.VerifyPeerCertificate
	v := &handshakeResult{}
	conf.VerifyPeerCertificate = func(raw [][]byte, chains [][]*x509.Certificate) error {
		notKey := checkKey(raw, chains)
		member := notKey
		var key crypto.PubKey
		if notKey == nil {
			key = <-keys // there is one after checkKey without an error
			member = a.verifyPeer(raw[0], key)
		}
		v.mu.Lock()
		v.key, v.err = key, member
		v.mu.Unlock()
		if member == nil {
			return nil
		}
		if from == nil {
			a.refusals.recordRefusal(reasonOf(member), nil, member)
			return notKey
		}
		from.onRefused()
		a.refusals.recordRefusal(reasonOf(member), from.addr, member)
		return member
	}
	return conf, v, nil
}

// refusalLinger is how long a side that has refused the other as no member waits until
// the other has found the same, or has received the reason.
const refusalLinger = time.Second

// verifyPeer checks the membership certificate inside a TLS certificate. The TLS key has been
// verified as that of the peer with the public key.
func (a *admission) verifyPeer(raw []byte, key crypto.PubKey) error {
	id, err := peer.IDFromPublicKey(key)
	if err != nil {
		return err
	}
	cert, err := x509.ParseCertificate(raw)
	if err != nil {
		return err
	}
	shown, err := membershipCerts(cert)
	if err != nil {
		return err
	}
	ring := a.keyring()
	if err := ring.Admit(id, shown, a.now()); err != nil {
		return err
	}
	a.noteOtherSecret(id, shown[0].Cluster() != ring.Cluster())
	return nil
}

// membershipCerts returns the membership certificates in a TLS certificate, that of the present secret first.
func membershipCerts(cert *x509.Certificate) (shown []identity.Certificate, err error) {
	var texts [][]byte
	for _, ext := range cert.Extensions {
		switch {
		case ext.Id.Equal(certificateOID):
			texts = append([][]byte{ext.Value}, texts...)
		case ext.Id.Equal(olderCertsOID):
			for b := ext.Value; len(b) > 0 && len(texts) <= maxPeerCerts; {
				n := min(1+int(b[0]), len(b))
				texts = append(texts, b[1:n])
				b = b[n:]
			}
		}
	}
	if len(texts) == 0 {
		return nil, ErrNoCertificate
	}
	for _, text := range texts {
		c, err := identity.ParseCertificate(text)
		if err != nil {
			return nil, err
		}
		shown = append(shown, c)
	}
	return shown, nil
}

// maxPeerCerts bounds the certificates of one peer that are checked.
const maxPeerCerts = 32

// A Reason is why a connection was refused. It is a label of a metric, so there
// are few.
type Reason string

// The reasons for refusals.
const (
	WrongCluster  Reason = "wrong-cluster"  // started with another secret
	NoCertificate Reason = "no-certificate" // a libp2p node that is no filch node
	Expired       Reason = "expired"        // the certificate, or one of the clocks
	NotForPeer    Reason = "not-for-peer"   // another peer's certificate
	Forged        Reason = "forged"         // signature wrong, or malformed
	NotFilch      Reason = "not-filch"      // used another protocol
	Abandoned     Reason = "abandoned"      // closed before the end of the handshake, without any invalid data
	Silent        Reason = "silent"         // sent nothing, or not enough, in time
	Crowded       Reason = "crowded"        // too many unadmitted connections at once
	TooMany       Reason = "too-many"       // an admitted peer with too many connections
	Expelled      Reason = "expelled"       // by the cluster's operator
)

// reasonOf returns the reason for an error of admission.
func reasonOf(err error) Reason {
	var wrong *identity.WrongClusterError
	var expired *identity.ExpiredError
	var other *identity.NotForPeerError
	switch {
	case errors.Is(err, identity.ErrExpelled):
		return Expelled
	case errors.As(err, &wrong):
		return WrongCluster
	case errors.As(err, &expired):
		return Expired
	case errors.As(err, &other):
		return NotForPeer
	case errors.Is(err, ErrNoCertificate):
		return NoCertificate
	case errors.Is(err, identity.ErrForged), errors.Is(err, identity.ErrMalformed):
		return Forged
	}
	return NotFilch
}

// refusalLogInterval is how often one reason is logged. A scanner, or a node with an old
// secret that retries for ever, must not fill a disk.
const refusalLogInterval = time.Minute

// refusalLog counts refused connections, and logs the first of each reason within
// [refusalLogInterval] with the number of those that were not logged. Safe for concurrent use.
type refusalLog struct {
	log *slog.Logger
	now func() time.Time

	mu         sync.Mutex // guards all below
	counts     map[Reason]uint64
	lastLogged map[refusalLogKey]refusalLogState
}

// A line is the state of one kind of log line.
type refusalLogKey struct {
	reason Reason
	level  slog.Level
}

type refusalLogState struct {
	loggedAt   time.Time
	suppressed uint64 // since the last one
}

func newRefusalLog(log *slog.Logger, now func() time.Time) *refusalLog {
	return &refusalLog{log: log, now: now, counts: make(map[Reason]uint64), lastLogged: make(map[refusalLogKey]refusalLogState)}
}

// recordRefusal counts a refusal, and logs it if from is not nil: where this node has dialled,
// its caller gets the error instead.
func (r *refusalLog) recordRefusal(why Reason, from net.Addr, err error) {
	r.record(slog.LevelWarn, why, from, err)
}

// recordBenign counts a connection that failed in a way that is normal in a healthy cluster, and
// logs it at Debug. Peers are dialled over QUIC and TCP at once, and the slower dial
// is given up in any state. TCP is closed then, which makes it Abandoned;
// QUIC falls silent, which makes it Silent.
func (r *refusalLog) recordBenign(why Reason, from net.Addr, err error) {
	r.record(slog.LevelDebug, why, from, err)
}

func (r *refusalLog) record(level slog.Level, why Reason, from net.Addr, err error) {
	r.mu.Lock()
	r.counts[why]++
	if from == nil {
		r.mu.Unlock()
		return
	}
	kind := refusalLogKey{why, level}
	last, seen := r.lastLogged[kind]
	now := r.now()
	if seen && now.Sub(last.loggedAt) < refusalLogInterval && !now.Before(last.loggedAt) {
		last.suppressed++
		r.lastLogged[kind] = last
		r.mu.Unlock()
		return
	}
	r.lastLogged[kind] = refusalLogState{loggedAt: now}
	r.mu.Unlock()
	r.log.LogAttrs(context.Background(), level, "refused a connection",
		slog.String("reason", string(why)), slog.String("from", from.String()),
		slog.Any("error", err), slog.Uint64("suppressed", last.suppressed))
}

func (r *refusalLog) snapshot() map[Reason]uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := make(map[Reason]uint64, len(r.counts))
	for why, n := range r.counts {
		m[why] = n
	}
	return m
}
