package core

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// aGang are terms of commands of which n start together.
func aGang(n uint32) Terms { return Terms{Kind: task.KindProc, Gang: n} }

// running returns how many tasks of jobs the engines of a concert have.
func (w *concert) running() (n int) {
	for _, id := range w.order {
		n += len(w.runs[id])
	}
	return n
}

// TestAGangStartsWholeOrNotAtAll over nodes that each have room for a part of it: while one of them takes nothing, none starts.
func TestAGangStartsWholeOrNotAtAll(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"a": 1, "b": 2, "home": 1})
	w.members()
	w.step("a", Cordon{On: true})
	w.submit("home", 8, aGang(4))
	for range 300 {
		if w.pass(time.Second / 10); w.running() != 0 {
			t.Fatalf("%d run, though there is no room for a gang of 4", w.running())
		}
	}
	w.step("a", Cordon{})
	ended := 0
	for range 600 {
		w.pass(time.Second / 10)
		if n := w.running(); n != 0 && n != 4 {
			t.Fatalf("%d run of a gang of 4", n)
		} else if n == 4 {
			for _, id := range w.order {
				for _, r := range w.runs[id] {
					if len(r.Hosts) != 4 || r.Hosts[r.Piece.Lo%4] != id {
						t.Errorf("%v runs at %s, and is told that its gang runs at %v", r.Piece, id, r.Hosts)
					}
				}
			}
			for _, id := range w.order {
				ended += w.done(id, time.Second)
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
		w := newConcert(t, map[PeerID]int{"a": 2, "b": 2, "c": 2})
		w.members()
		for k, id := range w.order {
			w.nodes[id].rng = rand.New(rand.NewPCG(seed, uint64(k)))
			w.submit(id, 5, aGang(5))
			w.submit(id, 5, aGang(5))
		}
		ended := 0
		for range 1200 {
			w.pass(time.Second / 10)
			for _, id := range w.order {
				ended += w.done(id, time.Second)
			}
		}
		if ended != 30 {
			t.Errorf("seed %d: %d have ended after two minutes, want 30", seed, ended)
		}
	}
}

// TestAGangThatLosesAMemberStartsAnewAsAWhole: the others are ended, and what they end in does not count.
func TestAGangThatLosesAMemberStartsAnewAsAWhole(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"a": 1, "b": 1, "c": 1, "home": 1})
	w.members()
	w.submit("home", 3, aGang(3))
	w.pass(5 * time.Second)
	if w.running() != 3 {
		t.Fatalf("%d run, want 3", w.running())
	}
	var lost, other PeerID
	for _, id := range w.order {
		if id == "home" || len(w.runs[id]) == 0 {
			continue
		}
		if lost == "" {
			lost = id
		} else {
			other = id
		}
	}
	w.lost = func(f flight) bool { return f.from == lost || f.to == lost }
	w.pass(LeaseTTL + BeatEvery)
	for _, id := range []PeerID{other, "home"} {
		halted := false
		for _, e := range w.did[id] {
			if h, ok := e.(Halt); ok {
				halted = halted || h.Piece == w.runs[id][0].Piece
			}
		}
		if !halted {
			t.Fatalf("%s runs on without %s", id, lost)
		}
	}
	w.done("home", time.Second) // it has ended by itself before the halt came
	w.step(other, Finished{Piece: w.runs[other][0].Piece, State: task.Cancelled})
	w.runs[other], w.runs[lost] = nil, nil
	w.settle()
	w.pass(10 * time.Second)
	if n := w.running(); n != 3 {
		t.Fatalf("%d run, want all 3 anew", n)
	}
	for _, id := range w.order {
		w.done(id, time.Second)
	}
	commits := 0
	for _, e := range w.did["home"] {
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
	w := newConcert(t, map[PeerID]int{"home": 1, "peer": 1})
	w.members()
	w.submit("home", 3, aGang(3))
	home := w.nodes["home"]
	id, cores := home.allJobs[0].id, func(PeerID) int { return 1 }
	w.pass(time.Second)
	if home.allJobs[0].outstanding != 2 {
		t.Fatalf("%d members hold cores, want 2", home.allJobs[0].outstanding)
	}
	if n := home.Running(id, cores); n != 0 {
		t.Errorf("%d are said to run", n)
	}
	for at, c := range w.nodes {
		for _, p := range c.Whereabouts(id, Span{0, 3}) {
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
		w := newConcert(t, map[PeerID]int{"a": 2, "b": 2})
		w.members()
		homes := []PeerID{w.order[seed%2], w.order[1-seed%2]}
		for k, id := range w.order {
			w.nodes[id].rng = rand.New(rand.NewPCG(seed, uint64(k)))
			w.step(id, Cordon{On: true})
		}
		w.submit(homes[0], 3, aGang(3))
		w.pass(30 * time.Second)
		w.submit(homes[1], 3, aGang(3))
		w.pass(30 * time.Second)
		for _, id := range w.order {
			w.step(id, Cordon{})
		}
		w.settle()
		for range 1200 {
			if w.running() > 0 {
				break
			}
			w.pass(time.Second / 10)
		}
		for _, id := range w.order {
			for _, r := range w.runs[id] {
				if r.Piece.Job.Home != homes[0] {
					t.Errorf("seed %d: the gang that came 30 s later starts first, at %v", seed, w.now-time.Hour)
				}
			}
		}
		if w.running() != 3 {
			t.Errorf("seed %d: %d run after two minutes, want 3", seed, w.running())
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
	w := newConcert(t, map[PeerID]int{"busy": 2, "home": 2})
	w.members()
	w.submit("busy", 2, Terms{Kind: task.KindProc})
	for range 6 {
		w.submit("home", 2, aGang(2))
	}
	began := make(map[Piece]time.Duration)
	ended := 0
	for range 5 * 600 {
		w.pass(100 * time.Millisecond)
		for _, id := range w.order {
			if n := len(w.runs[id]); n > 4 {
				t.Fatalf("%d run on the 2 cores of %s", n, id)
			}
			for _, r := range slices.Clone(w.runs[id]) {
				if began[r.Piece] == 0 {
					began[r.Piece] = w.now
				} else if r.Terms.Gang > 0 && w.now >= began[r.Piece]+20*time.Second {
					w.runs[id] = slices.DeleteFunc(w.runs[id], func(o Run) bool { return o.Piece == r.Piece })
					w.step(id, Finished{Piece: r.Piece, State: task.Done, Ran: 20 * time.Second})
					w.settle()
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
	w := newConcert(t, map[PeerID]int{"busy": 2, "home": 2})
	w.members()
	w.submit("home", 1, Terms{Kind: task.KindProc, Where: Where{On: []PeerID{"busy"}}})
	w.pass(2 * time.Second)
	w.submit("home", 4, aGang(4))
	w.pass(2 * time.Second)
	if n := w.running(); n != 5 {
		t.Errorf("%d run after two seconds, want a task and a gang of 4", n)
	}
}

// besideWork returns how long a gang waits that needs all cores of two nodes, while one of them always has more tasks than both have cores.
func besideWork(t *testing.T, other PeerID, lasts time.Duration) time.Duration {
	w := newConcert(t, map[PeerID]int{"busy": 2, "home": 2})
	w.members()
	began := make(map[Piece]time.Duration)
	submitted := w.now + 5*time.Second
	for ; w.now < submitted+time.Minute; w.pass(50 * time.Millisecond) {
		if w.now == submitted {
			w.submit("home", 4, aGang(4))
		}
		if w.nodes[other].tenants.queue.Queued() < 3 {
			w.submit(other, 4, Terms{Kind: task.KindProc})
		}
		for _, id := range w.order {
			for _, r := range slices.Clone(w.runs[id]) {
				if r.Terms.Gang > 0 {
					return w.now - submitted
				}
				if began[r.Piece] == 0 {
					began[r.Piece] = w.now
				} else if w.now >= began[r.Piece]+lasts {
					w.runs[id] = slices.DeleteFunc(w.runs[id], func(o Run) bool { return o.Piece == r.Piece })
					w.step(id, Finished{Piece: r.Piece, State: task.Done, Ran: lasts})
					w.settle()
				}
			}
		}
	}
	return w.now - submitted
}
