package identity

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"io"
	"log/slog"
)

// KeySize is the length of a secret and of the keys derived from it, in bytes.
const KeySize = 32

// Secret is the shared secret of a cluster's members: 32 random bytes.
// Printing or logging it shows a placeholder; [Secret.Encode] is the way to
// write it down. The zero Secret belongs to no cluster. Comparing secrets with ==
// takes a time that depends on them; use [Secret.Equal].
type Secret [KeySize]byte

// These are the HKDF labels of the derived keys. Nodes with different labels cannot form a cluster.
const (
	gossipKeyLabel  = "filch 1 gossip encryption"
	newsKeyLabel    = "filch 1 news encryption"
	signingKeyLabel = "filch 1 membership signing"
)

// NewSecret makes the secret of a new cluster.
func NewSecret() Secret {
	var s Secret
	rand.Read(s[:]) // never fails: crypto/rand ends the process instead
	return s
}

// ParseSecret reads the output of [Secret.Encode]. White space and case do not
// matter. The error is one of [ErrTruncated], [ErrTyped], [ErrTextVersion] and
// [ErrTextKind], wrapped, and contains nothing of the text.
func ParseSecret(text string) (Secret, error) {
	s, _, err := ParsePinnedSecret(text)
	return s, err
}

// ParsePinnedSecret is like ParseSecret for the output of [Secret.EncodePinned].
func ParsePinnedSecret(text string) (Secret, *Pin, error) {
	var s Secret
	pin, payload, err := secretKind.decodePinned(text)
	if err != nil {
		return s, nil, err
	}
	if len(payload) < KeySize { // later releases may append fields
		return s, nil, fmt.Errorf("%s: %w", secretKind.name, ErrTyped)
	}
	copy(s[:], payload)
	if s.IsZero() {
		return s, nil, fmt.Errorf("%s: all zeros is not a valid secret", secretKind.name)
	}
	return s, pin, nil
}

// Encode returns the secret as text, for a file that only its owner may read.
func (s Secret) Encode() string { return secretKind.encode(s[:]) }

// IsZero reports whether this is the zero Secret.
func (s Secret) IsZero() bool { return s.Equal(Secret{}) }

// Equal reports whether s and t are the same secret, in constant time.
func (s Secret) Equal(t Secret) bool { return subtle.ConstantTimeCompare(s[:], t[:]) == 1 }

// GossipKey returns the 32-byte key for memberlist's packets and streams.
func (s Secret) GossipKey() []byte { return s.deriveKey(gossipKeyLabel) }

// NewsKey returns the 32-byte key for filch's own datagrams.
func (s Secret) NewsKey() []byte { return s.deriveKey(newsKeyLabel) }

// Cluster returns the public part of the secret. It derives a key on each call, so callers should cache the result.
func (s Secret) Cluster() Cluster {
	var c Cluster
	copy(c.key[:], s.signingKey().Public().(ed25519.PublicKey))
	return c
}

func (s Secret) signingKey() ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(s.deriveKey(signingKeyLabel))
}

func (s Secret) deriveKey(label string) []byte {
	key, err := hkdf.Key(sha256.New, s[:], nil, label, KeySize)
	if err != nil {
		panic(fmt.Sprintf("identity: hkdf of %d bytes: %v", KeySize, err)) // hkdf.Key fails only for absurd lengths
	}
	return key
}

const redactedSecret = "[cluster secret]"

// String shows a placeholder.
func (s Secret) String() string { return redactedSecret }

// GoString shows a placeholder.
func (s Secret) GoString() string { return redactedSecret }

// Format shows a placeholder for every verb. Without it, %x would print the secret's bytes.
func (s Secret) Format(f fmt.State, _ rune) { io.WriteString(f, redactedSecret) }

// LogValue shows a placeholder.
func (s Secret) LogValue() slog.Value { return slog.StringValue(redactedSecret) }

// MarshalText returns a placeholder, so that a configuration that is printed as
// JSON does not contain the secret. There is no UnmarshalText.
func (s Secret) MarshalText() ([]byte, error) { return []byte(redactedSecret), nil }

// Cluster is the public part of a cluster: the key that verifies its
// members' certificates. It is comparable; the zero Cluster admits no peer.
type Cluster struct{ key [ed25519.PublicKeySize]byte }

// clusterIDBytes is how many bytes of a hash name a cluster: 10 bytes are 16 characters of base32,
// far more than the clusters of one network need.
const clusterIDBytes = 10

// ClusterOf returns the Cluster that has the given public key.
func ClusterOf(key []byte) (c Cluster, err error) {
	if len(key) != len(c.key) {
		return c, fmt.Errorf("a cluster's public key must be %d bytes long, not %d", len(c.key), len(key))
	}
	copy(c.key[:], key)
	return c, nil
}

// ID returns a short name of the cluster, 16 characters a-z and 2-7. It is for
// display, logs and mDNS; admission compares the whole key.
func (c Cluster) ID() string {
	h := sha256.Sum256(append([]byte("filch 1 cluster id"), c.key[:]...))
	return base32Lower.EncodeToString(h[:clusterIDBytes])
}

// Key returns a copy of the key that verifies certificates.
func (c Cluster) Key() ed25519.PublicKey { return ed25519.PublicKey(c.key[:]) }

// String returns the ID.
func (c Cluster) String() string { return c.ID() }
