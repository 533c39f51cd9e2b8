package report

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/internal/proto"
)

// A StealCount counts the steals and steal attempts of this node, To, at the peer From.
type StealCount struct {
	From, To proto.PeerID
	Level    uint8  // distance of From at the last attempt
	Tasks    uint64 // tasks that were granted and accepted
	Grants   uint64 // the number of grants from which tasks were accepted
	// Failed counts the attempts that brought no tasks, by reason.
	Failed map[string]uint64
}

// StealCounts holds a StealCount for each peer. Peers beyond MaxStealPeers share one entry with an empty name.
type StealCounts struct{ byPeer map[proto.PeerID]*StealCount }

const (
	MaxStealPeers  = 1024 // the most peers that are counted separately
	MaxFailReasons = 32   // the most reasons for failed steals counted per peer, since they are arbitrary text
)

func (s *StealCounts) ensurePeer(p proto.PeerID, level uint8) *StealCount {
	if s.byPeer == nil {
		s.byPeer = make(map[proto.PeerID]*StealCount)
	}
	if _, old := s.byPeer[p]; !old && len(s.byPeer) >= MaxStealPeers {
		p = ""
	}
	n := s.byPeer[p]
	if n == nil {
		n = &StealCount{From: p}
		s.byPeer[p] = n
	}
	n.Level = level
	return n
}

// RecordSuccess counts a grant from which this node has accepted tasks.
func (s *StealCounts) RecordSuccess(p proto.PeerID, level uint8, tasks uint64) {
	n := s.ensurePeer(p, level)
	n.Tasks += tasks
	n.Grants++
}

// RecordFailure counts a steal attempt that brought no tasks.
func (s *StealCounts) RecordFailure(p proto.PeerID, level uint8, reason string) {
	n := s.ensurePeer(p, level)
	if n.Failed == nil {
		n.Failed = make(map[string]uint64)
	}
	if _, old := n.Failed[reason]; !old && len(n.Failed) >= MaxFailReasons {
		reason = "other reasons"
	}
	n.Failed[reason]++
}

// A GivenCount counts the tasks of one home node that the peer To has taken from this node and reported outcomes for.
type GivenCount struct {
	To, Home      proto.PeerID // the peer and the tasks' home node; empty in the entry that sums up evicted counts
	Job           proto.JobID  // job of the last task
	Level         uint8        // distance of To
	Tasks, Failed uint64
	Ran           time.Duration
}

// OutcomeCounts holds a GivenCount for each pair of peer and home node. Beyond MaxOutcomeCounts, the least recently
// updated entries are merged into one.
type OutcomeCounts struct {
	byKey       map[outcomeCountKey]*outcomeCount
	updateCount uint64
}

type outcomeCountKey struct{ peer, home proto.PeerID }

type outcomeCount struct {
	GivenCount
	lastUpdate uint64 // value of OutcomeCounts.updateCount at the last update
}

// MaxOutcomeCounts limits the entries of an OutcomeCounts. Beyond it, the oldest are merged.
const MaxOutcomeCounts = 1024

// Record counts an outcome of tasks that this node has granted to a peer.
func (g *OutcomeCounts) Record(level uint8, to proto.PeerID, o *proto.Outcome) {
	if g.byKey == nil {
		g.byKey = make(map[outcomeCountKey]*outcomeCount)
	}
	k := outcomeCountKey{to, o.Job.Home}
	n := g.byKey[k]
	if n == nil {
		if len(g.byKey) >= MaxOutcomeCounts {
			g.mergeOldest()
		}
		n = &outcomeCount{GivenCount: GivenCount{To: to, Home: k.home}}
		g.byKey[k] = n
	}
	g.updateCount++
	n.lastUpdate, n.Level, n.Job = g.updateCount, level, o.Job
	n.Tasks += o.Len()
	n.Ran += o.Ran
	for _, x := range o.Exceptions {
		if x.State != task.Done {
			n.Failed++
		}
	}
}

func (g *OutcomeCounts) mergeOldest() {
	var oldest *outcomeCount
	for k, n := range g.byKey {
		if k != (outcomeCountKey{}) && (oldest == nil || n.lastUpdate < oldest.lastUpdate) {
			oldest = n
		}
	}
	sum := g.byKey[outcomeCountKey{}]
	if sum == nil {
		sum = new(outcomeCount)
		g.byKey[outcomeCountKey{}] = sum
	}
	sum.Tasks += oldest.Tasks
	sum.Failed += oldest.Failed
	sum.Ran += oldest.Ran
	sum.Level = max(sum.Level, oldest.Level)
	delete(g.byKey, outcomeCountKey{oldest.To, oldest.Home})
}

// Sorted returns a copy of the counts of the node self, nearest peers first.
func (s *StealCounts) Sorted(self proto.PeerID) (all []StealCount) {
	for _, n := range s.byPeer {
		count := *n
		count.To, count.Failed = self, maps.Clone(n.Failed)
		all = append(all, count)
	}
	slices.SortFunc(all, func(a, b StealCount) int { return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(a.From, b.From)) })
	return all
}

// Sorted returns a copy of the counts, nearest peers first.
func (g *OutcomeCounts) Sorted() (all []GivenCount) {
	for _, n := range g.byKey {
		all = append(all, n.GivenCount)
	}
	slices.SortFunc(all, func(a, b GivenCount) int {
		return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(a.To, b.To), cmp.Compare(a.Home, b.Home))
	})
	return all
}
