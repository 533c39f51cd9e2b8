package core

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// A StealCount counts the steals and steal attempts of this node, To, at the peer From.
type StealCount struct {
	From, To PeerID
	Level    uint8  // distance of From at the last attempt
	Tasks    uint64 // tasks that were granted and accepted
	Grants   uint64 // grants that brought these tasks
	// Failed counts the attempts that brought no tasks, by reason.
	Failed map[string]uint64
}

// steals holds a StealCount for each peer. Peers beyond maxStealPeers share one entry with an empty name.
type steals struct{ by map[PeerID]*StealCount }

const (
	maxStealPeers  = 1024
	maxFailReasons = 32 // limited because reasons are arbitrary text from peers
)

func (s *steals) of(p PeerID, level uint8) *StealCount {
	if s.by == nil {
		s.by = make(map[PeerID]*StealCount)
	}
	if _, old := s.by[p]; !old && len(s.by) >= maxStealPeers {
		p = ""
	}
	n := s.by[p]
	if n == nil {
		n = &StealCount{From: p}
		s.by[p] = n
	}
	n.Level = level
	return n
}

func (s *steals) took(p PeerID, level uint8, tasks uint64) {
	n := s.of(p, level)
	n.Tasks += tasks
	n.Grants++
}

func (s *steals) failed(p PeerID, level uint8, reason string) {
	n := s.of(p, level)
	if n.Failed == nil {
		n.Failed = make(map[string]uint64)
	}
	if _, old := n.Failed[reason]; !old && len(n.Failed) >= maxFailReasons {
		reason = "other reasons"
	}
	n.Failed[reason]++
}

// Steals returns a copy of this node's steal counts, nearest peers first.
func (c *counts) Steals() []StealCount {
	var all []StealCount
	for _, n := range c.steals.by {
		s := *n
		s.To, s.Failed = c.cfg.ID, maps.Clone(n.Failed)
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b StealCount) int {
		return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(a.From, b.From))
	})
	return all
}

// A GivenCount counts the tasks of one home node that the peer To has taken from this node and reported outcomes for.
type GivenCount struct {
	To, Home      PeerID // both are empty in the entry that sums up evicted counts
	Job           JobID  // job of the last task
	Level         uint8  // distance of To
	Tasks, Failed uint64
	Ran           time.Duration
}

// given holds a GivenCount for each pair of peer and home node. Beyond maxGiven, the least recently updated entries are
// merged into one.
type given struct {
	by    map[givenKey]*givenCount
	turns uint64
}

type givenKey struct{ to, home PeerID }

type givenCount struct {
	GivenCount
	last uint64 // value of given.turns at the last update
}

const maxGiven = 1024

func (g *given) count(level uint8, to PeerID, o *Outcome) {
	if g.by == nil {
		g.by = make(map[givenKey]*givenCount)
	}
	k := givenKey{to, o.Job.Home}
	n := g.by[k]
	if n == nil {
		if len(g.by) >= maxGiven {
			g.sumUpOldest()
		}
		n = &givenCount{GivenCount: GivenCount{To: to, Home: k.home}}
		g.by[k] = n
	}
	g.turns++
	n.last, n.Level, n.Job = g.turns, level, o.Job
	n.Tasks += o.Len()
	n.Ran += o.Ran
	for _, x := range o.Exceptions {
		if x.State != task.Done {
			n.Failed++
		}
	}
}

func (g *given) sumUpOldest() {
	var oldest *givenCount
	for k, n := range g.by {
		if k != (givenKey{}) && (oldest == nil || n.last < oldest.last) {
			oldest = n
		}
	}
	sum := g.by[givenKey{}]
	if sum == nil {
		sum = new(givenCount)
		g.by[givenKey{}] = sum
	}
	sum.Tasks += oldest.Tasks
	sum.Failed += oldest.Failed
	sum.Ran += oldest.Ran
	sum.Level = max(sum.Level, oldest.Level)
	delete(g.by, givenKey{oldest.To, oldest.Home})
}

// Given returns a copy of the counts of tasks that peers have taken from this node, nearest peers first.
func (c *counts) Given() []GivenCount {
	var all []GivenCount
	for _, n := range c.given.by {
		all = append(all, n.GivenCount)
	}
	slices.SortFunc(all, func(a, b GivenCount) int {
		return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(a.To, b.To), cmp.Compare(a.Home, b.Home))
	})
	return all
}
