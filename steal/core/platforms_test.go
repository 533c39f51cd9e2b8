package core

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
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
			w := newConcert(t, map[PeerID]int{"laptop": 1, "board": 1})
			labels := map[PeerID][]string{"laptop": {"arch=amd64", "os=linux"}, "board": {"arch=" + c.boardArch, "os=linux"}}
			var members []Member
			for _, id := range w.order {
				members = append(members, Member{Peer: id, Cores: 1, Labels: labels[id], Kinds: w.nodes[id].cfg.Kinds})
			}
			for _, id := range w.order {
				cfg := w.nodes[id].cfg
				cfg.Labels = labels[id]
				w.nodes[id] = New(cfg, w.now)
				w.step(id, Members{members})
			}
			w.pass(2 * time.Second)
			w.submit("laptop", tasks, Terms{Name: "exec python3", Kind: task.KindProc, Carries: true})
			starts := make(map[PeerID]int)
			for range 10 * tasks {
				w.pass(time.Second)
				for _, id := range w.order {
					runs := w.runs[id]
					w.runs[id] = nil
					for _, r := range runs {
						starts[id]++
						end := Finished{Piece: r.Piece, State: task.Done, Ran: time.Second}
						if c.fails(id, starts[id]) {
							end.State, end.Exit = task.Failed, 1
						}
						w.step(id, end)
					}
				}
				w.settle()
			}
			if !did[JobDone](w, "laptop") || starts["laptop"]+starts["board"] != tasks {
				t.Fatalf("the commands have started %v times, want %d in all", starts, tasks)
			}
			if isAvoided := starts["board"] <= 2*maxForeignFailures; isAvoided != c.isAvoided {
				t.Errorf("the commands have started %v times", starts)
			}
		})
	}
}
