package core

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// feed submits a job the tasks of which read files.
func (w *concert) feed(n uint64, each time.Duration, files ...Files) {
	w.step("home", Submit{Ref: 1, Terms: Terms{Name: "f", Kind: task.KindFunc, Estimate: each}, N: n, Files: files})
}

// TestTasksGoWhereTheirFilesAre: each of two thieves gets the tasks of which it has the files, the home keeps those that no peer has.
func TestTasksGoWhereTheirFilesAre(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 1, "a": 2, "b": 2})
	w.step("home", Tick{})
	w.feed(9, time.Second, Files{Span: Span{1, 9}, Bytes: 1 << 20}, Files{Span: Span{3, 5}, Bytes: 1 << 20, At: []PeerID{"b"}}, Files{Span: Span{7, 9}, Bytes: 1 << 20, At: []PeerID{"a"}})
	w.know("a", "home", 0, time.Minute)
	w.know("b", "home", 0, time.Minute)
	w.pass(time.Millisecond)
	for _, x := range []struct {
		thief PeerID
		want  []uint64
	}{{"a", []uint64{7, 8}}, {"b", []uint64{3, 4}}} {
		var got []uint64
		for _, g := range messages[Grant](w, "home", x.thief) {
			for _, p := range g.Parts {
				for i := p.Lo; i < p.Hi; i++ {
					got = append(got, i)
				}
			}
		}
		slices.Sort(got)
		if !slices.Equal(got, x.want) {
			t.Errorf("%s got %v, want %v\n%v", x.thief, got, x.want, w)
		}
	}
}

// TestAPeerGetsLittleUntilItHasSaidWhatItHas: what it has becomes known bit by bit, and it asks for more meanwhile.
func TestAPeerGetsLittleUntilItHasSaidWhatItHas(t *testing.T) {
	for _, says := range []bool{true, false} {
		w := newConcert(t, map[PeerID]int{"home": 1, "a": 1})
		w.step("home", Tick{})
		w.feed(20, 20*time.Millisecond, Files{Span: Span{0, 20}, Bytes: 1 << 20}, Files{Span: Span{19, 20}, Bytes: 1 << 20, At: []PeerID{"a"}})
		w.know("a", "home", 0, time.Minute)
		w.pass(10 * time.Millisecond)
		if got := tasksFor(w, "a"); got != 1 {
			t.Errorf("a peer that has yet to say what it has got %d tasks\n%v", got, w)
		}
		if says {
			w.step("home", Inputs{Job: w.nodes["home"].allJobs[0].id, Files: []Files{{At: []PeerID{"a"}}}})
			w.pass(time.Millisecond)
		} else {
			w.pass(offerDeferTimeout)
		}
		if got := tasksFor(w, "a"); got < 2 {
			t.Errorf("a peer has said what it has: %v, and got %d tasks\n%v", says, got, w)
		}
	}
}

// tasksFor counts the tasks that the home has given to a peer.
func tasksFor(w *concert, p PeerID) (n uint64) {
	for _, g := range messages[Grant](w, "home", p) {
		for _, part := range g.Parts {
			n += part.Len()
		}
	}
	return n
}

// TestFilesThatTravelLongerThanTheQueueStayHome: with a known line a task is not worth its files, unless the thief has them.
func TestFilesThatTravelLongerThanTheQueueStayHome(t *testing.T) {
	for _, has := range []bool{false, true} {
		w := newConcert(t, map[PeerID]int{"home": 1, "thief": 1})
		w.members()
		w.pass(5 * time.Second) // the thief waits at the home
		w.step("home", Moved{Peer: "thief", Bytes: 1 << 20, Took: 100 * time.Millisecond})
		var at []PeerID
		if has {
			at = []PeerID{"thief"}
		}
		w.feed(4, 50*time.Millisecond, Files{Span: Span{0, 4}, Bytes: 100 << 20, At: at})
		w.pass(time.Second)
		if got := len(w.runs["thief"]) > 0; got != has {
			t.Errorf("the thief has the files: %v; it got tasks: %v\n%v", has, got, w)
		}
	}
}

// TestEveryQueuedTaskIsOfferedOnce: whatever is known of inputs, queuedSpansFor yields the queue, each task once, and with the bytes that the peer lacks.
func TestEveryQueuedTaskIsOfferedOnce(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 1))
		const n = 60
		c := New(Config{ID: "home", Incarnation: 1}, 0)
		j := c.addJob(JobID{"home", 1}, Terms{})
		c.appendTasks(j, n)
		peers := []PeerID{"a", "b", "c"}
		var size [n]int64
		var has [n]map[PeerID]bool
		for range rng.IntN(12) {
			lo := rng.Uint64N(n)
			s := Span{lo, lo + rng.Uint64N(12)}
			switch rng.IntN(4) {
			case 0:
				j.setState(Span{s.Lo, min(s.Hi, n)}, taskHeld)
			default:
				ev := Files{Span: s, Bytes: 1 << rng.IntN(30)}
				for _, p := range peers {
					if rng.IntN(3) == 0 {
						ev.At = append(ev.At, p)
					}
				}
				j.recordInputFiles([]Files{ev})
				for i := s.Lo; i < min(s.Hi, n); i++ {
					size[i], has[i] = ev.Bytes, map[PeerID]bool{}
					for _, p := range ev.At {
						has[i][p] = true
					}
				}
			}
		}
		for _, p := range append(peers, "stranger", "") {
			seen := make(map[uint64]int64)
			rank := 0
			for r := range j.queuedSpansFor(p) {
				for i := r.Lo; i < r.Hi; i++ {
					if _, twice := seen[i]; twice {
						t.Fatalf("seed %d: %d is offered to %q twice", seed, i, p)
					}
					seen[i] = r.missingBytes
					now := 1
					switch {
					case has[i][p]:
						now = 0
					case len(has[i]) > 0:
						now = 2
					}
					if now < rank {
						t.Fatalf("seed %d: %d comes to %q behind what suits it less", seed, i, p)
					}
					rank = now
				}
			}
			for i := range uint64(n) {
				st, _ := j.state.Get(i)
				bytes, offered := seen[i]
				if offered != (st == taskQueued) {
					t.Fatalf("seed %d: task %d, %v: offered to %q: %v", seed, i, st, p, offered)
				}
				if want := size[i]; offered && (has[i][p] && bytes != 0 || !has[i][p] && want > 0 && (bytes < want/2 || bytes > 2*want)) {
					t.Fatalf("seed %d: %q lacks %d bytes of task %d, want about %d", seed, p, bytes, i, want)
				}
			}
		}
	}
}
