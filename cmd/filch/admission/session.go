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

// A state is how far an exchange is.
type state int

const (
	greeting  state = iota // the other side's hello is awaited
	opened                 // its key is awaited
	comparing              // there are words
	accepted               // the member's user has typed the words
	over                   // no message is allowed any more
)

// An exchange is what both sides have. Any error ends it: a side that is asked to go on after one could be led to try again and again.
type exchange struct {
	state  state
	key    secretKey
	theirs hello
	said   []byte // all messages before the words, each behind its length
	secret []byte
}

func (x *exchange) hear(b []byte) { x.said = fmt.Appendf(x.said, "%d:%s", len(b), b) }

// fail ends the exchange.
func (x *exchange) fail(err error) error {
	x.state = over
	return err
}

// greeted takes in the other side's hello.
func (x *exchange) greeted(b []byte) (err error) {
	if x.theirs, err = decode[hello](b); err != nil {
		return err
	}
	if x.theirs.Version != Version {
		return fmt.Errorf("the other machine uses version %d of the admission protocol, but this machine uses version %d: install the same release of filch on both", x.theirs.Version, Version)
	}
	if err := x.theirs.Party.check(); err != nil {
		return err
	}
	if len(x.theirs.Commitment) != sha256.Size {
		return errors.New("the other machine sent an invalid handshake: it lacks the hash of that machine's key")
	}
	x.hear(b)
	return nil
}

// agreed takes in the other side's key, and derives the secret of both.
func (x *exchange) agreed(b []byte, role string) error {
	o, err := decode[opening](b)
	if err != nil {
		return err
	}
	if err := o.check(role, x.theirs.Commitment); err != nil {
		return err
	}
	key, err := ecdh.X25519().NewPublicKey(o.Key)
	if err != nil {
		return err
	}
	x.secret, err = x.key.key.ECDH(key) // an error for keys that would make a known secret
	return err
}

// derive returns bytes for one purpose, which depend on the secret and on all that was said.
func (x *exchange) derive(purpose string, n int) []byte {
	said := sha256.Sum256(x.said)
	b, err := hkdf.Key(sha256.New, x.secret, said[:], "filch admission: "+purpose, n)
	if err != nil {
		panic(err) // a bug: the sizes are constants
	}
	return b
}

// Words returns the three different words that both users compare; "" before there are any.
func (x *exchange) Words() string {
	if x.secret == nil {
		return ""
	}
	return chooseWords(x.derive("words", 8))
}

// Other returns what the other side says about itself.
func (x *exchange) Other() Party { return x.theirs.Party }

func (x *exchange) proves(b []byte, purpose string) error {
	p, err := decode[proof](b)
	if err == nil && !hmac.Equal(p.Proof, x.derive(purpose, sha256.Size)) {
		err = errors.New("the handshake failed, possibly because someone is intercepting the connection: the two machines derived different keys")
	}
	return err
}

func (x *exchange) seal() cipher.AEAD {
	block, err := aes.NewCipher(x.derive("invitation", 32))
	if err != nil {
		panic(err)
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		panic(err)
	}
	return aead
}

var errOrder = errors.New("the other machine sent a handshake message out of order")

// An Asker is the new machine's side. One goroutine uses it.
type Asker struct{ exchange }

// NewAsker begins an exchange, and returns the first message. seed is random, and used once.
func NewAsker(seed [SeedSize]byte, me Party) (*Asker, []byte) {
	a := &Asker{exchange{key: newSecretKey(seed)}}
	first := encode(hello{Version, me, a.key.open().commitment(roleAsker)})
	a.hear(first)
	return a, first
}

// Step takes in a message and returns the answer, if there is one. When Words returns some, the user reads them aloud; when Accepted returns
// true, the user is asked; Confirm follows.
func (a *Asker) Step(message []byte) (answer []byte, err error) {
	switch a.state {
	case greeting:
		if err := a.greeted(message); err != nil {
			return nil, a.fail(err)
		}
		a.state = opened
		answer = encode(a.key.open())
		a.hear(answer)
		return answer, nil
	case opened:
		if err := a.agreed(message, roleMember); err != nil {
			return nil, a.fail(err)
		}
		a.hear(message)
		a.state = comparing
		return nil, nil
	case comparing:
		if err := a.proves(message, "accepted"); err != nil {
			return nil, a.fail(err)
		}
		a.state = accepted
		return nil, nil
	}
	return nil, a.fail(errOrder)
}

// Accepted reports whether the member's user has typed the words.
func (a *Asker) Accepted() bool { return a.state == accepted }

// Confirm returns the message that asks for the join string, once the user has agreed.
func (a *Asker) Confirm() ([]byte, error) {
	if a.state != accepted {
		return nil, a.fail(errOrder)
	}
	return encode(proof{a.derive("confirmed", sha256.Size)}), nil
}

// Invitation returns the join string of the last message.
func (a *Asker) Invitation(message []byte) (string, error) {
	if a.state != accepted {
		return "", a.fail(errOrder)
	}
	a.state = over
	s, err := decode[sealed](message)
	if err != nil {
		return "", err
	}
	aead := a.seal()
	text, err := aead.Open(nil, make([]byte, aead.NonceSize()), s.Invitation, nil) // the key seals one message
	if err != nil {
		return "", errors.New("the other machine sent a corrupt join string")
	}
	return string(text), nil
}

// A Member is the side that admits. One goroutine uses it.
type Member struct {
	exchange
	me Party
}

// NewMember waits for the first message of an Asker. seed is random, and used once.
func NewMember(seed [SeedSize]byte, me Party) *Member {
	return &Member{exchange{key: newSecretKey(seed)}, me}
}

// Step takes in a message and returns the answer. After the second one there are words, which are not shown here: the user types them.
func (m *Member) Step(message []byte) (answer []byte, err error) {
	switch m.state {
	case greeting:
		if err := m.greeted(message); err != nil {
			return nil, m.fail(err)
		}
		m.state = opened
		answer = encode(hello{Version, m.me, m.key.open().commitment(roleMember)})
		m.hear(answer)
		return answer, nil
	case opened:
		if err := m.agreed(message, roleAsker); err != nil {
			return nil, m.fail(err)
		}
		m.hear(message)
		answer = encode(m.key.open())
		m.hear(answer)
		m.state = comparing
		return answer, nil
	}
	return nil, m.fail(errOrder)
}

// Accept compares what the user has typed. It returns the message that says so, or nil if these are not the words.
func (m *Member) Accept(typed string) []byte {
	if m.state != comparing || !same(typed, m.Words()) {
		return nil
	}
	m.state = accepted
	return encode(proof{m.derive("accepted", sha256.Size)})
}

// Invite checks that the other user has agreed, and returns the last message, with the join string.
func (m *Member) Invite(message []byte, joinString string) ([]byte, error) {
	if m.state != accepted {
		return nil, m.fail(errOrder)
	}
	m.state = over
	if err := m.proves(message, "confirmed"); err != nil {
		return nil, err
	}
	aead := m.seal()
	return encode(sealed{aead.Seal(nil, make([]byte, aead.NonceSize()), []byte(joinString), nil)}), nil
}
