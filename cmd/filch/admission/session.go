package admission

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
)

// A state is the progress of an exchange.
type state int

const (
	stateAwaitHello     state = iota // waiting for the other side's hello
	stateAwaitKey                    // waiting for the other side's key
	stateComparingWords              // the words are available
	stateAccepted                    // the member's user has typed the words
	stateClosed                      // the exchange has finished or failed, and no message is allowed
)

// An exchange is the protocol state that Asker and Member have in common. Any error ends it, because a side that
// continued after an error would give an attacker repeated attempts.
type exchange struct {
	state        state
	key          ephemeralKey
	peerHello    hello
	transcript   []byte // all messages that precede the words, each prefixed with its length
	sharedSecret []byte
}

func (x *exchange) addToTranscript(b []byte) {
	x.transcript = fmt.Appendf(x.transcript, "%d:%s", len(b), b)
}

// fail ends the exchange and returns err.
func (x *exchange) fail(err error) error {
	x.state = stateClosed
	return err
}

// handleHello validates and stores the other side's hello.
func (x *exchange) handleHello(b []byte) (err error) {
	if x.peerHello, err = decode[hello](b); err != nil {
		return err
	}
	if x.peerHello.Version != Version {
		return fmt.Errorf("the other machine uses version %d of the admission protocol, but this machine uses version %d: install the same release of filch on both", x.peerHello.Version, Version)
	}
	if err := x.peerHello.Party.check(); err != nil {
		return err
	}
	if len(x.peerHello.Commitment) != sha256.Size {
		return errors.New("the other machine sent an invalid handshake: it lacks the hash of that machine's key")
	}
	x.addToTranscript(b)
	return nil
}

// handleKey checks the other side's key against its commitment, and computes the shared secret.
func (x *exchange) handleKey(b []byte, role string) error {
	o, err := decode[keyReveal](b)
	if err != nil {
		return err
	}
	if err := o.check(role, x.peerHello.Commitment); err != nil {
		return err
	}
	key, err := ecdh.X25519().NewPublicKey(o.Key)
	if err != nil {
		return err
	}
	x.sharedSecret, err = x.key.key.ECDH(key) // fails for low-order keys, which would give a predictable secret
	return err
}

// deriveKeyMaterial returns n bytes of key material for one purpose, derived from the shared secret and the transcript.
func (x *exchange) deriveKeyMaterial(purpose string, n int) []byte {
	said := sha256.Sum256(x.transcript)
	b, err := hkdf.Key(sha256.New, x.sharedSecret, said[:], "filch admission: "+purpose, n)
	if err != nil {
		panic(err) // cannot happen, because the sizes are constant
	}
	return b
}

// Words returns the three distinct words that both users compare, or "" before the keys have been exchanged.
func (x *exchange) Words() string {
	if x.sharedSecret == nil {
		return ""
	}
	return chooseWords(x.deriveKeyMaterial("words", 8))
}

// Other returns the other side's description of itself.
func (x *exchange) Other() Party { return x.peerHello.Party }

func (x *exchange) verifyProof(b []byte, purpose string) error {
	p, err := decode[proof](b)
	if err == nil && !hmac.Equal(p.Proof, x.deriveKeyMaterial(purpose, sha256.Size)) {
		err = errors.New("the handshake failed, possibly because someone is intercepting the connection: the two machines derived different keys")
	}
	return err
}

func (x *exchange) invitationCipher() cipher.AEAD {
	block, err := aes.NewCipher(x.deriveKeyMaterial("invitation", 32))
	if err != nil {
		panic(err)
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		panic(err)
	}
	return aead
}

var errOutOfOrder = errors.New("the other machine sent a handshake message out of order")

// An Asker is the new machine's side of an exchange. It is not safe for concurrent use.
type Asker struct{ exchange }

// NewAsker begins an exchange and returns its first message. seed must be random and used only once.
func NewAsker(seed [SeedSize]byte, me Party) (*Asker, []byte) {
	a := &Asker{exchange{key: newEphemeralKey(seed)}}
	first := encode(hello{Version, me, a.key.reveal().commitment(roleAsker)})
	a.addToTranscript(first)
	return a, first
}

// Step handles a message and returns the answer, if there is one. Once Words is not empty, the user reads the words
// aloud. Once Accepted returns true, the caller asks the user to agree and then calls Confirm.
func (a *Asker) Step(message []byte) (answer []byte, err error) {
	switch a.state {
	case stateAwaitHello:
		if err := a.handleHello(message); err != nil {
			return nil, a.fail(err)
		}
		a.state = stateAwaitKey
		answer = encode(a.key.reveal())
		a.addToTranscript(answer)
		return answer, nil
	case stateAwaitKey:
		if err := a.handleKey(message, roleMember); err != nil {
			return nil, a.fail(err)
		}
		a.addToTranscript(message)
		a.state = stateComparingWords
		return nil, nil
	case stateComparingWords:
		if err := a.verifyProof(message, "accepted"); err != nil {
			return nil, a.fail(err)
		}
		a.state = stateAccepted
		return nil, nil
	}
	return nil, a.fail(errOutOfOrder)
}

// Accepted reports whether the member's user has typed the words.
func (a *Asker) Accepted() bool { return a.state == stateAccepted }

// Confirm returns the message that asks for the join string, once the user has agreed.
func (a *Asker) Confirm() ([]byte, error) {
	if a.state != stateAccepted {
		return nil, a.fail(errOutOfOrder)
	}
	return encode(proof{a.deriveKeyMaterial("confirmed", sha256.Size)}), nil
}

// Invitation decrypts the member's last message and returns the join string.
func (a *Asker) Invitation(message []byte) (string, error) {
	if a.state != stateAccepted {
		return "", a.fail(errOutOfOrder)
	}
	a.state = stateClosed
	s, err := decode[sealedInvitation](message)
	if err != nil {
		return "", err
	}
	aead := a.invitationCipher()
	// A zero nonce is safe, because the key encrypts only one message.
	text, err := aead.Open(nil, make([]byte, aead.NonceSize()), s.Invitation, nil)
	if err != nil {
		return "", errors.New("the other machine sent a corrupt join string")
	}
	return string(text), nil
}

// A Member is the admitting side of an exchange. It is not safe for concurrent use.
type Member struct {
	exchange
	me Party
}

// NewMember returns a Member that expects the first message of an Asker. seed must be random and used only once.
func NewMember(seed [SeedSize]byte, me Party) *Member {
	return &Member{exchange{key: newEphemeralKey(seed)}, me}
}

// Step handles a message and returns the answer. After the second message, Words is available. The member's machine
// must not show the words, because its user has to type them.
func (m *Member) Step(message []byte) (answer []byte, err error) {
	switch m.state {
	case stateAwaitHello:
		if err := m.handleHello(message); err != nil {
			return nil, m.fail(err)
		}
		m.state = stateAwaitKey
		answer = encode(hello{Version, m.me, m.key.reveal().commitment(roleMember)})
		m.addToTranscript(answer)
		return answer, nil
	case stateAwaitKey:
		if err := m.handleKey(message, roleAsker); err != nil {
			return nil, m.fail(err)
		}
		m.addToTranscript(message)
		answer = encode(m.key.reveal())
		m.addToTranscript(answer)
		m.state = stateComparingWords
		return answer, nil
	}
	return nil, m.fail(errOutOfOrder)
}

// Accept compares the typed text with the words. It returns the message that tells the Asker of the acceptance, or nil
// if they do not match.
func (m *Member) Accept(typed string) []byte {
	if m.state != stateComparingWords || !wordsMatch(typed, m.Words()) {
		return nil
	}
	m.state = stateAccepted
	return encode(proof{m.deriveKeyMaterial("accepted", sha256.Size)})
}

// Invite checks that the other user has agreed, and returns the last message, with the join string.
func (m *Member) Invite(message []byte, joinString string) ([]byte, error) {
	if m.state != stateAccepted {
		return nil, m.fail(errOutOfOrder)
	}
	m.state = stateClosed
	if err := m.verifyProof(message, "confirmed"); err != nil {
		return nil, err
	}
	aead := m.invitationCipher()
	return encode(sealedInvitation{aead.Seal(nil, make([]byte, aead.NonceSize()), []byte(joinString), nil)}), nil
}
