package core_test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// aGang are terms of commands of which n start together.
func aGang(n uint32) Terms { return Terms{Kind: task.KindProc, Gang: n} }

// runningTasks returns how many tasks of jobs the engines of a concert have.
func runningTasks(w *Concert) (n int) {
	for _, id := range w.Order {
		n += len(w.Runs[id])
	}
	return n
}

// TestAGangStartsWholeOrNotAtAll over nodes that each have room for a part of it: while one of them takes nothing, none starts.
func TestAGangStartsWholeOrNotAtAll(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"a": 1, "b": 2, "home": 1})
	w.Members()
	w.Step("a", Cordon{On: true})
	w.Submit("home", 8, aGang(4))
	for range 300 {
		if w.Pass(time.Second / 10); runningTasks(w) != 0 {
			t.Fatalf("%d run, though there is no room for a gang of 4", runningTasks(w))
		}
	}
	w.Step("a", Cordon{})
	ended := 0
	for range 600 {
		w.Pass(time.Second / 10)
		if n := runningTasks(w); n != 0 && n != 4 {
			t.Fatalf("%d run of a gang of 4", n)
		} else if n == 4 {
			for _, id := range w.Order {
				for _, r := range w.Runs[id] {
					if len(r.Hosts) != 4 || r.Hosts[r.Piece.Lo%4] != id {
						t.Errorf("%v runs at %s, and is told that its gang runs at %v", r.Piece, id, r.Hosts)
					}
				}
			}
			for _, id := range w.Order {
				ended += w.Done(id, time.Second)
			}
		}
	}
	if ended != 8 {
		t.Errorf("%d have ended, want 8", ended)
	}
}

// TestGangsDoNotBlockEachOther for long, though each gets a part of the cores that the others need.
func TestGangsDoNotBlockEachOther(t *testing.T) {
	for seed := range uint64(20) {
		w := NewConcert(t, map[PeerID]int{"a": 2, "b": 2, "c": 2})
		w.Members()
		for k, id := range w.Order {
			w.Nodes[id].State.Rand = rand.New(rand.NewPCG(seed, uint64(k)))
			w.Submit(id, 5, aGang(5))
			w.Submit(id, 5, aGang(5))
		}
		ended := 0
		for range 1200 {
			w.Pass(time.Second / 10)
			for _, id := range w.Order {
				ended += w.Done(id, time.Second)
			}
		}
		if ended != 30 {
			t.Errorf("seed %d: %d have ended after two minutes, want 30", seed, ended)
		}
	}
}

// TestAGangThatLosesAMemberStartsAnewAsAWhole: the others are ended, and what they end in does not count.
func TestAGangThatLosesAMemberStartsAnewAsAWhole(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"a": 1, "b": 1, "c": 1, "home": 1})
	w.Members()
	w.Submit("home", 3, aGang(3))
	w.Pass(5 * time.Second)
	if runningTasks(w) != 3 {
		t.Fatalf("%d run, want 3", runningTasks(w))
	}
	var lost, other PeerID
	for _, id := range w.Order {
		if id == "home" || len(w.Runs[id]) == 0 {
			continue
		}
		if lost == "" {
			lost = id
		} else {
			other = id
		}
	}
	w.Lost = func(f Flight) bool { return f.From == lost || f.To == lost }
	w.Pass(LeaseTTL + BeatEvery)
	for _, id := range []PeerID{other, "home"} {
		halted := false
		for _, e := range w.Did[id] {
			if h, ok := e.(Halt); ok {
				halted = halted || h.Piece == w.Runs[id][0].Piece
			}
		}
		if !halted {
			t.Fatalf("%s runs on without %s", id, lost)
		}
	}
	w.Done("home", time.Second) // it has ended by itself before the halt came
	w.Step(other, Finished{Piece: w.Runs[other][0].Piece, State: task.Cancelled})
	w.Runs[other], w.Runs[lost] = nil, nil
	w.Settle()
	w.Pass(10 * time.Second)
	if n := runningTasks(w); n != 3 {
		t.Fatalf("%d run, want all 3 anew", n)
	}
	for _, id := range w.Order {
		w.Done(id, time.Second)
	}
	commits := 0
	for _, e := range w.Did["home"] {
		if c, ok := e.(Commit); ok && c.State == task.Done {
			commits += int(c.Piece.Len())
		}
	}
	if commits != 3 {
		t.Errorf("%d have succeeded, want 3", commits)
	}
}

// TestAWaitingGangDoesNotRun in what users see, though some of its members hold cores.
func TestAWaitingGangDoesNotRun(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1, "peer": 1})
	w.Members()
	w.Submit("home", 3, aGang(3))
	home := w.Nodes["home"]
	id, cores := home.Jobs()[0].ID, func(PeerID) int { return 1 }
	w.Pass(time.Second)
	if home.Jobs()[0].Outstanding() != 2 {
		t.Fatalf("%d members hold cores, want 2", home.Jobs()[0].Outstanding())
	}
	if n := home.Running(id, cores); n != 0 {
		t.Errorf("%d are said to run", n)
	}
	for at, c := range w.Nodes {
		for _, p := range c.Whereabouts(id, Span{Lo: 0, Hi: 3}) {
			if p.Running {
				t.Errorf("%s says that %v runs", at, p.Tasks)
			}
		}
		for i := range uint64(3) {
			for _, l := range c.ExplainTask(id, i).Attempts {
				if l.State == "running" || l.State == "started" {
					t.Errorf("%s says that %d is %s", at, i, l.State)
				}
			}
		}
	}
	if why := home.WaitsFor(id); len(why) != 1 || why[0] != "the gang needs room for all 3 tasks at once; 2 have room so far" {
		t.Errorf("it waits: %q", why)
	}
}

// TestTheOlderOfTwoGangsStartsFirst if each home has a part of the cores that both want.
func TestTheOlderOfTwoGangsStartsFirst(t *testing.T) {
	for seed := range uint64(40) {
		w := NewConcert(t, map[PeerID]int{"a": 2, "b": 2})
		w.Members()
		homes := []PeerID{w.Order[seed%2], w.Order[1-seed%2]}
		for k, id := range w.Order {
			w.Nodes[id].State.Rand = rand.New(rand.NewPCG(seed, uint64(k)))
			w.Step(id, Cordon{On: true})
		}
		w.Submit(homes[0], 3, aGang(3))
		w.Pass(30 * time.Second)
		w.Submit(homes[1], 3, aGang(3))
		w.Pass(30 * time.Second)
		for _, id := range w.Order {
			w.Step(id, Cordon{})
		}
		w.Settle()
		for range 1200 {
			if runningTasks(w) > 0 {
				break
			}
			w.Pass(time.Second / 10)
		}
		for _, id := range w.Order {
			for _, r := range w.Runs[id] {
				if r.Piece.Job.Home != homes[0] {
					t.Errorf("seed %d: the gang that came 30 s later starts first, at %v", seed, w.Now-time.Hour)
				}
			}
		}
		if runningTasks(w) != 3 {
			t.Errorf("seed %d: %d run after two minutes, want 3", seed, runningTasks(w))
		}
	}
}

// TestAGangStartsBesideWhatRuns, as other tasks do, though it needs more than its share: there is always other work, long or short, of its own home or of another node.
func TestAGangStartsBesideWhatRuns(t *testing.T) {
	for _, other := range []PeerID{"busy", "home"} {
		for _, lasts := range []time.Duration{time.Second, time.Minute} {
			if waits := besideWork(t, other, lasts); waits > 20*time.Second {
				t.Errorf("beside tasks of %s that take %v a gang has not started after %v", other, lasts, waits)
			}
		}
	}
}

// TestGangsBesideOthersDoNotPileUp: one at a time may have more than its share of a node, and all get their turn.
func TestGangsBesideOthersDoNotPileUp(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"busy": 2, "home": 2})
	w.Members()
	w.Submit("busy", 2, Terms{Kind: task.KindProc})
	for range 6 {
		w.Submit("home", 2, aGang(2))
	}
	began := make(map[Piece]time.Duration)
	ended := 0
	for range 5 * 600 {
		w.Pass(100 * time.Millisecond)
		for _, id := range w.Order {
			if n := len(w.Runs[id]); n > 4 {
				t.Fatalf("%d run on the 2 cores of %s", n, id)
			}
			for _, r := range slices.Clone(w.Runs[id]) {
				if began[r.Piece] == 0 {
					began[r.Piece] = w.Now
				} else if r.Terms.Gang > 0 && w.Now >= began[r.Piece]+20*time.Second {
					w.Runs[id] = slices.DeleteFunc(w.Runs[id], func(o Run) bool { return o.Piece == r.Piece })
					w.Step(id, Finished{Piece: r.Piece, State: task.Done, Ran: 20 * time.Second})
					w.Settle()
					ended++
				}
			}
		}
	}
	if ended != 12 {
		t.Errorf("%d have ended after five minutes, want 12", ended)
	}
}

// TestAGangStartsOverANodeThatIsPartlyAtWork: one member takes the free core, and another one starts beside.
func TestAGangStartsOverANodeThatIsPartlyAtWork(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"busy": 2, "home": 2})
	w.Members()
	w.Submit("home", 1, Terms{Kind: task.KindProc, Where: Where{On: []PeerID{"busy"}}})
	w.Pass(2 * time.Second)
	w.Submit("home", 4, aGang(4))
	w.Pass(2 * time.Second)
	if n := runningTasks(w); n != 5 {
		t.Errorf("%d run after two seconds, want a task and a gang of 4", n)
	}
}

// besideWork returns how long a gang waits that needs all cores of two nodes, while one of them always has more tasks than both have cores.
func besideWork(t *testing.T, other PeerID, lasts time.Duration) time.Duration {
	w := NewConcert(t, map[PeerID]int{"busy": 2, "home": 2})
	w.Members()
	began := make(map[Piece]time.Duration)
	submitted := w.Now + 5*time.Second
	for ; w.Now < submitted+time.Minute; w.Pass(50 * time.Millisecond) {
		if w.Now == submitted {
			w.Submit("home", 4, aGang(4))
		}
		if (*Field[*fair.Queue](w.Nodes[other].Machine, "tenants", "queue")).Queued() < 3 {
			w.Submit(other, 4, Terms{Kind: task.KindProc})
		}
		for _, id := range w.Order {
			for _, r := range slices.Clone(w.Runs[id]) {
				if r.Terms.Gang > 0 {
					return w.Now - submitted
				}
				if began[r.Piece] == 0 {
					began[r.Piece] = w.Now
				} else if w.Now >= began[r.Piece]+lasts {
					w.Runs[id] = slices.DeleteFunc(w.Runs[id], func(o Run) bool { return o.Piece == r.Piece })
					w.Step(id, Finished{Piece: r.Piece, State: task.Done, Ran: lasts})
					w.Settle()
				}
			}
		}
	}
	return w.Now - submitted
}
