package core

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

var carriedTerms = Terms{Name: "carried", Kind: task.KindProc, Receipts: true, Carries: true}

// takeCommits returns the outcomes that the home has committed since the last call.
func (w *concert) takeCommits() (all []Commit) {
	for _, e := range w.did["home"] {
		if c, ok := e.(Commit); ok {
			all = append(all, c)
		}
	}
	w.did["home"] = nil
	return all
}

// TestADiscardedOutcomeRunsAgainAtHome checks that the task waits for its home although the peer is idle, that the peer's
// repeated report does not count, and that a discarded failure uses up no retry.
func TestADiscardedOutcomeRunsAgainAtHome(t *testing.T) {
	for _, state := range []task.State{task.Done, task.Failed} {
		w := newConcert(t, map[PeerID]int{"home": 1, "peer": 1})
		w.members()
		w.submit("home", 2, carriedTerms)
		w.pass(5 * time.Second)
		remote := w.runs["peer"][0].Piece
		w.runs["peer"] = nil
		w.step("peer", Finished{Piece: remote, State: state, Ran: time.Second})
		w.pass(100 * time.Millisecond)
		first := w.takeCommits()
		if len(first) != 1 || !first[0].MayRerun {
			t.Fatalf("the peer's outcome: %+v", first)
		}
		w.step("home", Rerun{Of: first[0], Reason: "a conflict"})
		home := w.nodes["home"]
		home.handleOutcomeAtHome(home.downlinks["peer"], &Outcome{Piece: remote, Host: "peer", Warrant: home.issueWarrant(remote.Job, remote.Span, remote.Attempt, "peer")})
		w.pass(time.Minute)
		if st, _ := home.jobs[remote.Job].state.Get(remote.Lo); st != taskQueued || len(w.runs["peer"]) > 0 {
			t.Fatalf("while the home is busy the task has the state %d, and the peer runs %+v", st, w.runs["peer"])
		}
		w.done("home", time.Second)
		w.pass(time.Second)
		w.done("home", time.Second)
		last := w.takeCommits()
		if len(last) != 2 || last[1].Piece.Span != remote.Span || last[1].MayRerun || last[1].Fails != 0 || !home.jobs[remote.Job].done {
			t.Errorf("after a discarded outcome %v: %+v", state, last)
		}
	}
}

// TestADiscardedTaskAlwaysGetsAnOutcome covers a job that is cancelled meanwhile, and a home that loses its cores.
func TestADiscardedTaskAlwaysGetsAnOutcome(t *testing.T) {
	for _, want := range []task.State{task.Cancelled, task.Failed} {
		w := newConcert(t, map[PeerID]int{"home": 1, "peer": 1})
		w.members()
		w.submit("home", 2, carriedTerms)
		w.pass(5 * time.Second)
		w.done("peer", time.Second)
		w.pass(100 * time.Millisecond)
		of := w.takeCommits()[0]
		if want == task.Cancelled {
			w.step("home", CancelJob{Job: of.Piece.Job})
		} else {
			w.step("home", Resize{Cores: 0})
		}
		w.step("home", Rerun{Of: of, Reason: "a conflict"})
		w.pass(time.Minute)
		if all := w.takeCommits(); !slices.ContainsFunc(all, func(c Commit) bool { return c.Piece.Span == of.Piece.Span && c.State == want && !c.MayRerun }) {
			t.Errorf("want %v: %+v", want, all)
		}
	}
}

// TestTasksThatAlwaysConflictStayAtHome runs 64 tasks, short and long ones. If their outcomes are kept, they spread.
func TestTasksThatAlwaysConflictStayAtHome(t *testing.T) {
	for _, c := range []struct {
		each        time.Duration
		conflict    bool
		least, most int // tasks that run on the peer
	}{{time.Second, true, 1, 8}, {time.Minute, true, 1, 12}, {time.Second, false, 25, 40}} {
		w := newConcert(t, map[PeerID]int{"home": 1, "peer": 1})
		w.members()
		w.submit("home", 64, carriedTerms)
		remote := 0
		for ended := 0; ended < 64; {
			w.pass(c.each)
			remote += w.done("peer", c.each)
			w.done("home", c.each)
			w.pass(50 * time.Millisecond)
			for _, o := range w.takeCommits() {
				if o.MayRerun && c.conflict {
					w.step("home", Rerun{Of: o, Reason: "a conflict"})
					continue
				}
				ended += int(o.Piece.Len())
				w.step("home", Kept{Job: o.Piece.Job, Span: o.Piece.Span})
			}
		}
		if remote < c.least || remote > c.most {
			t.Errorf("%+v: %d tasks ran on the peer", c, remote)
		}
	}
}

// TestConflictingTasksOfASnapshotRunAlone keeps only the first of the outcomes that arrive together, as a counter would.
func TestConflictingTasksOfASnapshotRunAlone(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 2, "peer": 2})
	w.members()
	terms := carriedTerms
	terms.Origin = true
	w.submit("home", 100, terms)
	kept, discarded := 0, 0
	for round := 0; kept < 100 && round < 200; round++ {
		w.pass(time.Minute)
		w.done("peer", time.Minute)
		w.done("home", time.Minute)
		w.pass(50 * time.Millisecond)
		for i, o := range w.takeCommits() {
			if i == 0 {
				kept++
				w.step("home", Kept{Job: o.Piece.Job, Span: o.Piece.Span})
			} else if discarded++; o.MayRerun {
				w.step("home", Rerun{Of: o, Reason: "a conflict"})
			} else {
				t.Fatalf("this outcome cannot be discarded: %+v", o)
			}
		}
	}
	if kept != 100 || discarded == 0 || discarded > 75 {
		t.Errorf("%d outcomes were kept, and %d discarded", kept, discarded)
	}
}

// TestTheRerunsOfASnapshotsTaskAreBounded also checks that a repeated report of a discarded outcome does not count.
func TestTheRerunsOfASnapshotsTaskAreBounded(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "peer": 1})
	w.members()
	terms := carriedTerms
	terms.Origin = true
	w.submit("home", 1, terms)
	for n := 0; n <= maxDiscards; n++ {
		w.pass(5 * time.Second)
		w.done("peer", time.Second)
		w.pass(100 * time.Millisecond)
		all := w.takeCommits()
		if len(all) != 1 || all[0].MayRerun != (n < maxDiscards) {
			t.Fatalf("after %d conflicts: %+v", n, all)
		}
		p, home := all[0].Piece, w.nodes["home"]
		w.step("home", Rerun{Of: all[0], Reason: "a conflict"})
		home.handleOutcomeAtHome(home.downlinks["peer"], &Outcome{Piece: p, Host: "peer", Warrant: home.issueWarrant(p.Job, p.Span, p.Attempt, "peer")})
	}
}
