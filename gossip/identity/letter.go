package identity

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// A Letter is one message of the exchange in which two peers synchronise their keyrings, which hold the cluster's
// secrets:
//
//	a → b   Ask:   a's certificates and rotation IDs; nothing secret
//	b → a   Reply: the same for b, and b's keyring if b admits a
//	a → b   Reply: a's keyring, merged with b's, if a admits b
//
// The side that begins the exchange learns of an expulsion before it reveals any secret. A node that gives its secret
// to an expelled peer has not heard of that rotation, and so does not have the new secret. The peers must have
// authenticated each other's IDs beforehand.
type Letter struct {
	Certificates []Certificate
	Rotations    []RotationID // the secret rotations that are in force at the sender
	Keyring      *Keyring     // the sender's secrets; nil if the receiver has them already, or must not have them
	Settled      bool         // the sender already encrypts with its newest secret
}

// letterCertLifetime is how long the certificates that peers show when they exchange secrets (see Letter) are valid
// before and after their issue. An exchange takes seconds, but clocks differ.
const letterCertLifetime = time.Hour

// Ask returns the letter with which the peer self begins to synchronise the cluster's secrets with another peer.
func (k *Keyring) Ask(self peer.ID, now time.Time) Letter {
	l := Letter{Certificates: k.Certificates(self, now.Add(-letterCertLifetime), now.Add(letterCertLifetime))}
	for _, h := range k.heads {
		l.Rotations = append(l.Rotations, h.id)
	}
	return l
}

// Reply returns the answer to a peer's message in an exchange of secrets. It includes this keyring only if the peer is
// admitted and its own keyring differs.
func (k *Keyring) Reply(self, from peer.ID, got Letter, now time.Time) Letter {
	l := k.Ask(self, now)
	if k.Differs(got) && k.Admit(from, got.Certificates, now) == nil {
		l.Keyring = k
	}
	return l
}

// Receive returns k merged with the keyring in a peer's letter, if there is one. The errors are those of
// [Keyring.Admit] and [Keyring.Merge].
func (k *Keyring) Receive(from peer.ID, got Letter, now time.Time) (*Keyring, error) {
	if got.Keyring == nil {
		return k, nil
	}
	if err := k.Admit(from, got.Certificates, now); err != nil {
		return nil, err
	}
	return k.Merge(got.Keyring)
}

// Differs reports whether the sender of the letter has other rotations than this keyring, or another secret.
func (k *Keyring) Differs(got Letter) bool {
	return len(got.Certificates) == 0 || got.Certificates[0].cluster != k.current.cluster ||
		!slices.EqualFunc(k.heads, got.Rotations, func(h headRotation, id RotationID) bool { return h.id == id })
}

// letterJSON is the JSON form of a Letter. Unknown fields are ignored.
type letterJSON struct {
	Certificates [][]byte        `json:"certificates"`
	Rotations    [][]byte        `json:"rotations"`
	Keyring      json.RawMessage `json:"keyring,omitempty"`
	Settled      bool            `json:"settled,omitempty"`
}

// Marshal encodes the letter. The result may contain the cluster's secret, so only the receiver may see it.
func (l Letter) Marshal() []byte {
	t := letterJSON{Settled: l.Settled}
	for _, c := range l.Certificates {
		t.Certificates = append(t.Certificates, c.Marshal())
	}
	for _, r := range l.Rotations {
		t.Rotations = append(t.Rotations, r[:])
	}
	if l.Keyring != nil {
		t.Keyring = l.Keyring.Marshal()
	}
	b, err := json.Marshal(t)
	if err != nil {
		panic(fmt.Sprintf("identity: %v", err)) // bytes can always be marshalled
	}
	return b
}

// ParseLetter reads the output of Marshal.
func ParseLetter(b []byte) (l Letter, err error) {
	var t letterJSON
	if err := json.Unmarshal(b, &t); err != nil {
		return l, fmt.Errorf("malformed secret rotation message: %w", err)
	}
	if len(t.Certificates) > 1+maxOlderSecrets || len(t.Rotations) > maxReplacedRotations {
		return l, errors.New("malformed secret rotation message: too many certificates or rotations")
	}
	l.Settled = t.Settled
	for _, text := range t.Certificates {
		c, err := ParseCertificate(text)
		if err != nil {
			return l, err
		}
		l.Certificates = append(l.Certificates, c)
	}
	for _, text := range t.Rotations {
		var id RotationID
		copy(id[:], text)
		l.Rotations = append(l.Rotations, id)
	}
	if len(t.Keyring) > 0 {
		l.Keyring, err = ParseKeyring(t.Keyring)
	}
	return l, err
}
