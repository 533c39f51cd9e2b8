package core

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// A bench is one node of a concert that obeys what this file is about.
type bench struct {
	*concert
	seen   int
	frozen []Piece
	taken  []Piece // in order
	races  bool    // commands end by themselves before they are taken back
}

func newBench(t *testing.T, cfg Config) *bench {
	w := newConcert(t, map[PeerID]int{"node": cfg.Cores, "peer": 0})
	cfg.ID, cfg.Incarnation, cfg.Check, cfg.Kinds = "node", 1, true, []task.Kind{task.KindFunc, task.KindProc}
	w.nodes["node"] = New(cfg, w.now)
	w.members()
	return &bench{concert: w}
}

// pass lets time go by in small steps, and carries out what the node wants of its commands.
func (b *bench) pass(d time.Duration) {
	for end := b.now + d; b.now < end; {
		b.concert.pass(min(10*time.Millisecond, end-b.now))
		b.obey()
	}
}

func (b *bench) obey() {
	for ; b.seen < len(b.did["node"]); b.seen++ {
		switch e := b.did["node"][b.seen].(type) {
		case Freeze:
			b.frozen = append(b.frozen, e.Piece)
		case Thaw:
			b.frozen = slices.DeleteFunc(b.frozen, func(p Piece) bool { return p == e.Piece })
		case TakeBack:
			b.taken = append(b.taken, e.Piece)
			b.runs["node"] = slices.DeleteFunc(b.runs["node"], func(r Run) bool { return r.Piece == e.Piece })
			state := task.Cancelled
			if b.races {
				state = task.Done
			}
			b.step("node", Finished{Piece: e.Piece, State: state, Ran: b.now - b.nodes["node"].runs[e.Piece].startedAt})
		}
	}
}

// awake counts the runs of a job that are not frozen.
func (b *bench) awake(name string) (n int) {
	for _, r := range b.runs["node"] {
		if r.Terms.Name == name && !slices.Contains(b.frozen, r.Piece) {
			n++
		}
	}
	return n
}

func TestCommandsFreezeForTheShareOfAnother(t *testing.T) {
	b := newBench(t, Config{Cores: 4})
	b.submit("peer", 4, Terms{Name: "long", Kind: task.KindProc, Estimate: time.Second, Yield: task.YieldFreeze})
	b.pass(5 * time.Second)
	b.submit("node", 20, Terms{Name: "short", Kind: task.KindProc, Estimate: time.Second})
	b.pass(oversubscribeDelay - oversubscribeInterval)
	if len(b.frozen) > 0 {
		t.Error("they freeze before the other has waited for its share")
	}
	b.pass(2 * oversubscribeInterval)
	for _, p := range b.frozen {
		if why := b.nodes["node"].ExplainTask(p.Job, p.Lo).Waits; !slices.Contains(why, reasonFrozen("node/1.1")) {
			t.Errorf("%v is frozen, and the reason is %q", p, why)
		}
	}
	for range 10 {
		if long, short := b.awake("long"), b.awake("short"); long != 2 || short != 2 {
			t.Fatalf("%d long and %d short ones run on 4 cores, want half each", long, short)
		}
		b.pass(time.Second)
		b.end("node", "short", time.Second)
		b.pass(10 * time.Millisecond)
	}
	b.pass(time.Second)
	if n := b.awake("long"); n != 4 || len(b.frozen) > 0 {
		t.Errorf("when the others have ended, %d of 4 run, and %d are frozen", n, len(b.frozen))
	}
	b.end("node", "long", 9*time.Second)
	b.pass(time.Second)
	if r := b.nodes["peer"].allJobs[0]; r.committedCount != 4 {
		t.Errorf("%d of 4 have an outcome", r.committedCount)
	}
}

// TestAReservationYieldsToATenantBelowItsShare: a task that would have more than the share of its tenant may wait for hours, and what is kept for it meanwhile
// is not idle.
func TestAReservationYieldsToATenantBelowItsShare(t *testing.T) {
	b := newBench(t, Config{Cores: 8, Has: []task.Supply{{Name: task.GPU, Amount: task.Count(2), Indices: []int{0, 1}}}})
	gpus := func(n int) task.Resources {
		return task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.Count(n)}}}
	}
	b.submit("node", 1, Terms{Name: "one", Kind: task.KindProc, Needs: gpus(1), As: "a"})
	b.pass(time.Second)
	b.submit("node", 1, Terms{Name: "wide", Kind: task.KindProc, Needs: gpus(2), As: "a"})
	b.pass(time.Second)
	b.submit("node", 2, Terms{Name: "other", Kind: task.KindProc, Needs: gpus(1), As: "b"})
	if b.pass(3 * preemptInterval); b.awake("other") != 1 {
		t.Errorf("%d of the other tenant run, want one: its share is one of two devices", b.awake("other"))
	}
	b.end("node", "one", time.Minute)
	b.end("node", "other", time.Minute)
	if b.pass(10 * time.Second); b.awake("wide") != 1 && b.awake("other") != 1 {
		t.Error("nothing runs when the devices are free")
	}
}

func TestMemoryComesBackFromTheYoungest(t *testing.T) {
	for _, races := range []bool{false, true} {
		b := newBench(t, Config{Cores: 8, Memory: 100})
		b.races = races
		for range 4 {
			b.submit("node", 1, Terms{Name: "old", Kind: task.KindProc, Needs: task.Resources{Memory: 25}, Yield: task.YieldRequeue, As: "a"})
			b.pass(time.Second)
		}
		b.submit("node", 1, Terms{Name: "new", Kind: task.KindProc, Needs: task.Resources{Memory: 50}, As: "b"})
		b.pass(preemptDelay - preemptInterval)
		if len(b.taken) > 0 {
			t.Error("they end before the other has waited for its share")
		}
		b.pass(2 * preemptInterval)
		if n := b.awake("new"); n != 1 || len(b.taken) != 2 || b.taken[0].Job.Seq&3 != 0 || b.taken[1].Job.Seq&3 != 3 {
			t.Errorf("%d start, %v have given their memory back", n, b.taken)
		}
		b.pass(time.Minute)
		if len(b.taken) != 2 {
			t.Errorf("%v were taken back: the tenant is below its share", b.taken)
		}
		b.end("node", "new", time.Minute)
		b.pass(time.Second)
		want := map[bool]int{false: 4, true: 2}[races]
		if n := b.awake("old"); n != want {
			t.Errorf("races %v: %d run in the end, want %d", races, n, want)
		}
		b.end("node", "old", time.Minute)
		for _, j := range b.nodes["node"].allJobs {
			if j.committedCount != 1 || len(j.notes.In(Span{0, 1})) > 0 {
				t.Errorf("%v has %d outcomes and is charged %v", j.id, j.committedCount, j.notes.In(Span{0, 1}))
			}
		}
	}
}

// TestAPeersTaskIsTakenBack: its home queues it again, at no charge.
func TestAPeersTaskIsTakenBack(t *testing.T) {
	b := newBench(t, Config{Cores: 4, Has: []task.Supply{{Name: task.GPU, Amount: task.Count(2), Indices: []int{0, 1}}}})
	gpu := task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.One}}}
	b.submit("peer", 2, Terms{Name: "peer", Kind: task.KindProc, Needs: gpu, Yield: task.YieldRequeue})
	b.pass(5 * time.Second)
	b.submit("node", 1, Terms{Name: "own", Kind: task.KindProc, Needs: gpu})
	b.pass(preemptDelay + preemptInterval)
	if len(b.taken) != 1 || b.awake("own") != 1 || b.awake("peer") != 1 {
		t.Fatalf("%v were taken back; %d own and %d of the peer's run", b.taken, b.awake("own"), b.awake("peer"))
	}
	b.end("node", "own", time.Minute)
	b.pass(time.Minute)
	b.end("node", "peer", time.Minute)
	b.pass(time.Minute)
	b.end("node", "peer", time.Minute)
	if j := b.nodes["peer"].allJobs[0]; j.committedCount != 2 || len(j.notes.In(Span{0, 2})) > 0 {
		t.Errorf("%d of 2 have an outcome, charged %v", j.committedCount, j.notes.In(Span{0, 2}))
	}
}

// TestAnOnlyDeviceComesBackToItsOwner, while a peer's command holds it that may be queued again: unless the work of peers has more weight here.
func TestAnOnlyDeviceComesBackToItsOwner(t *testing.T) {
	for _, test := range []struct{ peersNice, needs, taken int }{{0, 1, 1}, {19, 1, 1}, {0, 2, 1}, {-1, 1, 0}} {
		b := newBench(t, Config{Cores: 4, PeersNice: test.peersNice, Has: []task.Supply{{Name: task.GPU, Amount: task.Count(test.needs), Indices: make([]int, test.needs)}}})
		gpus := func(n int) task.Resources {
			return task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.Count(n)}}}
		}
		b.submit("peer", 1, Terms{Name: "peer", Kind: task.KindProc, Needs: gpus(test.needs), Yield: task.YieldRequeue})
		b.pass(5 * time.Second)
		b.submit("node", 1, Terms{Name: "own", Kind: task.KindProc, Needs: gpus(1), Yield: task.YieldRequeue})
		b.pass(preemptDelay + 2*preemptInterval)
		if len(b.taken) != test.taken || b.awake("own") != test.taken {
			t.Errorf("%+v: %v were taken back, and %d of the owner's run", test, b.taken, b.awake("own"))
		}
		if b.pass(time.Minute); len(b.taken) != test.taken {
			t.Errorf("%+v: it goes to and fro: %v", test, b.taken)
		}
	}
}

// TestATaskIsSafeAfterItWasTakenBackTwice, until it has run for as long as it has lost.
func TestATaskIsSafeAfterItWasTakenBackTwice(t *testing.T) {
	b := newBench(t, Config{Cores: 2, Memory: 100})
	b.submit("node", 2, Terms{Name: "victim", Kind: task.KindProc, Needs: task.Resources{Memory: 50}, Yield: task.YieldRequeue, As: "a"})
	for k, want := range []int{1, 2, 3, 4, 4, 5} {
		b.pass([]time.Duration{100 * time.Second, time.Second, time.Second, time.Second, time.Second, 2 * time.Minute}[k])
		b.submit("node", 1, Terms{Name: "other", Kind: task.KindProc, Needs: task.Resources{Memory: 50}, As: "b"})
		b.pass(2 * time.Second)
		if len(b.taken) != want {
			t.Fatalf("round %d: %d were taken back, want %d", k, len(b.taken), want)
		}
		b.end("node", "other", time.Second)
	}
}

func TestATenantKeepsItsCeilingAndHasItsMinimum(t *testing.T) {
	lab, err := task.ParseShare("lab=1,max=cpu:1")
	if err != nil {
		t.Fatal(err)
	}
	home, err := task.ParseShare("home=0.01,min=cpu:2")
	if err != nil {
		t.Fatal(err)
	}
	b := newBench(t, Config{Cores: 4, Shares: []task.Share{lab, home}})
	b.submit("node", 10, Terms{Name: "lab", Kind: task.KindProc, As: "lab/vision"})
	b.pass(time.Second)
	if n := b.awake("lab"); n != 1 {
		t.Errorf("%d run of a tenant that may hold one core", n)
	}
	b.submit("node", 10, Terms{Name: "long", Kind: task.KindProc, Estimate: time.Hour})
	b.pass(5 * time.Second)
	if n := b.awake("long"); n != 3 {
		t.Errorf("%d run on the other 3 cores", n)
	}
	b.submit("node", 10, Terms{Name: "home", Kind: task.KindProc, As: "home"})
	b.pass(oversubscribeDelay + 2*oversubscribeInterval)
	if n := b.awake("home"); n != 2 {
		t.Errorf("after a second %d run of a tenant that has 2 cores guaranteed", n)
	}
}

// TestAFrozenCommandGoesOnAtItsTenantsCeiling: what it holds already does not keep it out.
func TestAFrozenCommandGoesOnAtItsTenantsCeiling(t *testing.T) {
	lab, err := task.ParseShare("lab=1,max=gpu:2")
	if err != nil {
		t.Fatal(err)
	}
	b := newBench(t, Config{Cores: 2, Shares: []task.Share{lab}, Has: []task.Supply{{Name: task.GPU, Amount: task.Count(3), Indices: []int{0, 1, 2}}}})
	gpu := task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.One}}}
	b.submit("node", 2, Terms{Name: "lab", Kind: task.KindProc, Needs: gpu, Yield: task.YieldFreeze, As: "lab"})
	b.pass(5 * time.Second)
	b.submit("node", 1, Terms{Name: "own", Kind: task.KindProc})
	b.pass(2 * time.Second)
	if len(b.frozen) != 1 {
		t.Fatalf("%v are frozen, want one", b.frozen)
	}
	b.end("node", "own", time.Second)
	b.pass(time.Second)
	if b.awake("lab") != 2 {
		t.Errorf("%v is frozen, and the core is free", b.frozen)
	}
}

// TestAFrozenCommandGoesOnForTheTenantThatWaitsForIt, and is not frozen again meanwhile, although its own tenant has more than its share.
func TestAFrozenCommandGoesOnForTheTenantThatWaitsForIt(t *testing.T) {
	b := newBench(t, Config{Cores: 4, Has: []task.Supply{{Name: task.GPU, Amount: task.Count(2), Indices: []int{0, 1}}}})
	gpu := task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.One}}}
	b.submit("node", 2, Terms{Name: "first", Kind: task.KindProc, As: "a"})
	b.pass(time.Second)
	b.submit("node", 2, Terms{Name: "holds", Kind: task.KindProc, Needs: gpu, Yield: task.YieldFreeze, As: "a"})
	b.pass(time.Second)
	b.submit("node", 1, Terms{Name: "other", Kind: task.KindProc, As: "b"})
	if b.pass(3 * time.Second); len(b.frozen) != 1 || b.awake("other") != 1 {
		t.Fatal("none is frozen for the share of another tenant")
	}
	b.submit("node", 1, Terms{Name: "waits", Kind: task.KindProc, Needs: gpu, As: "c"})
	if b.pass(oversubscribeDelay + 2*oversubscribeInterval); len(b.frozen) > 0 {
		t.Fatal("it stays frozen, and another tenant waits for its device")
	}
	b.end("node", "other", time.Minute)
	b.submit("node", 1, Terms{Name: "late", Kind: task.KindProc, As: "d"}) // without "waits" it would be frozen for that
	b.pass(30 * time.Second)
	froze := 0
	for _, e := range b.did["node"] {
		if _, ok := e.(Freeze); ok {
			froze++
		}
	}
	if froze != 1 {
		t.Errorf("it is frozen again, %d times, and another tenant waits for its device", froze-1)
	}
	b.end("node", "holds", time.Minute)
	if b.pass(oversubscribeDelay + 2*oversubscribeInterval); b.awake("waits") != 1 {
		t.Error("the device is free, and its task does not start")
	}
}

// TestAFrozenCommandGoesOnWhereACoreWouldBeIdle: its tenant has its share, and the other one cannot use the core.
func TestAFrozenCommandGoesOnWhereACoreWouldBeIdle(t *testing.T) {
	b := newBench(t, Config{Cores: 4, Has: []task.Supply{{Name: task.GPU, Amount: task.One, Indices: []int{0}}}})
	b.submit("node", 4, Terms{Name: "long", Kind: task.KindProc, Yield: task.YieldFreeze, As: "a"})
	b.pass(time.Second)
	b.submit("node", 2, Terms{Name: "gpu", Kind: task.KindProc, Needs: task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.One}}}, As: "b"})
	if b.pass(3 * time.Second); len(b.frozen) != 1 || b.awake("gpu") != 1 {
		t.Fatalf("%v are frozen, want one", b.frozen)
	}
	for _, r := range b.runs["node"] {
		if r.Terms.Name == "long" && !slices.Contains(b.frozen, r.Piece) {
			b.step("node", Finished{Piece: r.Piece, State: task.Done, Ran: time.Minute})
			break
		}
	}
	if b.pass(time.Second); len(b.frozen) > 0 {
		t.Errorf("%v is frozen beside an idle core", b.frozen)
	}
}
