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

// certificateOID identifies the extension of a TLS certificate that holds the membership certificate. The arc 2.25 is
// free for any use. The last number spells "filc", and fits into the 31 bits that 32-bit machines can parse.
var certificateOID = asn1.ObjectIdentifier{2, 25, 0x66696c63}

// olderCertsOID identifies the extension that holds membership certificates issued with the cluster's older secrets,
// each preceded by a length byte. It is absent if the secret has never been rotated.
var olderCertsOID = asn1.ObjectIdentifier{2, 25, 0x66696c63, 1}

// alpn is the protocol that both sides offer in the TLS handshake. A peer with
// another protocol on our port fails here, before it sees a certificate.
const alpn = "filch/1"

// ErrNoCertificate is returned for a peer that presented a valid libp2p identity but no membership certificate, and so
// is not a filch node.
var ErrNoCertificate = errors.New("the peer presented no membership certificate; it is not a filch node, or runs an incompatible version")

// RefusedError reports that the peer refused this node, although the peer's own
// certificate is valid.
type RefusedError struct {
	Peer  peer.ID
	Cause error // a TLS alert from the peer
}

// Error advises checking the clocks, which are the remaining cause when both sides have the same secret.
func (e *RefusedError) Error() string {
	return fmt.Sprintf("%s refused this node's membership certificate (%v); check the clocks of both machines, and the peer's log", e.Peer, e.Cause)
}

// Unwrap returns the cause.
func (e *RefusedError) Unwrap() error { return e.Cause }

// admission presents this node's membership certificate in TLS handshakes, and checks the certificates of peers. Both
// sides of every connection, over QUIC and over TCP, get their tls.Config from it. So no data is sent to a peer, and
// none of its streams is accepted, before its certificate has been checked.
type admission struct {
	self         identity.Identity
	now          func() time.Time
	certLifetime time.Duration
	refusals     *refusalLog

	mu                   sync.Mutex // guards the fields below
	ring                 *identity.Keyring
	peersWithOtherSecret map[peer.ID]bool    // the admitted peers that have a different current cluster secret
	tlsIdentity          *libp2ptls.Identity // holds this node's current certificate; replaced, never modified
	validFrom            time.Time           // when this node's current membership certificate became valid
	renewAt              time.Time           // when to issue this node's next membership certificate
}

func newAdmission(cfg Config, r *refusalLog) *admission {
	return &admission{
		self: cfg.Identity, ring: cfg.Keyring,
		now: cfg.Now, certLifetime: cfg.CertLifetime, refusals: r,
	}
}

// currentIdentity returns the TLS identity for the next handshake. It renews the membership certificate in it when two
// thirds of its lifetime have passed, or when the clock has been set back to before its start. So renewal needs no
// timer, and does not affect existing connections.
func (a *admission) currentIdentity() (*libp2ptls.Identity, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	// Strip the monotonic reading, because peers compare the certificate's dates with wall clocks, which can be set.
	now := a.now().Round(0)
	if a.tlsIdentity != nil && now.Before(a.renewAt) && !now.Before(a.validFrom) {
		return a.tlsIdentity, nil
	}
	// Backdated, because peers' clocks may be behind.
	certs := a.ring.Certificates(a.self.ID(), now.Add(-a.certLifetime), now.Add(a.certLifetime))
	id, err := libp2ptls.NewIdentity(a.self.Key(), libp2ptls.WithCertTemplate(certificateTemplate(certs[0], certs[1:]...)))
	if err != nil {
		return nil, fmt.Errorf("cannot create a TLS certificate: %w", err)
	}
	a.tlsIdentity, a.validFrom, a.renewAt = id, certs[0].From(), now.Add(a.certLifetime*2/3)
	return id, nil
}

// issueCertificate issues a membership certificate that is valid for lifetime both before and after now, because the
// clocks of other members may be behind.
func issueCertificate(s identity.Secret, id peer.ID, now time.Time, lifetime time.Duration) identity.Certificate {
	return s.Issue(id, now.Add(-lifetime), now.Add(lifetime))
}

// certificateTemplate returns a template for a TLS certificate that embeds the membership certificates. It builds a new
// one each time, because libp2p modifies it. The template's own dates are wide enough for any clock, so that only the
// membership certificate expires.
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

// rekey replaces the keyring, which holds the cluster's current and older secrets. New handshakes use the new keyring.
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

// A handshakeResult holds the result of checking the peer in one TLS handshake. The handshake writes it, and the code
// that started the handshake reads it afterwards.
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

// An inboundPeer is a peer that has dialled this node and is still in the handshake.
type inboundPeer struct {
	addr      net.Addr
	onRefused func() // called when the peer's certificate is refused, so that the failure is counted once
}

// tlsConfig returns the configuration for one handshake, and the place where its result will be stored. When dialling,
// remote is the expected peer and from is nil. When accepting, remote is empty and from describes the peer.
//
// The accepting side aborts the handshake if the peer is not a member. The dialling side completes it, so that the peer
// gets this node's certificate and can log its ID. The caller must then check the result and close the connection.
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
			key = <-keys // checkKey has succeeded, so it has put the peer's key into the channel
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

// refusalLinger is how long a node keeps a refused connection open, so that the peer can check this node's certificate
// or receive the reason for the refusal.
const refusalLinger = time.Second

// verifyPeer checks the membership certificates inside a peer's TLS certificate. The caller has already verified that
// the TLS certificate belongs to the peer with the given public key.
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

// membershipCerts returns the membership certificates in a TLS certificate. The one for the peer's current secret is
// first.
func membershipCerts(cert *x509.Certificate) (shown []identity.Certificate, err error) {
	var texts [][]byte
	for _, ext := range cert.Extensions {
		switch {
		case ext.Id.Equal(certificateOID):
			texts = append([][]byte{ext.Value}, texts...)
		case ext.Id.Equal(olderCertsOID):
			for b := ext.Value; len(b) > 0 && len(texts) <= maxOlderCertsPerPeer; {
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

// maxOlderCertsPerPeer limits how many older membership certificates of one peer are checked.
const maxOlderCertsPerPeer = 32

// A Reason says why a connection was refused. Reasons are used as metric labels, so there are few of them.
type Reason string

// These are the reasons for refusing a connection.
const (
	WrongCluster  Reason = "wrong-cluster"  // the peer was started with another secret
	NoCertificate Reason = "no-certificate" // the peer is a libp2p node, but not a filch node
	Expired       Reason = "expired"        // the certificate has expired, or a clock is wrong
	NotForPeer    Reason = "not-for-peer"   // the peer showed another peer's certificate
	Forged        Reason = "forged"         // the certificate is malformed or has a wrong signature
	NotFilch      Reason = "not-filch"      // the peer used another protocol
	Abandoned     Reason = "abandoned"      // the peer closed the connection during an otherwise valid handshake
	Silent        Reason = "silent"         // the handshake timed out
	Crowded       Reason = "crowded"        // this node had too many handshakes in progress
	TooMany       Reason = "too-many"       // an admitted peer had too many connections
	Expelled      Reason = "expelled"       // the cluster's operator has expelled the peer
)

// reasonOf classifies an error from the check of a peer's membership certificate.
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

// refusalLogInterval is the minimum time between two log lines about connections that were refused for the same reason.
// A port scanner, or a node with an old secret that retries forever, must not fill the disk.
const refusalLogInterval = time.Minute

// A refusalLog counts refused connections. For each reason, it logs one refusal per [refusalLogInterval], with the
// number that it has suppressed. It is safe for concurrent use.
type refusalLog struct {
	log *slog.Logger
	now func() time.Time

	mu         sync.Mutex // guards the fields below
	counts     map[Reason]uint64
	lastLogged map[refusalLogKey]refusalLogState
}

// A refusalLogKey identifies a kind of log line about refused connections. Each kind has its own rate limit.
type refusalLogKey struct {
	reason Reason
	level  slog.Level
}

type refusalLogState struct {
	loggedAt   time.Time
	suppressed uint64 // how many refused connections were not logged since loggedAt
}

func newRefusalLog(log *slog.Logger, now func() time.Time) *refusalLog {
	return &refusalLog{log: log, now: now, counts: make(map[Reason]uint64), lastLogged: make(map[refusalLogKey]refusalLogState)}
}

// recordRefusal counts a refused connection, and logs a warning if from is not nil. Outbound connections pass nil,
// because the code that dialled gets the error instead.
func (r *refusalLog) recordRefusal(why Reason, from net.Addr, err error) {
	r.record(slog.LevelWarn, why, from, err)
}

// recordBenign counts a connection that failed in a way that is normal in a healthy cluster, and logs it at level
// Debug. Peers dial over QUIC and TCP at once, and abandon the slower dial in whatever state it is. A TCP connection is
// then closed, which counts as Abandoned, and a QUIC connection falls silent, which counts as Silent.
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
