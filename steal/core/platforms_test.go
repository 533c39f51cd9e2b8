package core_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// A node of another platform gets no more commands of a job that fails only there, and no command runs twice.
func TestAJobAvoidsAnotherPlatformOnWhichItFails(t *testing.T) {
	const tasks = 60
	for _, c := range []struct {
		name      string
		boardArch string
		fails     func(node PeerID, starts int) bool
		isAvoided bool
	}{
		{"it fails only on the board", "arm64", func(node PeerID, _ int) bool { return node == "board" }, true},
		{"it fails everywhere", "arm64", func(PeerID, int) bool { return true }, false},
		{"one command fails on the board", "arm64", func(node PeerID, starts int) bool { return node == "board" && starts == 1 }, false},
		{"the board has the same platform", "amd64", func(node PeerID, _ int) bool { return node == "board" }, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := NewConcert(t, map[PeerID]int{"laptop": 1, "board": 1})
			labels := map[PeerID][]string{"laptop": {"arch=amd64", "os=linux"}, "board": {"arch=" + c.boardArch, "os=linux"}}
			var members []Member
			for _, id := range w.Order {
				members = append(members, Member{Peer: id, Cores: 1, Labels: labels[id], Kinds: w.Nodes[id].State.Config.Kinds})
			}
			for _, id := range w.Order {
				cfg := w.Nodes[id].State.Config
				cfg.Labels = labels[id]
				w.Nodes[id] = NewNode(cfg, w.Now)
				w.Step(id, Members{List: members})
			}
			w.Pass(2 * time.Second)
			w.Submit("laptop", tasks, Terms{Name: "exec python3", Kind: task.KindProc, Carries: true})
			starts := make(map[PeerID]int)
			for range 10 * tasks {
				w.Pass(time.Second)
				for _, id := range w.Order {
					runs := w.Runs[id]
					w.Runs[id] = nil
					for _, r := range runs {
						starts[id]++
						end := Finished{Piece: r.Piece, State: task.Done, Ran: time.Second}
						if c.fails(id, starts[id]) {
							end.State, end.Exit = task.Failed, 1
						}
						w.Step(id, end)
					}
				}
				w.Settle()
			}
			if !Did[JobDone](w, "laptop") || starts["laptop"]+starts["board"] != tasks {
				t.Fatalf("the commands have started %v times, want %d in all", starts, tasks)
			}
			if isAvoided := starts["board"] <= 2*MaxForeignFailures; isAvoided != c.isAvoided {
				t.Errorf("the commands have started %v times", starts)
			}
		})
	}
}
