package identity

import (
	"time"
)

// Keys says which of the cluster's current and older secrets a node uses at one moment. It is immutable.
type Keys struct {
	Ring    *Keyring
	Sealing Secret   // the secret with which messages to other members are encrypted
	Opening []Secret // further secrets with which received messages are decrypted
}

// OnlyKeys returns the Keys that use only the keyring's current secret, for when all members have that secret.
func OnlyKeys(k *Keyring) Keys { return Keys{Ring: k, Sealing: k.Secret()} }

// secretSpreadDelay is the longest time that a new secret should take to reach all running members, each of which
// forwards it at once. A member that is later than that finds out from the first message that it cannot decrypt.
const secretSpreadDelay = 5 * time.Second

// A Turnover decides which secret encrypts a node's messages while a new secret spreads. Every member must be able to
// decrypt what any other sends. So a node goes through three phases, timed from when it gets the new secret:
//
//	time since then                 encrypts with    decrypts with
//	up to secretSpreadDelay         the old secret   both
//	up to 2 · secretSpreadDelay     the new secret   both
//	afterwards                      the new secret   the new secret
//
// A Turnover has no clock; callers pass the time. The zero value is not usable, and it is not safe for concurrent use.
type Turnover struct {
	ring          *Keyring
	sealingSecret Secret
	receivedAt    time.Time // when the node got the cluster's current secret
}

// NewTurnover returns the Turnover, which chooses the secret to encrypt with, for a node that starts at the time now.
// The node may have stopped while a secret was spreading, so at first it also decrypts with older secrets.
func NewTurnover(k *Keyring, now time.Time) Turnover {
	return Turnover{ring: k, sealingSecret: k.Secret(), receivedAt: now}
}

// Ring returns the current keyring.
func (t *Turnover) Ring() *Keyring { return t.ring }

// Take replaces the keyring. If settled is true, the member that sent it already encrypts with the new secret, and this
// node does so at once too.
func (t *Turnover) Take(k *Keyring, settled bool, now time.Time) {
	if k.Cluster() != t.ring.Cluster() {
		t.receivedAt = now
		if settled {
			t.sealingSecret = k.Secret()
		}
	}
	t.ring = k
}

// Settled reports whether this node encrypts with the current secret.
func (t *Turnover) Settled() bool { return t.sealingSecret.Equal(t.ring.Secret()) }

// Keys returns the keys to use from now on, and the time until they change. That time is 0 if they stay as they are.
func (t *Turnover) Keys(now time.Time) (k Keys, next time.Duration) {
	gone := now.Sub(t.receivedAt)
	if gone < 0 { // the clock was set back
		t.receivedAt, gone = now, 0
	}
	if gone >= secretSpreadDelay {
		t.sealingSecret = t.ring.Secret()
	}
	k = Keys{Ring: t.ring, Sealing: t.sealingSecret}
	switch {
	case gone >= 2*secretSpreadDelay || len(t.ring.olderSecrets) == 0:
		return k, 0
	case t.Settled():
		next = 2*secretSpreadDelay - gone
	default:
		next = secretSpreadDelay - gone
	}
	k.Opening = append([]Secret{t.ring.Secret()}, t.ring.Older()...)
	return k, next
}
