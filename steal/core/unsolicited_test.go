package core

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// TestUnaskedGrantsAreBounded: a grantor that answers no offer has us hold so much and no more; the rest goes back.
func TestUnaskedGrantsAreBounded(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.members()
	w.pass(5 * time.Second)
	u, n := w.nodes["thief"].uplinks["home"], uint64(0)
	push := func(tasks uint64) {
		n++
		p := Part{Piece: Piece{JobID{"home", n}, Span{0, tasks}, Attempt{Incarnation: 1, N: uint32(n)}}, Terms: Terms{Name: "f", Kind: task.KindFunc}, Depth: 1}
		w.step("thief", Received{From: "home", Frame: Frame{Inc: 1, Session: u.session, Epoch: u.epoch, Seq: u.lastReceivedSeq + 1, Msg: Grant{N: u.lastAppliedGrant + 1, Parts: []Part{p}}}})
	}
	w.deaf["thief"], w.deaf["home"] = true, true
	for range 1000 {
		push(1)
	}
	if held := w.nodes["thief"].Held(); held < 2 || held > maxUnsolicitedTasks+maxBatchSize {
		t.Errorf("of a thousand unasked tasks %d are held", held)
	}
	push(1 << 40)
	if held := w.nodes["thief"].Held(); held > maxUnsolicitedTasks+maxBatchSize {
		t.Errorf("of an unasked span %d are held", held)
	}
	back := 0
	for _, m := range messages[Report](w, "thief", "home") {
		for _, e := range m.Ends {
			if e.Kind == EndReturned && e.Refused == cause.Unsolicited {
				back++
			}
		}
	}
	if back < 1000-maxUnsolicitedTasks-maxBatchSize {
		t.Errorf("%d went back", back)
	}
}
