package exec

import (
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/park"
	"github.com/filchsched/filch/topology/machine"
)

// twoSockets has four cores, two on each socket.
var twoSockets = &machine.Topology{CPUs: []machine.CPU{
	{OS: 0, Core: 0},
	{OS: 1, Core: 1},
	{OS: 2, Core: 2, LLC: 1, NUMA: 1, Package: 1},
	{OS: 3, Core: 3, LLC: 1, NUMA: 1, Package: 1},
}}

// TestThievesPreferTheNearestStack: the distance depends on where thief and victims run now, not on the workers
// that they hold.
func TestThievesPreferTheNearestStack(t *testing.T) {
	e := newEngine(t, Config{Workers: 1, Topology: twoSockets, cpu: func(c *Ctx) int32 { return c.cpu.Load() }})
	j := open(t, e, JobConfig{})
	onCPU := func(cpu int32) *Ctx {
		c := &Ctx{e: e, w: new(worker)}
		c.cpu.Store(cpu)
		return c
	}
	const first = 32 // places that the engine itself does not use
	for cpu := range int32(4) {
		if cpu != 1 { // CPU 1 has no victim
			e.byPlace[first+int(cpu)].Store(onCPU(cpu))
			j.presence.Mark(first + int(cpu))
		}
	}
	for thief, want := range []int{first, first, first + 2, first + 3} {
		c := onCPU(int32(thief))
		for range 10 {
			if got := c.nearestVictim(j); got != want {
				t.Errorf("a thief on CPU %d chose the stack on CPU %d, want %d", thief, got-first, want-first)
			}
		}
	}
	moved := onCPU(3)
	e.byPlace[first].Load().cpu.Store(1) // the kernel moved the victim
	moved.cpu.Store(1)                   // and the thief
	if got := moved.nearestVictim(j); got != first {
		t.Errorf("after both moved to CPU 1 the thief chose the stack on CPU %d", got-first)
	}
	for cpu := range int32(4) {
		j.presence.Clear(first + int(cpu))
		e.byPlace[first+int(cpu)].Store(nil)
	}
}

// TestStealsAreCountedByLevel makes the second of two workers steal one child, on the other socket or on the same.
func TestStealsAreCountedByLevel(t *testing.T) {
	for thiefCPU, want := range map[int32]machine.Level{1: machine.LevelLLC, 3: machine.LevelHost} {
		var victim atomic.Pointer[Ctx]
		cpuOf := func(c *Ctx) int32 {
			if v := victim.Load(); v == nil || v == c {
				return 0
			}
			return thiefCPU
		}
		e := newEngine(t, Config{Workers: 2, Topology: twoSockets, cpu: cpuOf})
		var isStolen atomic.Bool
		child := Define(func(c *Ctx, _ int) int {
			if c != victim.Load() {
				isStolen.Store(true)
			}
			return 0
		})
		parent := Define(func(c *Ctx, _ int) int {
			victim.Store(c)
			for c.recordCPU(); !isStolen.Load(); {
				spawned := child.Spawn(c, 0)
				runtime.Gosched()
				spawned.Join(c)
			}
			return 0
		})
		if _, err := parent.Call(t.Context(), open(t, e, JobConfig{}), 0); err != nil {
			t.Fatal(err)
		}
		if steals := e.Steals(); steals[want] == 0 {
			t.Errorf("a thief on CPU %d has caused the steals %v, want one at the level %v", thiefCPU, steals, want)
		}
	}
}

// TestStacksNoteTheirCPU runs tasks and checks the CPUs that their stacks have recorded.
func TestStacksNoteTheirCPU(t *testing.T) {
	e := newEngine(t, Config{Workers: 1, Topology: twoSockets, cpu: func(*Ctx) int32 { return 3 }})
	j := open(t, e, JobConfig{})
	noted := make(chan int32, 1)
	b := NewBag(j, func(c *Ctx, _ int) { noted <- c.cpu.Load() })
	if err := b.Submit(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	if got := <-noted; got != 3 {
		t.Errorf("the stack noted CPU %d, it runs on 3", got)
	}
}

// TestNoOrderAmongEqualCPUs: if distances are equal or unknown, stacks do not record their CPU.
func TestNoOrderAmongEqualCPUs(t *testing.T) {
	for name, top := range map[string]*machine.Topology{
		"nothing known": {},
		"two cores":     {CPUs: twoSockets.CPUs[1:3]},
		"one cache":     {CPUs: []machine.CPU{{OS: 0}, {OS: 1, Core: 1}, {OS: 2, Core: 2}}},
	} {
		n := newCPUDistances(top, func(*Ctx) int32 { t.Errorf("%s: a stack asked for its CPU", name); return 0 })
		if n.currentCPU != nil {
			t.Errorf("%s: stacks would ask for their CPUs", name)
		}
		e, want := newEngine(t, Config{Workers: 1, Topology: top}), machine.LevelHost
		if name == "one cache" {
			want = machine.LevelLLC
		}
		if level := (&Ctx{e: e, w: new(worker)}).distance(1); level != want {
			t.Errorf("%s: a stack is at level %v, want %v", name, level, want)
		}
	}
	if newCPUDistances(twoSockets, currentCPU).currentCPU == nil {
		t.Error("two sockets: no stack asks for its CPU")
	}
}

// TestPlaceThatWasFoundEmptyAndHasANewStack: the second look must see the tasks of the new stack, and queue the
// job again.
func TestPlaceThatWasFoundEmptyAndHasANewStack(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{MaxWorkers: 1})
	e.ctxMu.Lock()
	s := e.newStack() // its place is that of a stack that has ended
	e.ctxMu.Unlock()
	s.w = new(worker)
	j.presence.Mark(s.place) // which has left its mark
	s.attachToJob(j)
	var ran atomic.Int64
	counts.Spawn(s, &ran) // sees the mark and announces nothing
	thief := &Ctx{e: e}
	e.mu.Lock()
	j.fair.SetWant(false) // a worker has looked while the mark was clear
	e.mu.Unlock()
	defer e.wg.Done()
	defer e.retireStack(s)
	if thief.vacatePlace(j, s.place) { // otherwise the worker is awake now, and may have emptied it
		t.Fatal("the place counts as empty")
	}
	soon(t, e, func() {
		for ran.Load() == 0 {
			runtime.Gosched()
		}
	})
	end(t, j, nil)
}

// TestMoreBlockedStacksThanPlaces: stacks without a place run their children inline and lose nothing.
func TestMoreBlockedStacksThanPlaces(t *testing.T) {
	const n = park.Places + 200
	e := unaided(t, Config{Workers: 2})
	j := open(t, e, JobConfig{})
	var blocked atomic.Int64
	release := make(chan struct{})
	var right atomic.Int64
	bag := NewBag(j, func(c *Ctx, i int) {
		c.Block(func() {
			if blocked.Add(1) == n {
				close(release)
			}
			<-release
		})
		if fibBody(c, 10) == 55 {
			right.Add(1)
		}
	})
	submitRange(t.Context(), bag, 0, n)
	end(t, j, nil)
	if right.Load() != n {
		t.Errorf("%d of %d tasks were right", right.Load(), n)
	}
	quiet(t, e)
	e.ctxMu.Lock()
	if len(e.spare) > maxSpareStacks {
		t.Errorf("%d stacks are kept", len(e.spare))
	}
	e.ctxMu.Unlock()
}

// TestStealsPay: a worker rests after steals that cost more than they brought, never for long, and earlier loot pays for some.
func TestStealsPay(t *testing.T) {
	w := new(worker)
	if w.recordSteal(15_000, 20_000, 1); w.backoffUntil != 0 {
		t.Error("a worker rests after a steal that has paid")
	}
	if w.recordSteal(0, 8_000, 2); w.backoffUntil != 0 || w.stealCredit != 1_000 {
		t.Errorf("earlier loot does not pay: %d ns are left", w.stealCredit)
	}
	if w.recordSteal(0, 4_000, 3); w.backoffUntil != 3+stealBackoffFactor*1_000 {
		t.Errorf("it rests until %d", w.backoffUntil)
	}
	if w.recordSteal(0, int64(time.Second), 4); w.backoffUntil != 4+maxStealBackoff {
		t.Errorf("it rests until %d, though it was interrupted itself", w.backoffUntil)
	}
	if w.recordSteal(int64(time.Hour), 0, 5); w.stealCredit != maxStealCredit {
		t.Errorf("one large steal pays for %d ns of small ones", w.stealCredit)
	}
}

// TestAnnouncedWorkEndsARest: a worker that rests after small steals takes the work of another job at once.
func TestAnnouncedWorkEndsARest(t *testing.T) {
	e := newEngine(t, Config{Workers: 1})
	w := &worker{backoffUntil: e.now() + int64(time.Hour)}
	ended := make(chan bool)
	go func() { ended <- w.awaitBackoff(e) }()
	for {
		select {
		case full := <-ended:
			if full {
				t.Error("the rest is over after an hour")
			}
			return
		default:
			e.announcements.Add(1)
			runtime.Gosched()
		}
	}
}
