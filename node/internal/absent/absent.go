// Package absent spares a node the cost of dialling members that have been gone for a long time.
//
// Several parts of a node wait for a member for a day or longer, such as a home node whose replica is on a machine that
// is off. Most retry within seconds, because most outages are short. A failed dial may cost two handshakes, and an old
// node has many such members. A Throttle lets all of these retries share one dial now and then. It does not apply to
// gossip, which finds a returning member by itself and thereby ends the throttling.
//
// This package is internal and is not stable API.
package absent

import (
	"maps"
	"sync"
	"time"
)

const (
	// shortOutage is how long every retry is dialled.
	shortOutage = 5 * time.Minute
	// After that, the time between two dials equals the length of the outage so far, up to maxDialInterval.
	maxDialInterval = time.Hour
	// forgetAfter is how long a dial may be due before its outage is forgotten, because nothing seems to wait for the member.
	forgetAfter = 2 * time.Minute
	// meteredFactor stretches the time between dials, and forgetAfter, on a node that pays for each dial.
	meteredFactor = 60
)

// A Throttle tracks the peers that cannot be dialled. The zero value is ready to use, and it is safe for concurrent use.
type Throttle struct {
	IsMetered bool // set before the first use

	mu      sync.Mutex
	outages map[string]outage // by peer ID
}

// An outage is a series of failed dials to one peer.
type outage struct {
	begunAt, lastDialAt time.Time
	err                 error // the error of the last dial
}

// nextDialAt returns the time from which the peer of an outage may be dialled again.
func (t *Throttle) nextDialAt(o outage) time.Time {
	length := o.lastDialAt.Sub(o.begunAt)
	if length < shortOutage {
		return o.lastDialAt
	}
	return o.lastDialAt.Add(min(t.stretch(length), maxDialInterval))
}

func (t *Throttle) stretch(d time.Duration) time.Duration {
	if t.IsMetered {
		return d * meteredFactor
	}
	return d
}

// Skip returns the error of the last dial if the peer should not be dialled now, and otherwise nil.
func (t *Throttle) Skip(peer string, now time.Time) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := t.outages[peer]
	if now.Before(t.nextDialAt(o)) {
		return o.err
	}
	return nil
}

// Record records the result of a dial.
func (t *Throttle) Record(peer string, err error, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil {
		delete(t.outages, peer)
		return
	}
	maps.DeleteFunc(t.outages, func(_ string, o outage) bool { return now.Sub(t.nextDialAt(o)) > t.stretch(forgetAfter) })
	if t.outages == nil {
		t.outages = make(map[string]outage)
	}
	o, isKnown := t.outages[peer]
	if !isKnown {
		o.begunAt = now
	}
	o.lastDialAt, o.err = now, err
	t.outages[peer] = o
}
