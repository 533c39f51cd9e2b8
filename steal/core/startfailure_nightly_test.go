//go:build system && nightly

package core_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// TestManyTasksThatLackSomethingOfTheirOwn: each is of a program of its own, and waits for a busy node that may have it. Home checks them now
// and then, since checking all whenever one more could not start would take minutes.
func TestManyTasksThatLackSomethingOfTheirOwn(t *testing.T) {
	const n, common = 4000, 20
	w := NewConcert(t, map[PeerID]int{"node": 4, "a": 2})
	for _, c := range w.Nodes {
		c.State.Config.Check = false // that would take the time
	}
	w.Members()
	w.Pass(2 * time.Second)
	s := onStage(w, map[string][]PeerID{"p": {"node", "a"}}, func(i uint64) string {
		if i < common {
			return "p"
		}
		return fmt.Sprint("p", i)
	})
	w.Submit("node", n, Terms{Name: "exec p", Kind: task.KindProc})
	begin := time.Now()
	s.play("node", 200*time.Millisecond)
	w.Step("a", Resize{Cores: 0})
	if s.play("node", 20*time.Second); s.starts["node"] < n-2*common {
		t.Errorf("%d have been tried", s.starts["node"])
	}
	w.Step("node", Members{List: []Member{{Peer: "node"}}})
	w.Step("node", Left{Peer: "a"})
	if done, failed := s.play("node", time.Second); done != common || failed != n-common {
		t.Errorf("%d are done and %d have failed when the last node that may have the programs is gone, want %d and %d", done, failed, common, n-common)
	}
	if took := time.Since(begin); took > 30*time.Second {
		t.Errorf("that takes %v", took)
	}
}
