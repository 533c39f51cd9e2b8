package coretest

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/internal/proto"
)

// RecallsStop checks that a grantor does not go on for ten minutes to recall tasks that do not wait any more.
func (w *Concert) RecallsStop(t *testing.T, from, to proto.PeerID) {
	t.Helper()
	before := len(Messages[proto.Recall](w, from, to))
	w.Pass(10 * time.Minute)
	if n := len(Messages[proto.Recall](w, from, to)) - before; n > 20 {
		t.Errorf("%d recalls in ten minutes in which nothing waits", n)
	}
}

// Did reports whether a node has emitted an effect of type E.
func Did[E proto.Effect](w *Concert, id proto.PeerID) bool {
	for _, e := range w.Did[id] {
		if _, ok := e.(E); ok {
			return true
		}
	}
	return false
}

// RunsOf counts the runs of a job at a node.
func (w *Concert) RunsOf(at proto.PeerID, name string) (n int) {
	for _, r := range w.Runs[at] {
		if r.Terms.Name == name {
			n++
		}
	}
	return n
}

// End ends the runs of a job at a node.
func (w *Concert) End(at proto.PeerID, name string, took time.Duration) {
	for _, r := range slices.Clone(w.Runs[at]) {
		if r.Terms.Name == name {
			w.Step(at, proto.Finished{Piece: r.Piece, State: task.Done, Ran: took})
		}
	}
	w.Runs[at] = slices.DeleteFunc(w.Runs[at], func(r proto.Run) bool { return w.Nodes[at].Machine.RunOf(r.Piece) == nil })
}

// CommitsOf returns the commits of a home node that cover task i.
func CommitsOf(w *Concert, home proto.PeerID, i uint64) (all []proto.Commit) {
	for _, e := range w.Did[home] {
		if c, ok := e.(proto.Commit); ok && c.Piece.Lo <= i && i < c.Piece.Hi {
			all = append(all, c)
		}
	}
	return all
}

// Turns ends the runs of a node one by one, the oldest first, until f returns true for one that has started.
func (w *Concert) Turns(id proto.PeerID, each time.Duration, most int, f func(proto.Run) (enough bool)) (ended int) {
	seen := len(w.Runs[id])
	for ended = 0; ended < most; ended++ {
		for _, r := range w.Runs[id][seen:] {
			if f(r) {
				return ended
			}
		}
		if len(w.Runs[id]) == 0 {
			w.T.Fatal("nothing runs")
		}
		w.Pass(each)
		r := w.Runs[id][0]
		w.Runs[id] = w.Runs[id][1:]
		seen = len(w.Runs[id])
		w.Step(id, proto.Finished{Piece: r.Piece, State: task.Done, Ran: each * time.Duration(r.Piece.Len())})
		w.Settle()
	}
	return ended
}

// Named returns a predicate for the runs of one function or command.
func Named(name string) func(proto.Run) bool {
	return func(r proto.Run) bool { return r.Terms.Name == name }
}

// Equip starts a node anew with what it has for tasks.
func (w *Concert) Equip(id proto.PeerID, memory int64, has ...string) {
	cfg := w.Nodes[id].State.Config
	cfg.Memory = memory
	for _, text := range has {
		s, err := task.ParseSupply(text)
		if err != nil {
			w.T.Fatal(err)
		}
		cfg.Has = append(cfg.Has, s)
	}
	w.Nodes[id] = NewNode(cfg, w.Now)
}

// Needs reads needs from their notation.
func Needs(list ...string) task.Resources {
	r, err := task.ParseResources(list)
	if err != nil {
		panic(err)
	}
	return r
}

// Served runs tasks of a fixed length on a node's one core, one after another. It calls f with every task that starts
// there, until f returns true.
func (w *Concert) Served(id proto.PeerID, takes time.Duration, f func(proto.Run) (enough bool)) {
	for range 100000 {
		if len(w.Runs[id]) == 0 {
			w.Pass(takes)
			continue
		}
		for _, r := range w.Runs[id] {
			if f(r) {
				return
			}
		}
		w.Pass(takes)
		w.Done(id, takes)
	}
	w.T.Fatal("it goes on for ever")
}
