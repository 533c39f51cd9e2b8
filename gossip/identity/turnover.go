package identity

import (
	"time"
)

// Keys is what a node uses of its keyring at one time. It is immutable.
type Keys struct {
	Ring    *Keyring
	Sealing Secret   // seals messages between members
	Opening []Secret // open them, beside Sealing
}

// OnlyKeys returns the keys of a keyring whose secret all members have.
func OnlyKeys(k *Keyring) Keys { return Keys{Ring: k, Sealing: k.Secret()} }

// secretSpreadDelay is how long a new secret takes, at the most, to reach all members that are there: each one passes it on at once. A member that gets it later
// finds that out by the first message that it cannot open.
const secretSpreadDelay = 5 * time.Second

// A Turnover decides which secret seals a node's messages while a new one spreads. All members have to open what any of them
// seals, so a node first opens messages of both, then seals with the new secret, and then forgets the old one:
//
//	node gets the secret      spread                     2 · spread
//	seals with the old one    seals with the new one
//	opens both                                           opens the new one
//
// It is a state machine without a clock; the zero Turnover is not usable. It is not safe for concurrent use.
type Turnover struct {
	ring          *Keyring
	sealingSecret Secret
	receivedAt    time.Time // when the node got the present secret
}

// NewTurnover returns the state of a node that starts now. It may have ended while a secret spread, so it opens messages of older ones at first.
func NewTurnover(k *Keyring, now time.Time) Turnover {
	return Turnover{ring: k, sealingSecret: k.Secret(), receivedAt: now}
}

// Ring returns the present keyring.
func (t *Turnover) Ring() *Keyring { return t.ring }

// Take replaces the keyring. settled means that the member that has sent it seals with its secret already.
func (t *Turnover) Take(k *Keyring, settled bool, now time.Time) {
	if k.Cluster() != t.ring.Cluster() {
		t.receivedAt = now
		if settled {
			t.sealingSecret = k.Secret()
		}
	}
	t.ring = k
}

// Settled reports whether this node seals with the present secret.
func (t *Turnover) Settled() bool { return t.sealingSecret.Equal(t.ring.Secret()) }

// Keys returns what to use from now on, and the time until that changes; 0: it stays.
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
