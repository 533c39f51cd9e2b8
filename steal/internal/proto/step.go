package proto

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"time"
)

// A Step is the state that all parts of a scheduler share: the configuration, the time and effects of the current
// step, and the checks that are pending.
type Step struct {
	Config     Config
	Now        time.Duration
	NextTickAt time.Duration // deadline for the next Tick, or never
	Rand       *rand.Rand
	Effects    []Effect
	Stats      Stats
	Estimator  Estimator // run time estimates
	Cluster    Cluster
	Trust      Trust

	OfferRecheck        Recheck // when to answer the pending offers; see core/offers.go
	StartFailureRecheck Recheck // when to recheck tasks that wait for another node; see core's recheckStartFailures
	// NoEntitledTenantWaits is set if package local found no tenant waiting for its share, and no task has arrived, started
	// or ended since.
	NoEntitledTenantWaits bool
}

// NewStep returns the shared state of a node that starts at the time now.
func NewStep(cfg Config, now time.Duration) *Step {
	m := &Step{Config: cfg, Now: now, NextTickAt: now, Rand: rand.New(rand.NewPCG(cfg.Seed, cfg.Incarnation))}
	m.Estimator.init()
	m.OfferRecheck.DueAt, m.StartFailureRecheck.DueAt = Never, Never
	return m
}

// A Recheck schedules a recheck of something that is waiting. Checks cost time and find nothing unless the state has
// changed, so they run only on request.
type Recheck struct {
	InThisStep bool          // the check is due in this step
	DueAt      time.Duration // time of the next check, or never
}

// ServeOffersSoon schedules the pending offers to be answered in this step, because there may be work for them now.
func (s *Step) ServeOffersSoon() { s.OfferRecheck.InThisStep = true }

// ServeOffersAt schedules the pending offers to be answered at the given time, when some obstacle to a grant expires.
func (s *Step) ServeOffersAt(at time.Duration) { s.scheduleRecheck(&s.OfferRecheck, at) }

// RecheckStartFailuresSoon schedules a check, in this step, of the tasks that wait for another node. It is called when a
// suitable node may have appeared or disappeared.
func (s *Step) RecheckStartFailuresSoon() { s.StartFailureRecheck.InThisStep = true }

// RecheckStartFailuresAt is like RecheckStartFailuresSoon, but schedules the check for the given time.
func (s *Step) RecheckStartFailuresAt(at time.Duration) {
	s.scheduleRecheck(&s.StartFailureRecheck, at)
}

func (s *Step) scheduleRecheck(a *Recheck, at time.Duration) {
	a.DueAt = min(a.DueAt, at)
	s.WakeAt(at)
}

// RecheckEntitlement makes the machine check again for tenants that wait for their share. It is called when a task
// arrives, becomes able to start, or ends.
func (s *Step) RecheckEntitlement() { s.NoEntitledTenantWaits = false }

// ConsumeRecheck reports whether the check a is due in this step, and clears the request if so.
func (s *Step) ConsumeRecheck(a *Recheck) bool {
	now := a.InThisStep
	a.InThisStep = false
	return s.ConsumeDeadline(&a.DueAt) || now
}

// WakeAt requests a Tick no later than t. A time in the past counts as now, because it would otherwise make the next
// step look late.
func (s *Step) WakeAt(t time.Duration) { s.NextTickAt = min(s.NextTickAt, max(t, s.Now)) }

// ConsumeDeadline reports whether the time *at has arrived, and if so resets it to never. Otherwise it requests a Tick
// for *at.
func (s *Step) ConsumeDeadline(at *time.Duration) bool {
	if s.Now < *at {
		s.WakeAt(*at)
		return false
	}
	*at = Never
	return true
}

// Emit adds an effect to the result of the current step.
func (s *Step) Emit(e Effect) { s.Effects = append(s.Effects, e) }

// Jitter returns d changed at random by up to 25% in either direction.
func (s *Step) Jitter(d time.Duration) time.Duration {
	return d*3/4 + time.Duration(s.Rand.Int64N(int64(d/2)+1))
}

// Logf logs an event that concerns the node rather than a single job.
func (s *Step) Logf(format string, args ...any) {
	if s.Config.Log != nil {
		s.Config.Log(s.Now, fmt.Sprintf(format, args...))
	}
}

// Stats holds event counters for metrics. Each field is named after its metric.
type Stats struct {
	DuplicateOutcomes, ForgedOutcomes, LeasesExpired, FrozenSteps, SuspectedSelf uint64
	Granted, Stolen, HandedBack                                                  uint64
}

// Never is the value of a deadline that is not set. It is later than any real time.
const Never = time.Duration(1<<63 - 1)

// IsRemoteHost reports whether host names a node other than this one.
func (s *Step) IsRemoteHost(host PeerID) bool { return host != "" && host != s.Config.ID }

// HostOf returns the node that produced an outcome. An empty Host means this node.
func (s *Step) HostOf(o *Outcome) PeerID {
	return cmp.Or(o.Host, s.Config.ID)
}

// Lateness returns how long after the requested Tick a step at the given time comes.
func (s *Step) Lateness(now time.Duration) time.Duration {
	if s.NextTickAt == Never {
		return 0
	}
	return now - s.NextTickAt
}

// Begin begins a step at the given time.
func (s *Step) Begin(now time.Duration) {
	s.Effects, s.Now = s.Effects[:0], max(s.Now, now)
	s.NextTickAt = max(s.NextTickAt, s.Now) // the next step must not count the delay of an overdue Tick again
}

// Assertf panics with the formatted message if an invariant does not hold.
func Assertf(ok bool, format string, args ...any) {
	if !ok {
		panic("core: invariant: " + fmt.Sprintf(format, args...))
	}
}
