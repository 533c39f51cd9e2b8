//go:build system && linux

package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// A plan is the schedule of a round, derived from its seed alone.
type plan struct {
	seed       uint64
	home       int // the member from which the commands start
	tasks      []time.Duration
	faults     []fault
	patience   time.Duration // how long the jobs may take
	saves      bool          // results, for a run that completes this one if it is killed
	startsOnce bool          // the faults are too short to make a command start again

	caller   int // the member that calls functions
	calls    []time.Duration
	oneByOne bool
	cut      bool // home and caller cannot reach each other at first: tasks between them go over the third
}

const members = 3

// longTasks are the first tasks of a round in which a peer is killed at work. They take longer than lapse, so
// that they cannot end by themselves in time.
const (
	longTasks = 6
	longTask  = lapse + 4*time.Second
)

// maxFreeze is longer than a lease, and than the time after which gossip declares a node failed.
const maxFreeze = 30 * time.Second

// newPlan makes a plan for commands, or for commands and functions at the same time.
func newPlan(seed uint64, functions bool) *plan {
	rng := rand.New(rand.NewPCG(seed, 0))
	between := func(lo, hi time.Duration) time.Duration { return lo + time.Duration(rng.Int64N(int64(hi-lo))) }
	p := &plan{seed: seed, home: rng.IntN(members), patience: perRound, saves: seed%2 == 0}
	for range 40 + rng.IntN(60) {
		p.tasks = append(p.tasks, between(10*time.Millisecond, 400*time.Millisecond))
	}
	busy := make(map[int]bool) // members with a fault of their own: one is enough
	for range 1 + rng.IntN(3) {
		f := fault{kind: kind(rng.IntN(int(kinds))), a: rng.IntN(members), at: between(0, 3*time.Second), lasts: between(0, 8*time.Second)}
		f.b = (f.a + 1 + rng.IntN(members-1)) % members
		switch {
		case f.kind.ofOne():
			if busy[f.a] {
				continue
			}
			busy[f.a] = true
			if !f.kind.ends() && rng.IntN(2) == 0 {
				f.lasts = between(10*time.Second, maxFreeze)
			}
		case f.kind != abandons:
			f.lasts = between(time.Second, 20*time.Second)
		case rng.IntN(2) == 0 || slices.ContainsFunc(p.faults, func(o fault) bool { return o.kind == abandons }):
			continue
		}
		p.faults = append(p.faults, f)
	}
	p.caller = (p.home + 1 + rng.IntN(members-1)) % members
	third := members - p.home - p.caller
	if functions {
		p.oneByOne = rng.IntN(2) == 0
		for range 100 + rng.IntN(200) {
			p.calls = append(p.calls, between(0, 150*time.Millisecond))
		}
	}
	f := fault{kind: middle, at: between(0, time.Second), lasts: between(0, 5*time.Second), a: p.home}
	switch rng.IntN(4) {
	case 0: // the host of the run
	case 1: // the node that lends one member's tasks to the other; needed only with functions
		f.a = third
		if p.cut = functions; !functions {
			f.kind = atWork
			for i := range longTasks {
				p.tasks[i] = longTask
			}
		}
	default:
		return p
	}
	p.faults = append(slices.DeleteFunc(p.faults, func(o fault) bool { return o.a == f.a && o.kind.ofOne() }), f)
	return p
}

// newLeasePlan makes a plan in which a member that has long tasks is lost, or for longer than its lease cut off.
func newLeasePlan(seed uint64) *plan {
	p := &plan{seed: seed, patience: time.Minute}
	if seed%2 == 0 {
		p.tasks, p.faults = slices.Repeat([]time.Duration{4 * time.Second}, 12), []fault{{kind: killed, a: 1, at: 2 * time.Second, lasts: perRound}}
	} else {
		// a node with two cores gets a long task and a short one, so there is room for a second copy of a long one
		p.tasks, p.faults = slices.Repeat([]time.Duration{30 * time.Second, 8 * time.Second}, members), []fault{{kind: unplugged, a: 1, at: 3 * time.Second, lasts: 15 * time.Second}}
	}
	return p
}

// newOutagePlan makes a plan in which a member is away for longer than a lease, but not for as long as its commands have
// run. One core of the cluster is idle.
func newOutagePlan(seed uint64) *plan {
	rng := rand.New(rand.NewPCG(seed, 4))
	f := fault{kind: []kind{unplugged, apart, asleep, frozen}[seed%4], a: rng.IntN(members), at: 20 * time.Second, lasts: 14 * time.Second}
	f.b = (f.a + 1) % members
	p := &plan{seed: seed, home: rng.IntN(members), patience: perRound, startsOnce: true}
	if f.kind == frozen && f.a == p.home { // a run continues without a node that does not answer
		f.kind = asleep
	}
	p.tasks, p.faults = slices.Repeat([]time.Duration{40 * time.Second}, 2*members-1), []fault{f}
	return p
}

func (p *plan) String() string {
	var faults []string
	if p.cut {
		faults = append(faults, fmt.Sprintf("apart n%d and n%d until the end", p.home, p.caller))
	}
	for _, f := range p.faults {
		faults = append(faults, f.String())
	}
	calls := ""
	if len(p.calls) > 0 {
		calls = fmt.Sprintf(" and %d calls from n%d (one by one: %v)", len(p.calls), p.caller, p.oneByOne)
	}
	return fmt.Sprintf("seed %d: %d commands from n%d%s; %s", p.seed, len(p.tasks), p.home, calls, strings.Join(faults, "; "))
}

// A siege is the plan of a round with a submitted job. Its home is killed again and again.
type siege struct {
	seed       uint64
	home       int
	tasks      []time.Duration
	blows      []fault       // each some time after the one before; apart and oneWay are from all others
	hasty      bool          // the home is killed as soon as the job has its name
	cancels    time.Duration // when the job is cancelled; 0: never
	copies     bool          // all members have the job, and another one takes it during the last blow
	unattended bool          // with copies: nobody runs "filch take"
}

func newSiege(seed uint64) *siege {
	rng := rand.New(rand.NewPCG(seed, 1))
	between := func(lo, hi time.Duration) time.Duration { return lo + time.Duration(rng.Int64N(int64(hi-lo))) }
	s := &siege{seed: seed, home: rng.IntN(members)}
	for range 60 + rng.IntN(60) {
		takes := between(10*time.Millisecond, 600*time.Millisecond)
		if rng.IntN(8) == 0 {
			takes = between(time.Second, 4*time.Second)
		}
		s.tasks = append(s.tasks, takes)
	}
	for range 3 + rng.IntN(2) {
		b := fault{at: between(500*time.Millisecond, 3*time.Second), lasts: between(0, time.Second), kind: killed, a: s.home, b: others}
		switch rng.IntN(8) {
		case 0:
			b.kind, b.lasts = frozen, between(500*time.Millisecond, 9*time.Second)
		case 1:
			b.kind, b.lasts = apart+kind(rng.IntN(2)), between(500*time.Millisecond, 12*time.Second)
		case 2:
			b.a = (s.home + 1 + rng.IntN(members-1)) % members
		case 3:
			b.lasts = between(7*time.Second, 11*time.Second) // longer than the leases of peers
		}
		if slices.ContainsFunc(s.blows, func(o fault) bool { return o.lasts > 4*time.Second }) {
			b.lasts = min(b.lasts, time.Second) // one long blow is enough for a short round
		}
		s.blows = append(s.blows, b)
	}
	s.hasty = rng.IntN(3) == 0
	switch seed % 8 { // so that any eight rounds have every kind
	case 0, 1:
		s.cancels = between(500*time.Millisecond, 8*time.Second)
	case 2: // no task ends between the blows
		s.tasks, s.blows = s.tasks[:12], nil
		for i := range s.tasks {
			s.tasks[i] = between(3*time.Second, 4*time.Second)
		}
		for range 4 {
			s.blows = append(s.blows, fault{at: between(100*time.Millisecond, time.Second), kind: killed, a: s.home})
		}
	case 3:
		s.copies = true
		s.blows = append(s.blows[:2], fault{at: between(500*time.Millisecond, 3*time.Second), lasts: between(0, 25*time.Second), kind: []kind{killed, apart}[rng.IntN(2)], a: s.home, b: others})
	}
	return s
}

// newUnattendedSiege makes a plan in which a node of a job with replicas fails briefly, and then the home node stays
// away until the job has moved by itself.
func newUnattendedSiege(seed uint64) *siege {
	rng := rand.New(rand.NewPCG(seed, 3))
	upTo := func(most time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(most))) }
	s := &siege{seed: seed, home: rng.IntN(members), copies: true, unattended: true}
	for range 80 {
		s.tasks = append(s.tasks, upTo(2*time.Second))
	}
	kinds := []kind{killed, restarted, frozen, unplugged, apart, oneWay}
	s.blows = []fault{
		{at: upTo(2 * time.Second), lasts: upTo(2 * time.Second), kind: kinds[rng.IntN(len(kinds))], a: rng.IntN(members), b: others},
		{at: 2*time.Second + upTo(2*time.Second), lasts: upTo(25 * time.Second), kind: kinds[seed%uint64(len(kinds))], a: s.home, b: others},
	}
	return s
}

func (s *siege) String() string {
	var blows []string
	for _, b := range s.blows {
		blows = append(blows, b.String())
	}
	text := fmt.Sprintf("seed %d: %d commands submitted at n%d; %s", s.seed, len(s.tasks), s.home, strings.Join(blows, "; "))
	if s.copies {
		text += "; all have the job, and another one takes it during the last of these"
	}
	if s.hasty {
		text += "; killed at once"
	}
	if s.cancels > 0 {
		text += fmt.Sprintf("; cancelled after %v", s.cancels.Round(time.Millisecond))
	}
	return text
}
