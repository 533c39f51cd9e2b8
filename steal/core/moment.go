package core

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// A moment is the state that all parts of a Core share: the configuration, the time and effects of the current step,
// and the checks that are pending.
type moment struct {
	cfg   Config
	now   time.Duration
	due   time.Duration // deadline for the next Tick, or never
	rng   *rand.Rand
	out   []Effect
	stats Stats
	est   estimates // run time estimates
	lag   lagMeter

	offers        again // when to answer the pending offers; see serve
	waitElsewhere again // when to recheck tasks that wait for another node; see reconsider
	settled       bool  // startEntitled found no waiting tenant, and no task has arrived, started or ended since
}

func newMoment(cfg Config, now time.Duration) *moment {
	m := &moment{cfg: cfg, now: now, due: now, rng: rand.New(rand.NewPCG(cfg.Seed, cfg.Incarnation))}
	m.est.init()
	m.offers.at, m.waitElsewhere.at = never, never
	return m
}

// An again schedules a recheck of something that is waiting. Checks cost time and find nothing unless the state has
// changed, so they run only on request.
type again struct {
	soon bool          // check in this step
	at   time.Duration // time of the next check, or never
}

// serveSoon schedules the pending offers to be answered in this step, because there may be work for them now.
func (c *moment) serveSoon() { c.offers.soon = true }

// serveAgain schedules the pending offers to be answered at the given time, when some obstacle to a grant expires.
func (c *moment) serveAgain(at time.Duration) { c.again(&c.offers, at) }

// lookElsewhere schedules a check, in this step, of the tasks that wait for another node. It is called when a suitable
// node may have appeared or disappeared.
func (c *moment) lookElsewhere() { c.waitElsewhere.soon = true }

// lookElsewhereAt is like lookElsewhere, but schedules the check for the given time.
func (c *moment) lookElsewhereAt(at time.Duration) { c.again(&c.waitElsewhere, at) }

func (c *moment) again(a *again, at time.Duration) {
	a.at = min(a.at, at)
	c.alarm(at)
}

// stir makes the machine check again for tenants that wait for their share. It is called when a task arrives, becomes
// able to start, or ends.
func (c *moment) stir() { c.settled = false }

// looks reports whether the check a is due in this step, and clears the request if so.
func (c *moment) looks(a *again) bool {
	now := a.soon
	a.soon = false
	return c.comes(&a.at) || now
}

// alarm requests a Tick no later than t. A time in the past counts as now, because it would otherwise make the next
// step look late.
func (c *moment) alarm(t time.Duration) { c.due = min(c.due, max(t, c.now)) }

// comes reports whether the time *at has arrived, and if so resets it to never. Otherwise it sets an alarm for *at.
func (c *moment) comes(at *time.Duration) bool {
	if c.now < *at {
		c.alarm(*at)
		return false
	}
	*at = never
	return true
}

func (c *moment) emit(e Effect) { c.out = append(c.out, e) }

// jitter returns d changed at random by up to 25% in either direction.
func (c *moment) jitter(d time.Duration) time.Duration {
	return d*3/4 + time.Duration(c.rng.Int64N(int64(d/2)+1))
}

// note logs an event that concerns the node rather than a single job.
func (c *moment) note(format string, args ...any) {
	if c.cfg.Log != nil {
		c.cfg.Log(c.now, fmt.Sprintf(format, args...))
	}
}
