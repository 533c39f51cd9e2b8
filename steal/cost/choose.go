package cost

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// A Why is the reason for a choice.
type Why uint8

// The reasons for a choice.
const (
	Nowhere   Why = iota // no node may run the task
	Only                 // there is no other candidate
	Best                 // it has the lowest 90th percentile of the total time
	TooLittle            // another node is better, but not by enough
	TooUnsure            // another node seems better, but the estimate is too uncertain
	Stays                // the function moved recently, and staying is not much worse
	Explores             // it has few samples and may be the best
	Hurries              // every node would probably miss the deadline, and this one is the fastest
	Probes               // it was given up, and may have recovered
)

// String returns the reason as a clause, such as "it is the best".
func (w Why) String() string {
	return [...]string{
		"no node can run the task", "it is the only eligible node", "it is expected to finish first",
		"another node is faster, but not by enough to justify moving", "another node may be faster, but the estimate is too uncertain",
		"the work moved here recently, and no other node is much faster", "it has few measurements and may be the fastest",
		"no node is likely to meet the deadline, and this one is the fastest",
		"it was slow or did not answer, and may have recovered",
	}[w]
}

// A Choice is the decision where a task should run, with its reason.
type Choice struct {
	Peer       string        // empty if no node may run the task
	Local      bool          // Peer is this node
	Chosen     Estimate      // for Peer
	Here       Estimate      // for this node, even if it is not a candidate
	Other      Estimate      // for the best other candidate; its Peer is empty if there is none
	Confidence float64       // probability that the chosen node is usually faster than Other
	Margin     time.Duration // by how much Chosen beats Other at the 90th percentile; negative if it loses
	Why        Why
	Candidates int
	Guess      bool // no input of a similar size has been seen, so the run times are little more than guesses
}

// Choose returns the best node for a task among all known members. It records the choice, so later choices count a core
// of that node as busy and prefer to keep the function on that node for a few runs.
func (m *Model) Choose(now time.Duration, a *Ask) Choice {
	s := m.search(now, a)
	return s.choose()
}

func (m *Model) search(now time.Duration, a *Ask) search {
	f := m.function(a.Function)
	return search{m: m, f: f, a: a, now: now, view: f.see(now, a)}
}

// choose makes the choice and records it.
func (s *search) choose() Choice {
	m, f, a, now := s.m, s.f, s.a, s.now
	s.all(true)
	if s.best.slot < 0 && a.Deadline > 0 {
		s.all(false)
		s.late = true
	}
	f.asked = s.view.x
	f.choices++
	c := s.settle()
	c.Guess = s.view.guess
	if c.Why != Nowhere {
		m.peers[c.Chosen.slot].place(now, c.Chosen.Run.Mean)
	}
	return c
}

// A search compares all peers for one choice.
type search struct {
	m    *Model
	f    *function
	a    *Ask
	now  time.Duration
	view view
	late bool // no peer meets the deadline

	duplicates bool // the caller sends probes as duplicates, so the choice itself is never a probe

	count        int
	best, second Estimate // slot is −1 if there is none
	here, stays  Estimate // this node and the function's last node, if they are candidates
	try          Estimate // the most promising peer for a trial
	hope         float64  // optimistic total time of try
}

// all compares all peers. If onTime is set, it skips peers that would miss the deadline. Most peers cannot win, so the
// cheap checks come first: a lower bound of the 90th percentile (floor), then the percentile itself, and labels and
// zones last.
func (s *search) all(onTime bool) {
	s.count = 0
	s.best.slot, s.second.slot, s.here.slot, s.stays.slot, s.try.slot = -1, -1, -1, -1, -1
	tracks, staying := s.f.tracks, s.f.stay.slot(s.m)
	from, to := s.window()
	for k := range s.m.peers {
		p := &s.m.peers[k]
		if p.ID == "" || p.Away != "" {
			continue
		}
		for len(tracks) > 0 && tracks[0].peer < p.slot {
			tracks = tracks[1:]
		}
		var t *track
		if len(tracks) > 0 && tracks[0].peer == p.slot && tracks[0].born == p.born {
			t = &tracks[0]
		}
		special, trial := p.Self || p.slot == staying, p.slot >= from && p.slot < to
		if !special && !trial && s.second.slot >= 0 && s.view.floor(s.a, p, t) >= s.second.score {
			s.count++ // assumed to be eligible without checking
			continue
		}
		parts := s.view.parts(s.now, s.a, p, t)
		total := parts.total()
		p90 := total.p90()
		trial = trial && newcomer(t, parts.run) && !s.f.awaits(p)
		hopeless := !special && s.second.slot >= 0 && p90 >= s.second.score
		if hopeless && !(trial && (s.try.slot < 0 || total.hope() < s.hope)) {
			s.count++
			continue
		}
		if s.a.rejects(p, t) != "" {
			continue
		}
		if onTime && s.a.Deadline > 0 && p90 > float64(s.a.Deadline) {
			continue
		}
		s.count++
		e := s.view.estimate(s.now, s.a, p, t)
		e.score = p90 + s.a.price(p, &e)
		s.take(p, &e, trial)
	}
}

// take compares a candidate with the best candidates so far.
func (s *search) take(p *peer, e *Estimate, trial bool) {
	if p.Self {
		s.here = *e
	}
	if p.slot == s.f.stay.peer {
		s.stays = *e
	}
	switch {
	case s.best.slot < 0 || e.score < s.best.score:
		s.best, s.second = *e, s.best
	case s.second.slot < 0 || e.score < s.second.score:
		s.second = *e
	}
	if trial {
		if hope := e.Total.hope(); s.try.slot < 0 || hope < s.hope {
			s.try, s.hope = *e, hope
		}
	}
}

// An Ask describes a task to be placed by Choose. Its slices are only read, and only during the call.
type Ask struct {
	Function string // function name, including any version, or the program of a command
	Hash     uint32 // hash of the function's name, as in Peer.Functions; 0 if unknown
	Kind     task.Kind
	In       int64 // bytes of input that would have to be transferred
	Out      int64 // bytes of the result; −1 means the function's average
	// Hint is the caller's estimate of the run time on a reference core, or 0. Samples take precedence.
	Hint     time.Duration
	Deadline time.Duration // time from now by which the outcome must be back; 0 means none
	Needs    task.Resources
	Local    bool     // only this node may run it
	NotHere  bool     // the function is not registered on this node
	Zones    []string // zones that the data must not leave, checked for this node too; nil means any
	Require  []string // labels, "key=value", that the node must have
	On       []string // IDs of the only nodes that may run it
	Avoid    []string // IDs or labels of nodes to avoid
	// Energy is the number of seconds of waiting that are worth one second of a busy core on this machine. A second of
	// network transfer counts as RadioShare of a core second.
	Energy float64
}

// RadioShare is the power of sending and receiving, as a share of the power of a busy core.
const RadioShare = 0.3

// Reasons why a peer is not a candidate.
const (
	RejectedLocal    = "is remote, and the task must run locally"
	RejectedOn       = "is not among the requested nodes"
	RejectedAvoid    = "is on the list of nodes to avoid"
	RejectedZone     = "is outside the allowed zones"
	RejectedLabel    = "lacks a required label"
	RejectedKind     = "does not accept such tasks from other nodes"
	RejectedMemory   = "has too little memory"
	RejectedCores    = "has too few cores"
	RejectedFunction = "is not known to have this function"
	RejectedUnknown  = "has no such function registered"
	RejectedDeadline = "would probably miss the deadline"
)

// rejections maps each task.Bar to the text for Estimate.Rejected.
var rejections = [...]struct {
	bar task.Bar
	why string
}{
	{task.BarLocal, RejectedLocal}, {task.BarOn, RejectedOn}, {task.BarAvoid, RejectedAvoid},
	{task.BarKind, RejectedKind}, {task.BarLabel, RejectedLabel}, {task.BarMemory, RejectedMemory},
	{task.BarCores, RejectedCores}, {task.BarNamed, "has too little "}, {task.BarKept, "is reserved for jobs that require "},
}

// rejects returns the reason why the task cannot run on p, or "" if it can. t is the function's track for p, or nil.
func (a *Ask) rejects(p *peer, t *track) string {
	bounds := task.Bounds[string]{Kind: a.Kind, Needs: &a.Needs, Require: a.Require, On: a.On, Avoid: a.Avoid,
		Local: a.Local}
	bar, of := bounds.Bar(&task.Site[string]{ID: p.ID, Home: p.Self, Kinds: p.Kinds, Labels: p.Labels, Cores: p.Cores,
		Memory: p.Memory, Has: p.Has})
	switch {
	case p.Away != "":
		return p.Away
	case bar != "":
		for _, r := range rejections {
			if r.bar == bar && (bar == task.BarNamed || bar == task.BarKept) {
				return r.why + of
			} else if r.bar == bar {
				return r.why
			}
		}
		return string(bar)
	case a.Zones != nil && !slices.Contains(a.Zones, p.Zone):
		return RejectedZone
	case p.Self && a.NotHere:
		return RejectedUnknown
	case !p.Self && a.Kind == task.KindFunc && !p.Knows && t == nil &&
		(a.Hash == 0 || !slices.Contains(p.Functions, a.Hash)):
		return RejectedFunction
	}
	return ""
}
