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

// Version is that of the exchange. Sides with different ones refuse each other.
const Version = 2

// MaxMessage bounds a message, in bytes. A join string has up to 2 KiB with many addresses.
const MaxMessage = 16 << 10

// A Party is what one side says about itself. The other side shows it to its user. Only the words are proof.
type Party struct {
	Name    string `json:"name"`
	Cluster string `json:"cluster,omitempty"` // of a member: its public name
	Release string `json:"release,omitempty"`
	Cores   int    `json:"cores,omitempty"`
}

// maxPartyFieldSize bounds each text of a Party, in bytes.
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

// The messages, as JSON. A message of another kind has none of the wanted fields, and is refused.
type (
	hello struct {
		Version    int    `json:"version"`
		Party      Party  `json:"party"`
		Commitment []byte `json:"commitment"`
	}
	keyReveal struct { // of a commitment
		Key   []byte `json:"key"`
		Nonce []byte `json:"nonce"`
	}
	proof struct { // that the sender has the secret, and its user's word
		Proof []byte `json:"proof"`
	}
	sealedInvitation struct {
		Invitation []byte `json:"invitation"`
	}
)

func encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // a bug: the messages are plain types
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

// A secretKey is one side's key for one exchange, with the random number that hides it in its commitment.
type secretKey struct {
	key   *ecdh.PrivateKey
	nonce []byte
}

// SeedSize is how many random bytes each side needs for an exchange.
const SeedSize = 64

func newSecretKey(seed [SeedSize]byte) secretKey {
	key, err := ecdh.X25519().NewPrivateKey(seed[:32])
	if err != nil {
		panic(err) // a bug: any 32 bytes are a key
	}
	return secretKey{key, seed[32:]}
}

func (k secretKey) reveal() keyReveal { return keyReveal{k.key.PublicKey().Bytes(), k.nonce} }

// commitment hides a key, and allows no other one later. role keeps a side from being sent its own commitment.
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
