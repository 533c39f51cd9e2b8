package core

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/filchsched/filch/internal/decay"
)

// A stepContext is the state that all parts of a Core share: the configuration, the time and effects of the current
// step, and the checks that are pending.
type stepContext struct {
	cfg        Config
	now        time.Duration
	nextTickAt time.Duration // deadline for the next Tick, or never
	rng        *rand.Rand
	effects    []Effect
	stats      Stats
	estimator  runTimeEstimator // run time estimates
	stepDelay  decay.Peak

	offerRecheck        recheck // when to answer the pending offers; see serveOffers
	startFailureRecheck recheck // when to recheck tasks that wait for another node; see recheckStartFailures
	// noEntitledTenantWaits is set if oversubscribeForEntitled found no tenant waiting for its share, and no task has arrived,
	// started or ended since.
	noEntitledTenantWaits bool
}

func newStepContext(cfg Config, now time.Duration) *stepContext {
	m := &stepContext{cfg: cfg, now: now, nextTickAt: now, rng: rand.New(rand.NewPCG(cfg.Seed, cfg.Incarnation))}
	m.estimator.init()
	m.offerRecheck.dueAt, m.startFailureRecheck.dueAt = never, never
	return m
}

// A recheck schedules a recheck of something that is waiting. Checks cost time and find nothing unless the state has
// changed, so they run only on request.
type recheck struct {
	inThisStep bool          // the check is due in this step
	dueAt      time.Duration // time of the next check, or never
}

// serveOffersSoon schedules the pending offers to be answered in this step, because there may be work for them now.
func (c *stepContext) serveOffersSoon() { c.offerRecheck.inThisStep = true }

// serveOffersAt schedules the pending offers to be answered at the given time, when some obstacle to a grant expires.
func (c *stepContext) serveOffersAt(at time.Duration) { c.scheduleRecheck(&c.offerRecheck, at) }

// recheckStartFailuresSoon schedules a check, in this step, of the tasks that wait for another node. It is called when a
// suitable node may have appeared or disappeared.
func (c *stepContext) recheckStartFailuresSoon() { c.startFailureRecheck.inThisStep = true }

// recheckStartFailuresAt is like recheckStartFailuresSoon, but schedules the check for the given time.
func (c *stepContext) recheckStartFailuresAt(at time.Duration) {
	c.scheduleRecheck(&c.startFailureRecheck, at)
}

func (c *stepContext) scheduleRecheck(a *recheck, at time.Duration) {
	a.dueAt = min(a.dueAt, at)
	c.wakeAt(at)
}

// recheckEntitlement makes the machine check again for tenants that wait for their share. It is called when a task
// arrives, becomes able to start, or ends.
func (c *stepContext) recheckEntitlement() { c.noEntitledTenantWaits = false }

// consumeRecheck reports whether the check a is due in this step, and clears the request if so.
func (c *stepContext) consumeRecheck(a *recheck) bool {
	now := a.inThisStep
	a.inThisStep = false
	return c.consumeDeadline(&a.dueAt) || now
}

// wakeAt requests a Tick no later than t. A time in the past counts as now, because it would otherwise make the next
// step look late.
func (c *stepContext) wakeAt(t time.Duration) { c.nextTickAt = min(c.nextTickAt, max(t, c.now)) }

// consumeDeadline reports whether the time *at has arrived, and if so resets it to never. Otherwise it requests a Tick
// for *at.
func (c *stepContext) consumeDeadline(at *time.Duration) bool {
	if c.now < *at {
		c.wakeAt(*at)
		return false
	}
	*at = never
	return true
}

func (c *stepContext) emit(e Effect) { c.effects = append(c.effects, e) }

// jitter returns d changed at random by up to 25% in either direction.
func (c *stepContext) jitter(d time.Duration) time.Duration {
	return d*3/4 + time.Duration(c.rng.Int64N(int64(d/2)+1))
}

// logf logs an event that concerns the node rather than a single job.
func (c *stepContext) logf(format string, args ...any) {
	if c.cfg.Log != nil {
		c.cfg.Log(c.now, fmt.Sprintf(format, args...))
	}
}
