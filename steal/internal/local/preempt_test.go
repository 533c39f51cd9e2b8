package local_test

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/local"
	"github.com/filchsched/filch/steal/internal/proto"
)

// TestAReservationYieldsToATenantBelowItsShare: a task that would have more than the share of its tenant may wait for hours, and what is kept for it meanwhile
// is not idle.
func TestAReservationYieldsToATenantBelowItsShare(t *testing.T) {
	b := NewBench(t, Config{Cores: 8, Has: []task.Supply{{Name: task.GPU, Amount: task.Count(2), Indices: []int{0, 1}}}})
	gpus := func(n int) task.Resources {
		return task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.Count(n)}}}
	}
	b.Submit("node", 1, Terms{Name: "one", Kind: task.KindProc, Needs: gpus(1), As: "a"})
	b.Pass(time.Second)
	b.Submit("node", 1, Terms{Name: "wide", Kind: task.KindProc, Needs: gpus(2), As: "a"})
	b.Pass(time.Second)
	b.Submit("node", 2, Terms{Name: "other", Kind: task.KindProc, Needs: gpus(1), As: "b"})
	if b.Pass(3 * local.PreemptInterval); b.Awake("other") != 1 {
		t.Errorf("%d of the other tenant run, want one: its share is one of two devices", b.Awake("other"))
	}
	b.End("node", "one", time.Minute)
	b.End("node", "other", time.Minute)
	if b.Pass(10 * time.Second); b.Awake("wide") != 1 && b.Awake("other") != 1 {
		t.Error("nothing runs when the devices are free")
	}
}

func TestMemoryComesBackFromTheYoungest(t *testing.T) {
	for _, races := range []bool{false, true} {
		b := NewBench(t, Config{Cores: 8, Memory: 100})
		b.Races = races
		for range 4 {
			b.Submit("node", 1, Terms{Name: "old", Kind: task.KindProc, Needs: task.Resources{Memory: 25}, Yield: task.YieldRequeue, As: "a"})
			b.Pass(time.Second)
		}
		b.Submit("node", 1, Terms{Name: "new", Kind: task.KindProc, Needs: task.Resources{Memory: 50}, As: "b"})
		b.Pass(local.PreemptDelay - local.PreemptInterval)
		if len(b.Taken) > 0 {
			t.Error("they end before the other has waited for its share")
		}
		b.Pass(2 * local.PreemptInterval)
		if n := b.Awake("new"); n != 1 || len(b.Taken) != 2 || b.Taken[0].Job.Seq&3 != 0 || b.Taken[1].Job.Seq&3 != 3 {
			t.Errorf("%d start, %v have given their memory back", n, b.Taken)
		}
		b.Pass(time.Minute)
		if len(b.Taken) != 2 {
			t.Errorf("%v were taken back: the tenant is below its share", b.Taken)
		}
		b.End("node", "new", time.Minute)
		b.Pass(time.Second)
		want := map[bool]int{false: 4, true: 2}[races]
		if n := b.Awake("old"); n != want {
			t.Errorf("races %v: %d run in the end, want %d", races, n, want)
		}
		b.End("node", "old", time.Minute)
		for _, j := range b.Nodes["node"].Jobs() {
			if j.CommittedCount() != 1 || len(j.Notes().In(Span{Lo: 0, Hi: 1})) > 0 {
				t.Errorf("%v has %d outcomes and is charged %v", j.ID, j.CommittedCount(), j.Notes().In(Span{Lo: 0, Hi: 1}))
			}
		}
	}
}

// TestAPeersTaskIsTakenBack: its home queues it again, at no charge.
func TestAPeersTaskIsTakenBack(t *testing.T) {
	b := NewBench(t, Config{Cores: 4, Has: []task.Supply{{Name: task.GPU, Amount: task.Count(2), Indices: []int{0, 1}}}})
	gpu := task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.One}}}
	b.Submit("peer", 2, Terms{Name: "peer", Kind: task.KindProc, Needs: gpu, Yield: task.YieldRequeue})
	b.Pass(5 * time.Second)
	b.Submit("node", 1, Terms{Name: "own", Kind: task.KindProc, Needs: gpu})
	b.Pass(local.PreemptDelay + local.PreemptInterval)
	if len(b.Taken) != 1 || b.Awake("own") != 1 || b.Awake("peer") != 1 {
		t.Fatalf("%v were taken back; %d own and %d of the peer's run", b.Taken, b.Awake("own"), b.Awake("peer"))
	}
	b.End("node", "own", time.Minute)
	b.Pass(time.Minute)
	b.End("node", "peer", time.Minute)
	b.Pass(time.Minute)
	b.End("node", "peer", time.Minute)
	if j := b.Nodes["peer"].Jobs()[0]; j.CommittedCount() != 2 || len(j.Notes().In(Span{Lo: 0, Hi: 2})) > 0 {
		t.Errorf("%d of 2 have an outcome, charged %v", j.CommittedCount(), j.Notes().In(Span{Lo: 0, Hi: 2}))
	}
}

// TestAnOnlyDeviceComesBackToItsOwner, while a peer's command holds it that may be queued again: unless the work of peers has more weight here.
func TestAnOnlyDeviceComesBackToItsOwner(t *testing.T) {
	for _, test := range []struct{ peersNice, needs, taken int }{{0, 1, 1}, {19, 1, 1}, {0, 2, 1}, {-1, 1, 0}} {
		b := NewBench(t, Config{Cores: 4, PeersNice: test.peersNice, Has: []task.Supply{{Name: task.GPU, Amount: task.Count(test.needs), Indices: make([]int, test.needs)}}})
		gpus := func(n int) task.Resources {
			return task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.Count(n)}}}
		}
		b.Submit("peer", 1, Terms{Name: "peer", Kind: task.KindProc, Needs: gpus(test.needs), Yield: task.YieldRequeue})
		b.Pass(5 * time.Second)
		b.Submit("node", 1, Terms{Name: "own", Kind: task.KindProc, Needs: gpus(1), Yield: task.YieldRequeue})
		b.Pass(local.PreemptDelay + 2*local.PreemptInterval)
		if len(b.Taken) != test.taken || b.Awake("own") != test.taken {
			t.Errorf("%+v: %v were taken back, and %d of the owner's run", test, b.Taken, b.Awake("own"))
		}
		if b.Pass(time.Minute); len(b.Taken) != test.taken {
			t.Errorf("%+v: it goes to and fro: %v", test, b.Taken)
		}
	}
}

// TestATaskIsSafeAfterItWasTakenBackTwice, until it has run for as long as it has lost.
func TestATaskIsSafeAfterItWasTakenBackTwice(t *testing.T) {
	b := NewBench(t, Config{Cores: 2, Memory: 100})
	b.Submit("node", 2, Terms{Name: "victim", Kind: task.KindProc, Needs: task.Resources{Memory: 50}, Yield: task.YieldRequeue, As: "a"})
	for k, want := range []int{1, 2, 3, 4, 4, 5} {
		b.Pass([]time.Duration{100 * time.Second, time.Second, time.Second, time.Second, time.Second, 2 * time.Minute}[k])
		b.Submit("node", 1, Terms{Name: "other", Kind: task.KindProc, Needs: task.Resources{Memory: 50}, As: "b"})
		b.Pass(2 * time.Second)
		if len(b.Taken) != want {
			t.Fatalf("round %d: %d were taken back, want %d", k, len(b.Taken), want)
		}
		b.End("node", "other", time.Second)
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
	b := NewBench(t, Config{Cores: 4, Shares: []task.Share{lab, home}})
	b.Submit("node", 10, Terms{Name: "lab", Kind: task.KindProc, As: "lab/vision"})
	b.Pass(time.Second)
	if n := b.Awake("lab"); n != 1 {
		t.Errorf("%d run of a tenant that may hold one core", n)
	}
	b.Submit("node", 10, Terms{Name: "long", Kind: task.KindProc, Estimate: time.Hour})
	b.Pass(5 * time.Second)
	if n := b.Awake("long"); n != 3 {
		t.Errorf("%d run on the other 3 cores", n)
	}
	b.Submit("node", 10, Terms{Name: "home", Kind: task.KindProc, As: "home"})
	b.Pass(proto.OversubscribeDelay + 2*local.OversubscribeInterval)
	if n := b.Awake("home"); n != 2 {
		t.Errorf("after a second %d run of a tenant that has 2 cores guaranteed", n)
	}
}

// TestAFrozenCommandGoesOnAtItsTenantsCeiling: what it holds already does not keep it out.
func TestAFrozenCommandGoesOnAtItsTenantsCeiling(t *testing.T) {
	lab, err := task.ParseShare("lab=1,max=gpu:2")
	if err != nil {
		t.Fatal(err)
	}
	b := NewBench(t, Config{Cores: 2, Shares: []task.Share{lab}, Has: []task.Supply{{Name: task.GPU, Amount: task.Count(3), Indices: []int{0, 1, 2}}}})
	gpu := task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.One}}}
	b.Submit("node", 2, Terms{Name: "lab", Kind: task.KindProc, Needs: gpu, Yield: task.YieldFreeze, As: "lab"})
	b.Pass(5 * time.Second)
	b.Submit("node", 1, Terms{Name: "own", Kind: task.KindProc})
	b.Pass(2 * time.Second)
	if len(b.Frozen) != 1 {
		t.Fatalf("%v are frozen, want one", b.Frozen)
	}
	b.End("node", "own", time.Second)
	b.Pass(time.Second)
	if b.Awake("lab") != 2 {
		t.Errorf("%v is frozen, and the core is free", b.Frozen)
	}
}

// TestAFrozenCommandGoesOnForTheTenantThatWaitsForIt, and is not frozen again meanwhile, although its own tenant has more than its share.
func TestAFrozenCommandGoesOnForTheTenantThatWaitsForIt(t *testing.T) {
	b := NewBench(t, Config{Cores: 4, Has: []task.Supply{{Name: task.GPU, Amount: task.Count(2), Indices: []int{0, 1}}}})
	gpu := task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.One}}}
	b.Submit("node", 2, Terms{Name: "first", Kind: task.KindProc, As: "a"})
	b.Pass(time.Second)
	b.Submit("node", 2, Terms{Name: "holds", Kind: task.KindProc, Needs: gpu, Yield: task.YieldFreeze, As: "a"})
	b.Pass(time.Second)
	b.Submit("node", 1, Terms{Name: "other", Kind: task.KindProc, As: "b"})
	if b.Pass(3 * time.Second); len(b.Frozen) != 1 || b.Awake("other") != 1 {
		t.Fatal("none is frozen for the share of another tenant")
	}
	b.Submit("node", 1, Terms{Name: "waits", Kind: task.KindProc, Needs: gpu, As: "c"})
	if b.Pass(proto.OversubscribeDelay + 2*local.OversubscribeInterval); len(b.Frozen) > 0 {
		t.Fatal("it stays frozen, and another tenant waits for its device")
	}
	b.End("node", "other", time.Minute)
	b.Submit("node", 1, Terms{Name: "late", Kind: task.KindProc, As: "d"}) // without "waits" it would be frozen for that
	b.Pass(30 * time.Second)
	froze := 0
	for _, e := range b.Did["node"] {
		if _, ok := e.(Freeze); ok {
			froze++
		}
	}
	if froze != 1 {
		t.Errorf("it is frozen again, %d times, and another tenant waits for its device", froze-1)
	}
	b.End("node", "holds", time.Minute)
	if b.Pass(proto.OversubscribeDelay + 2*local.OversubscribeInterval); b.Awake("waits") != 1 {
		t.Error("the device is free, and its task does not start")
	}
}

// TestAFrozenCommandGoesOnWhereACoreWouldBeIdle: its tenant has its share, and the other one cannot use the core.
func TestAFrozenCommandGoesOnWhereACoreWouldBeIdle(t *testing.T) {
	b := NewBench(t, Config{Cores: 4, Has: []task.Supply{{Name: task.GPU, Amount: task.One, Indices: []int{0}}}})
	b.Submit("node", 4, Terms{Name: "long", Kind: task.KindProc, Yield: task.YieldFreeze, As: "a"})
	b.Pass(time.Second)
	b.Submit("node", 2, Terms{Name: "gpu", Kind: task.KindProc, Needs: task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.One}}}, As: "b"})
	if b.Pass(3 * time.Second); len(b.Frozen) != 1 || b.Awake("gpu") != 1 {
		t.Fatalf("%v are frozen, want one", b.Frozen)
	}
	for _, r := range b.Runs["node"] {
		if r.Terms.Name == "long" && !slices.Contains(b.Frozen, r.Piece) {
			b.Step("node", Finished{Piece: r.Piece, State: task.Done, Ran: time.Minute})
			break
		}
	}
	if b.Pass(time.Second); len(b.Frozen) > 0 {
		t.Errorf("%v is frozen beside an idle core", b.Frozen)
	}
}
