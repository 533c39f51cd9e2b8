package core_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/lease"
)

// feed submits a job the tasks of which read files.
func feed(w *Concert, n uint64, each time.Duration, files ...Files) {
	w.Step("home", Submit{Ref: 1, Terms: Terms{Name: "f", Kind: task.KindFunc, Estimate: each}, N: n, Files: files})
}

// TestTasksGoWhereTheirFilesAre: each of two thieves gets the tasks of which it has the files, the home keeps those that no peer has.
func TestTasksGoWhereTheirFilesAre(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1, "a": 2, "b": 2})
	w.Step("home", Tick{})
	feed(w, 9, time.Second, Files{Span: Span{Lo: 1, Hi: 9}, Bytes: 1 << 20}, Files{Span: Span{Lo: 3, Hi: 5}, Bytes: 1 << 20, At: []PeerID{"b"}}, Files{Span: Span{Lo: 7, Hi: 9}, Bytes: 1 << 20, At: []PeerID{"a"}})
	w.Know("a", "home", 0, time.Minute)
	w.Know("b", "home", 0, time.Minute)
	w.Pass(time.Millisecond)
	for _, x := range []struct {
		thief PeerID
		want  []uint64
	}{{"a", []uint64{7, 8}}, {"b", []uint64{3, 4}}} {
		var got []uint64
		for _, g := range Messages[Grant](w, "home", x.thief) {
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
		w := NewConcert(t, map[PeerID]int{"home": 1, "a": 1})
		w.Step("home", Tick{})
		feed(w, 20, 20*time.Millisecond, Files{Span: Span{Lo: 0, Hi: 20}, Bytes: 1 << 20}, Files{Span: Span{Lo: 19, Hi: 20}, Bytes: 1 << 20, At: []PeerID{"a"}})
		w.Know("a", "home", 0, time.Minute)
		w.Pass(10 * time.Millisecond)
		if got := tasksFor(w, "a"); got != 1 {
			t.Errorf("a peer that has yet to say what it has got %d tasks\n%v", got, w)
		}
		if says {
			w.Step("home", Inputs{Job: w.Nodes["home"].Jobs()[0].ID, Files: []Files{{At: []PeerID{"a"}}}})
			w.Pass(time.Millisecond)
		} else {
			w.Pass(OfferDeferTimeout)
		}
		if got := tasksFor(w, "a"); got < 2 {
			t.Errorf("a peer has said what it has: %v, and got %d tasks\n%v", says, got, w)
		}
	}
}

// tasksFor counts the tasks that the home has given to a peer.
func tasksFor(w *Concert, p PeerID) (n uint64) {
	for _, g := range Messages[Grant](w, "home", p) {
		for _, part := range g.Parts {
			n += part.Len()
		}
	}
	return n
}

// TestFilesThatTravelLongerThanTheQueueStayHome: with a known line a task is not worth its files, unless the thief has them.
func TestFilesThatTravelLongerThanTheQueueStayHome(t *testing.T) {
	for _, has := range []bool{false, true} {
		w := NewConcert(t, map[PeerID]int{"home": 1, "thief": 1})
		w.Members()
		w.Pass(5 * time.Second) // the thief waits at the home
		w.Step("home", Moved{Peer: "thief", Bytes: 1 << 20, Took: 100 * time.Millisecond})
		var at []PeerID
		if has {
			at = []PeerID{"thief"}
		}
		feed(w, 4, 50*time.Millisecond, Files{Span: Span{Lo: 0, Hi: 4}, Bytes: 100 << 20, At: at})
		w.Pass(time.Second)
		if got := len(w.Runs["thief"]) > 0; got != has {
			t.Errorf("the thief has the files: %v; it got tasks: %v\n%v", has, got, w)
		}
	}
}

// TestEveryQueuedTaskIsOfferedOnce: whatever is known of inputs, queuedSpansFor yields the queue, each task once, and with the bytes that the peer lacks.
func TestEveryQueuedTaskIsOfferedOnce(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 1))
		const n = 60
		c := NewNode(Config{ID: "home", Incarnation: 1}, 0)
		j := c.AddJob(JobID{Home: "home", Seq: 1}, Terms{})
		c.AppendTasks(j, n)
		peers := []PeerID{"a", "b", "c"}
		var size [n]int64
		var has [n]map[PeerID]bool
		for range rng.IntN(12) {
			lo := rng.Uint64N(n)
			s := Span{Lo: lo, Hi: lo + rng.Uint64N(12)}
			switch rng.IntN(4) {
			case 0:
				j.MoveWaiting(Span{Lo: s.Lo, Hi: min(s.Hi, n)}, lease.Withheld)
			default:
				ev := Files{Span: s, Bytes: 1 << rng.IntN(30)}
				for _, p := range peers {
					if rng.IntN(3) == 0 {
						ev.At = append(ev.At, p)
					}
				}
				j.RecordInputFiles([]Files{ev})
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
			for r := range j.QueuedSpansFor(p) {
				for i := r.Lo; i < r.Hi; i++ {
					if _, twice := seen[i]; twice {
						t.Fatalf("seed %d: %d is offered to %q twice", seed, i, p)
					}
					seen[i] = r.MissingBytes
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
				st := j.StateOf(i)
				bytes, offered := seen[i]
				if offered != (st == lease.Queued) {
					t.Fatalf("seed %d: task %d, %v: offered to %q: %v", seed, i, st, p, offered)
				}
				if want := size[i]; offered && (has[i][p] && bytes != 0 || !has[i][p] && want > 0 && (bytes < want/2 || bytes > 2*want)) {
					t.Fatalf("seed %d: %q lacks %d bytes of task %d, want about %d", seed, p, bytes, i, want)
				}
			}
		}
	}
}

// TestAThiefGetsTheNearestDataFirst also checks that a neighbour counts only if it is nearer than the home node, and that a
// peer which has left keeps no task from others.
func TestAThiefGetsTheNearestDataFirst(t *testing.T) {
	c := NewNode(Config{ID: "home", Incarnation: 1, Labels: []string{"zone=a", "rack=1"}}, 0)
	var members []Member
	for name, place := range map[PeerID]string{"thief": "b1", "rack": "b1", "zone": "b2", "far": "c1", "beside": "a1", "local": "a1"} {
		members = append(members, Member{Peer: name, Labels: []string{"zone=" + place[:1], "rack=" + place[1:]}})
	}
	j := c.AddJob(JobID{Home: "home", Seq: 1}, Terms{})
	j.Cluster.SetMembers("home", members)
	c.AppendTasks(j, 6)
	for i, at := range []PeerID{"far", "beside", "left", "zone", "rack", "thief"} {
		files := Files{Span: Span{Lo: uint64(i), Hi: uint64(i) + 1}, Bytes: 1000, At: []PeerID{at}}
		if at == "far" {
			files.Partly = []PartialFiles{{Peer: "thief", MissingBytes: 640}}
		}
		j.RecordInputFiles([]Files{files})
	}
	for thief, want := range map[PeerID]string{
		"thief": "5:0 4:0 3:0 2:1024 0:640 1:1024 ",
		"local": "2:1024 0:1024 1:1024 3:1024 4:1024 5:1024 ",
	} {
		got := ""
		for r := range j.QueuedSpansFor(thief) {
			for i := r.Lo; i < r.Hi; i++ {
				got += fmt.Sprintf("%d:%d ", i, r.MissingBytes)
			}
		}
		if got != want {
			t.Errorf("%s gets these tasks with missing bytes: %s, want %s", thief, got, want)
		}
	}
}

// TestAnIdleThiefWaitsNoLongerThanTheTransfer: another peer has the files of long tasks, and does not ask for them. The
// transfer is expected to take 100 ms. A task that is added meanwhile does not extend the wait.
func TestAnIdleThiefWaitsNoLongerThanTheTransfer(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1, "thief": 1, "other": 0})
	w.Members()
	w.Pass(5 * time.Second) // the thief waits at the home
	feed(w, 4, time.Minute, Files{Span: Span{Lo: 0, Hi: 5}, Bytes: 10 << 20, At: []PeerID{"other"}})
	w.Pass(90 * time.Millisecond)
	w.Step("home", Extend{Job: w.Nodes["home"].Jobs()[0].ID, N: 1})
	if len(w.Runs["thief"]) > 0 {
		t.Errorf("the peer with the files has had no chance\n%v", w)
	}
	w.Pass(20 * time.Millisecond)
	if len(w.Runs["thief"]) == 0 {
		t.Errorf("the thief is still idle\n%v", w)
	}
}
