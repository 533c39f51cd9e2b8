package recorder

import (
	"fmt"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// TestHomesTakenAreBounded checks that the number of sources is limited and that the totals stay correct. Each run can
// be a home of its own, and a node outlives many runs.
func TestHomesTakenAreBounded(t *testing.T) {
	x := NewTally("self", nil, func() {})
	end := func(home core.PeerID) {
		r := &steal.Run{Run: core.Run{Terms: core.Terms{Kind: task.KindProc}, From: "peer"}}
		started := startedPiece{kind: r.Terms.Kind, from: r.From, running: x.recordStart(r)}
		x.countEnd(started, &steal.End{Finished: core.Finished{
			Piece: core.Piece{Job: core.JobID{Home: home, Seq: 1}, Span: core.Span{Lo: 0, Hi: 1}}, State: task.Done, Ran: time.Second,
		}})
	}
	const runs = 5 * maxStealSources
	for k := range runs {
		end("always")
		end(core.PeerID(fmt.Sprint("run-", k)))
	}
	all := x.Stolen()
	if len(all) > maxStealSources+1 {
		t.Errorf("%d homes are told apart", len(all))
	}
	tasks, ran := uint64(0), time.Duration(0)
	for _, h := range all {
		tasks += h.Tasks
		ran += h.Ran
	}
	if tasks != 2*runs || ran != 2*runs*time.Second {
		t.Errorf("%d tasks in %v, not %d in as many seconds", tasks, ran, 2*runs)
	}
	if all[Source{"always", "peer"}].Tasks != runs {
		t.Errorf("of a home that gives work all the time %d tasks are left, not %d", all[Source{"always", "peer"}].Tasks, runs)
	}
}

// BenchmarkRecordingAPiece measures the cost of recording the end of a piece in the history, the accounts and the
// timer.
func BenchmarkRecordingAPiece(b *testing.B) {
	x := NewTally("self", nil, func() {})
	piece := core.Piece{Job: core.JobID{Home: "home", Seq: 1}, Span: core.Span{Lo: 0, Hi: 1}}
	running := x.recordStart(&steal.Run{Run: core.Run{Piece: piece, Terms: core.Terms{Kind: task.KindFunc, As: "lab"}}})
	end, wall := steal.End{Finished: core.Finished{Piece: piece, State: task.Done, Ran: time.Microsecond}}, sinceUnixEpoch(time.Now())
	for b.Loop() {
		running.Start += 5 * time.Microsecond
		x.ledger.recordEnd(running, &end, running.Start+time.Microsecond, wall+running.Start)
	}
}
