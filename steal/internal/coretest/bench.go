package coretest

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/internal/proto"
)

// A Bench is a concert in which "node" freezes, thaws and preempts commands when its scheduler says so.
type Bench struct {
	*Concert
	Seen   int
	Frozen []proto.Piece
	Taken  []proto.Piece // in order
	Races  bool          // commands end by themselves before they are taken back
}

// NewBench returns "node", which has the given configuration, and "peer", which has no cores.
func NewBench(t *testing.T, cfg proto.Config) *Bench {
	w := NewConcert(t, map[proto.PeerID]int{"node": cfg.Cores, "peer": 0})
	cfg.ID, cfg.Incarnation, cfg.Check, cfg.Kinds = "node", 1, true, []task.Kind{task.KindFunc, task.KindProc}
	w.Nodes["node"] = NewNode(cfg, w.Now)
	w.Members()
	return &Bench{Concert: w}
}

// Pass lets time go by in small steps, and carries out what the node wants of its commands.
func (b *Bench) Pass(d time.Duration) {
	for end := b.Now + d; b.Now < end; {
		b.Concert.Pass(min(10*time.Millisecond, end-b.Now))
		b.Obey()
	}
}

// Obey carries out the effects that the node has emitted since the last call.
func (b *Bench) Obey() {
	for ; b.Seen < len(b.Did["node"]); b.Seen++ {
		switch e := b.Did["node"][b.Seen].(type) {
		case proto.Freeze:
			b.Frozen = append(b.Frozen, e.Piece)
		case proto.Thaw:
			b.Frozen = slices.DeleteFunc(b.Frozen, func(p proto.Piece) bool { return p == e.Piece })
		case proto.TakeBack:
			b.Taken = append(b.Taken, e.Piece)
			b.Runs["node"] = slices.DeleteFunc(b.Runs["node"], func(r proto.Run) bool { return r.Piece == e.Piece })
			state := task.Cancelled
			if b.Races {
				state = task.Done
			}
			b.Step("node", proto.Finished{Piece: e.Piece, State: state, Ran: b.Now - b.Nodes["node"].Machine.RunOf(e.Piece).StartedAt()})
		}
	}
}

// Awake counts the runs of a job that are not frozen.
func (b *Bench) Awake(name string) (n int) {
	for _, r := range b.Runs["node"] {
		if r.Terms.Name == name && !slices.Contains(b.Frozen, r.Piece) {
			n++
		}
	}
	return n
}
