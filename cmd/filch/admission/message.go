package admission

import (
	"crypto/ecdh"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"unicode/utf8"
)

// Version is the version of the admission protocol. Sides with different versions refuse each other.
const Version = 2

// MaxMessage limits the size of a message, in bytes. A join string with many addresses takes up to 2 KiB.
const MaxMessage = 16 << 10

// A Party is one side's description of itself, which the other side shows to its user. Only matching words prove that
// it is genuine.
type Party struct {
	Name    string `json:"name"`
	Cluster string `json:"cluster,omitempty"` // the public name of a member's cluster
	Release string `json:"release,omitempty"`
	Cores   int    `json:"cores,omitempty"`
}

// maxPartyFieldSize limits each string in a Party, in bytes.
const maxPartyFieldSize = 128

func (p Party) check() error {
	for _, s := range []string{p.Name, p.Cluster, p.Release} {
		if len(s) > maxPartyFieldSize || !utf8.ValidString(s) {
			return errors.New("the other machine sent a name that is too long or is not valid UTF-8")
		}
	}
	if p.Name == "" || p.Cores < 0 {
		return errors.New("the other machine did not send its name")
	}
	return nil
}

// The messages of the protocol, which are encoded as JSON. A message of the wrong kind lacks the expected fields and is
// refused.
type (
	hello struct {
		Version    int    `json:"version"`
		Party      Party  `json:"party"`
		Commitment []byte `json:"commitment"`
	}
	keyReveal struct { // opens the commitment in hello
		Key   []byte `json:"key"`
		Nonce []byte `json:"nonce"`
	}
	proof struct { // proves that the sender has the shared secret and that its user has agreed
		Proof []byte `json:"proof"`
	}
	sealedInvitation struct {
		Invitation []byte `json:"invitation"`
	}
)

func encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // cannot happen, because the messages are plain types
	}
	return b
}

func decode[T any](b []byte) (v T, err error) {
	if len(b) > MaxMessage {
		return v, errors.New("the other machine sent a message that is too long")
	}
	if err := json.Unmarshal(b, &v); err != nil {
		return v, fmt.Errorf("the other machine sent a malformed message: %w", err)
	}
	return v, nil
}

// An ephemeralKey is one side's private key for one exchange, with the nonce that hides the public key in its commitment.
type ephemeralKey struct {
	key   *ecdh.PrivateKey
	nonce []byte
}

// SeedSize is the number of random bytes that each side needs for an exchange.
const SeedSize = 64

func newEphemeralKey(seed [SeedSize]byte) ephemeralKey {
	key, err := ecdh.X25519().NewPrivateKey(seed[:32])
	if err != nil {
		panic(err) // cannot happen, because any 32 bytes are a valid key
	}
	return ephemeralKey{key, seed[32:]}
}

func (k ephemeralKey) reveal() keyReveal { return keyReveal{k.key.PublicKey().Bytes(), k.nonce} }

// commitment returns a hash that binds the sender to its key without revealing it. Including role prevents an attacker
// from reflecting a side's own commitment back to it.
func (o keyReveal) commitment(role string) []byte {
	h := hmac.New(sha256.New, o.Nonce)
	h.Write([]byte(role))
	h.Write(o.Key)
	return h.Sum(nil)
}

// check returns an error if the other side committed to another key.
func (o keyReveal) check(role string, commitment []byte) error {
	if len(o.Nonce) != SeedSize/2 || !hmac.Equal(o.commitment(role), commitment) {
		return errors.New("the other machine changed its key during the handshake: someone may be intercepting the connection")
	}
	return nil
}

const (
	roleAsker  = "filch asker"
	roleMember = "filch member"
)
