package fair

import (
	"cmp"
	"maps"
	"math"
	"time"
)

// This file orders the jobs that wait for one resource which cannot be shared over time, such as a machine's devices or
// the room under a ceiling. As in a Queue, the least served side goes first at each level of a tree. A Queue itself does
// not serve, for two reasons. It has one figure for all resources, so a tenant that uses many cores would never get a
// device. It also learns the cost of a turn only at its end, which may be hours away.
//
// Shares say nothing about jobs that have not started, so priority.go orders those by their nice values.
//
// An account is charged only while it or a sibling waits, and it earns no credit while it does not wait itself.

// A Line decides which job gets a resource next. The zero value is an empty line.
type Line struct {
	root    Account
	waiting []*Account // the accounts that had a waiting job in or below them at the last call of First
}

// An Account records how much of a Line's resource a job, or a group of jobs, has received.
type Account struct {
	parent   *Account
	children map[string]*Account
	weight   float64
	// maxWeight is not 0 for a group that weighs as much as its heaviest waiting job, up to this limit.
	maxWeight float64

	held      int64
	service   float64       // held × seconds ÷ weight, summed over time
	chargedTo time.Duration // the parent's waitedFor up to which service has been summed
	wasServed bool
	servedAt  time.Duration // when held last changed

	isWaiting bool
	waitedFor time.Duration // for how long jobs below the account have waited, up to updatedAt
	updatedAt time.Duration
	floor     float64 // the least service of a waiting child; it never decreases
	// entry is the service with which a new child begins. Unlike floor it ignores children that were never served,
	// because a stream of new jobs would otherwise starve the old ones.
	entry float64

	startPriority

	// These fields are valid only during First.
	least, leastServed, heaviest float64
	first                        *Account // the child that goes first
	waiter                       int      // the index of the job that goes first in or below the account
}

// A Waiter is a job that waits in a Line.
type Waiter struct {
	Account *Account
	Class   int           // a lower class goes first, whatever it has received
	Since   time.Duration // when the job was submitted
	// Of the jobs of one Home and group that have received nothing yet, the one with the lowest Nice goes first.
	Home string
	Nice int
}

// unservedSince breaks ties: of two jobs that have received the same, the one that has waited longer goes first.
func (w Waiter) unservedSince() time.Duration { return max(w.Since, w.Account.servedAt) }

// accountRetention is how long an unused account is remembered at least.
const accountRetention = time.Minute

// Root returns the account that contains all others.
func (l *Line) Root() *Account { return &l.root }

// NewChild returns a new account below a. A weight of 1 is that of nice 0.
func (a *Account) NewChild(weight float64) *Account {
	return &Account{parent: a, weight: weight, service: a.entry, updatedAt: a.updatedAt}
}

// Child returns the account with that name below a, and creates it with the given weight if there is none.
func (a *Account) Child(name string, weight float64) *Account {
	if a.children == nil {
		a.children = make(map[string]*Account)
	}
	if a.children[name] == nil {
		if len(a.children)%maxSubgroups == 0 {
			maps.DeleteFunc(a.children, func(_ string, c *Account) bool { return c.held == 0 && a.updatedAt-c.updatedAt > accountRetention })
		}
		a.children[name] = a.NewChild(weight)
	}
	return a.children[name]
}

// Reweigh changes the weight of an account that has a parent. Its lead is converted as if it had arisen under the new weight.
func (a *Account) Reweigh(now time.Duration, weight float64) {
	a.advance(now)
	a.service = a.parent.floor + (a.service-a.parent.floor)*a.weight/weight
	a.weight = weight
}

// FollowJobs scales the group's weight down whenever all of its waiting jobs have a weight below 1.
func (a *Account) FollowJobs() { a.maxWeight = cmp.Or(a.maxWeight, a.weight) }

// Hold adds an amount, which may be negative, to what the account and the groups above it hold.
func (a *Account) Hold(now time.Duration, amount int64) {
	a.advance(now)
	a.countOvertaking()
	for ; a != nil; a = a.parent {
		a.held += amount
		a.wasServed, a.servedAt = true, now
	}
}

// advance charges the account and the groups above it for the time until now.
func (a *Account) advance(now time.Duration) {
	if a.isWaiting {
		a.waitedFor += now - a.updatedAt
	}
	a.updatedAt = now
	if p := a.parent; p != nil {
		p.advance(now)
		a.service = max(p.floor, a.service+a.rate()*(p.waitedFor-a.chargedTo).Seconds())
		a.chargedTo = p.waitedFor
	}
}

func (a *Account) rate() float64 { return float64(a.held) / a.weight }

// First returns the index of the waiter that gets the resource next, or -1 if there are none. It must be called whenever
// the waiters change. What a job holds counts as if it were kept for the time horizon, so that jobs with long tasks
// settle on a part of the resource each instead of taking all of it in turns.
func (l *Line) First(now, horizon time.Duration, waiters []Waiter) int {
	rankByPriority(waiters)
	l.markWaiting(now, waiters)
	if len(waiters) == 0 {
		return -1
	}
	precedes := func(a, b *Account) bool {
		return cmp.Or(
			cmp.Compare(a.service+a.rate()*horizon.Seconds(), b.service+b.rate()*horizon.Seconds()),
			cmp.Compare(waiters[a.waiter].unservedSince(), waiters[b.waiter].unservedSince()),
			cmp.Compare(a.waiter, b.waiter)) < 0
	}
	for k := len(l.waiting) - 1; k >= 0; k-- { // children come before their parents
		a := l.waiting[k]
		if a.first != nil {
			a.adoptFirstChild()
		}
		p := a.parent
		if p == nil {
			break
		}
		p.least, p.heaviest = min(p.least, a.service), max(p.heaviest, a.weight)
		if a.wasServed {
			p.leastServed = min(p.leastServed, a.service)
		}
		if p.first == nil || precedes(a, p.first) {
			p.first = a
		}
	}
	return l.root.waiter
}

// adoptFirstChild updates a group after all of its waiting children have been compared.
func (a *Account) adoptFirstChild() {
	a.waiter, a.floor = a.first.waiter, a.least
	a.entry = max(a.entry, a.floor)
	if !math.IsInf(a.leastServed, 1) {
		a.entry = max(a.entry, a.leastServed)
	}
	if a.maxWeight > 0 {
		a.weight = a.maxWeight * min(1, a.heaviest)
	}
}

// markWaiting lists the accounts of the waiters of the lowest class, each after the groups above it. Other classes earn
// no credit, and neither do jobs that are outranked.
func (l *Line) markWaiting(now time.Duration, waiters []Waiter) {
	for _, a := range l.waiting {
		a.advance(now)
		a.isWaiting = false
	}
	l.waiting = l.waiting[:0]
	class := math.MaxInt
	for _, w := range waiters {
		class = min(class, w.Class)
	}
	for k, w := range waiters {
		if w.Class == class && !w.Account.isOutranked {
			w.Account.advance(now)
			l.mark(w.Account, k)
		}
	}
}

func (l *Line) mark(a *Account, waiter int) {
	if a == nil || a.isWaiting {
		return
	}
	l.mark(a.parent, waiter)
	a.isWaiting, a.first, a.waiter = true, nil, waiter
	a.least, a.leastServed, a.heaviest = math.Inf(1), math.Inf(1), 0
	l.waiting = append(l.waiting, a)
}

// StaysBelow reports whether a, with an additional amount, would still hold less for its weight than b does now. It
// compares the two at the level where they, or their groups, are siblings.
func (a *Account) StaysBelow(b *Account, amount int64) bool {
	a, b = siblingAccounts(a, b)
	return float64(a.held+amount)/a.weight < b.rate()
}

// Precedes reports whether w goes before another waiter of the last call of First, judging only by the past.
func (w Waiter) Precedes(other Waiter) bool {
	if w.Class == other.Class && w.Account.isOutranked != other.Account.isOutranked {
		return other.Account.isOutranked
	}
	a, b := siblingAccounts(w.Account, other.Account)
	return a != b && cmp.Or(cmp.Compare(w.Class, other.Class), cmp.Compare(a.pastService(), b.pastService()), cmp.Compare(w.unservedSince(), other.unservedSince())) < 0
}

// pastService returns the service of an account that has a parent. It applies the floor, which First does only for the accounts
// that compete.
func (a *Account) pastService() float64 { return max(a.service, a.parent.floor) }

// StaysAheadOf reports whether two accounts that hold nothing are siblings, and a has received no more than b.
func (a *Account) StaysAheadOf(b *Account) bool {
	return a.parent == b.parent && a.pastService() <= b.pastService()
}

// Follower describes, for Precedes, a later job with the same terms as w that was left out of the last call of First.
func (w Waiter) Follower(a *Account, since time.Duration) Waiter {
	a.isOutranked = w.Account.isOutranked
	w.Account, w.Since = a, since
	return w
}

// siblingAccounts returns the ancestors of two accounts of one line, possibly a and b themselves, that are siblings.
func siblingAccounts(a, b *Account) (*Account, *Account) {
	for ; ; a = a.parent {
		for x := b; x != nil; x = x.parent {
			if x.parent == a.parent {
				return a, x
			}
		}
	}
}
