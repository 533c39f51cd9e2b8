package identity

import (
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// Slack is how long before its start and after its expiry a certificate is still accepted, to allow for wrong clocks.
const Slack = 24 * time.Hour

// Certificate proves that a peer is a member of a cluster for a time. The zero
// Certificate is not valid for any peer.
type Certificate struct {
	cluster               Cluster // the cluster that claims to have signed the certificate; Verify checks that
	id                    peer.ID
	validFrom, validUntil int64 // the certificate's period of validity, in Unix seconds
	signature             [ed25519.SignatureSize]byte
}

const (
	certificateVersion = 1
	// certificateSignaturePrefix keeps signatures of certificates distinct from signatures of
	// other data with the same key.
	certificateSignaturePrefix = "filch 1 membership certificate:"
	// maxPeerIDLen limits the length of an encoded peer ID, in bytes. An Ed25519 peer ID has 38.
	maxPeerIDLen = 64
	// MaxCertificate bounds a certificate's encoding, in bytes.
	MaxCertificate = 1 + ed25519.PublicKeySize + 1 + maxPeerIDLen + 8 + 8 + ed25519.SignatureSize
)

// ErrForged is returned for a certificate that was not signed with the key of the cluster
// that it names.
var ErrForged = errors.New("the membership certificate's signature is wrong")

// ErrMalformed is returned for bytes that are not a membership certificate of a supported version.
var ErrMalformed = errors.New("malformed membership certificate")

// WrongClusterError reports that a peer belongs to another cluster than this node:
// the two were started with different secrets.
type WrongClusterError struct {
	Theirs, Ours string // the IDs of the peer's cluster and of this node's; Theirs is empty if unknown
}

// Error describes the mismatch and how to fix it.
func (e *WrongClusterError) Error() string {
	if e.Theirs == "" {
		return fmt.Sprintf("not a member of this cluster (%s): the secrets differ; start both nodes with the same join string", e.Ours)
	}
	return fmt.Sprintf("not a member of this cluster: it belongs to cluster %s, and this node to %s; start both nodes with the same join string", e.Theirs, e.Ours)
}

// ExpiredError reports that a certificate is not valid now, by more than [Slack].
type ExpiredError struct {
	From, Until time.Time // the certificate's period of validity
	Now         time.Time // the time on this machine's clock
}

// Error gives the period of validity and the local time, and advises checking the clocks.
func (e *ExpiredError) Error() string {
	format := func(t time.Time) string { return t.UTC().Format(time.RFC3339) }
	what := "has expired"
	if e.Now.Before(e.From) {
		what = "is not valid yet"
	}
	return fmt.Sprintf("the membership certificate %s: it is valid from %s until %s, and this machine's time is %s; check the clocks of both machines",
		what, format(e.From), format(e.Until), format(e.Now))
}

// NotForPeerError reports that a certificate was issued for another peer than the
// one that presented it.
type NotForPeerError struct {
	Issued, Presented peer.ID // the peer named in the certificate, and the peer that showed it
}

// Error names both peers.
func (e *NotForPeerError) Error() string {
	return fmt.Sprintf("the membership certificate was issued for %s, but presented by %s", e.Issued, e.Presented)
}

// Issue makes a certificate for id, valid from one time until another, rounded
// down to seconds. It panics if id is empty or longer than a peer ID can be.
func (s Secret) Issue(id peer.ID, from, until time.Time) Certificate {
	if id == "" || len(id) > maxPeerIDLen {
		panic(fmt.Sprintf("identity: a certificate for a peer ID of %d bytes", len(id)))
	}
	key := s.signingKey()
	c := Certificate{id: id, validFrom: from.Unix(), validUntil: until.Unix()}
	copy(c.cluster.key[:], key.Public().(ed25519.PublicKey))
	copy(c.signature[:], ed25519.Sign(key, c.signedBytes()))
	return c
}

// Verify checks that the certificate makes id a member of cluster at the time now. It returns nil, or the first of
// these errors that applies: a [*WrongClusterError], a [*NotForPeerError], [ErrForged] or an [*ExpiredError].
func (c Certificate) Verify(cluster Cluster, id peer.ID, now time.Time) error {
	switch {
	case c.cluster != cluster || cluster == Cluster{}:
		return &WrongClusterError{Theirs: c.cluster.ID(), Ours: cluster.ID()}
	case c.id != id || id == "":
		return &NotForPeerError{Issued: c.id, Presented: id}
	case !ed25519.Verify(cluster.Key(), c.signedBytes(), c.signature[:]):
		return ErrForged
	case now.Before(c.From().Add(-Slack)) || now.After(c.Until().Add(Slack)):
		return &ExpiredError{From: c.From(), Until: c.Until(), Now: now}
	}
	return nil
}

// Peer returns the peer that the certificate was issued for.
func (c Certificate) Peer() peer.ID { return c.id }

// Cluster returns the cluster that the certificate names; only Verify checks
// that claim.
func (c Certificate) Cluster() Cluster { return c.cluster }

// From returns the beginning of the certificate's validity.
func (c Certificate) From() time.Time { return time.Unix(c.validFrom, 0) }

// Until returns the end of the certificate's validity.
func (c Certificate) Until() time.Time { return time.Unix(c.validUntil, 0) }

// Marshal returns the encoding that [ParseCertificate] reads, at most
// [MaxCertificate] bytes. Nothing in it is secret.
func (c Certificate) Marshal() []byte { return append(c.body(), c.signature[:]...) }

// body encodes everything but the signature: the version, cluster, peer ID and period of validity.
func (c Certificate) body() []byte {
	b := append(make([]byte, 0, MaxCertificate), certificateVersion)
	b = append(b, c.cluster.key[:]...)
	b = append(b, byte(len(c.id)))
	b = append(b, c.id...)
	b = binary.BigEndian.AppendUint64(b, uint64(c.validFrom))
	return binary.BigEndian.AppendUint64(b, uint64(c.validUntil))
}

// signedBytes returns the bytes that the signature covers.
func (c Certificate) signedBytes() []byte {
	return append([]byte(certificateSignaturePrefix), c.body()...)
}

// ParseCertificate decodes the output of Marshal. It checks only the format, and its errors wrap [ErrMalformed]. Unlike
// filch's other decoders, it refuses trailing bytes, so that a restriction added by a later version is never ignored.
func ParseCertificate(b []byte) (Certificate, error) {
	const fixed = 1 + ed25519.PublicKeySize + 1 // the bytes before the peer ID
	var c Certificate
	switch {
	case len(b) > MaxCertificate || len(b) < fixed:
		return Certificate{}, fmt.Errorf("%w: the certificate is too short or too long (%d bytes)", ErrMalformed, len(b))
	case b[0] != certificateVersion:
		return Certificate{}, fmt.Errorf("%w: the certificate has format version %d, but this release of filch reads only version %d", ErrMalformed, b[0], certificateVersion)
	}
	copy(c.cluster.key[:], b[1:])
	n := int(b[fixed-1])
	rest := b[fixed:]
	if n == 0 || n > maxPeerIDLen || len(rest) != n+8+8+ed25519.SignatureSize {
		return Certificate{}, fmt.Errorf("%w: the certificate is truncated or damaged (total length %d bytes, peer ID length %d bytes)", ErrMalformed, len(b), n)
	}
	id, err := peer.IDFromBytes(rest[:n])
	if err != nil {
		return Certificate{}, fmt.Errorf("%w: the peer ID is invalid: %v", ErrMalformed, err)
	}
	c.id = id
	c.validFrom = int64(binary.BigEndian.Uint64(rest[n:]))
	c.validUntil = int64(binary.BigEndian.Uint64(rest[n+8:]))
	copy(c.signature[:], rest[n+16:])
	return c, nil
}
