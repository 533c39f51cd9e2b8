package exec

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/testbed/steady"
)

var fib *Fn[int, int]

func init() { fib = Define(fibBody) }

func fibBody(c *Ctx, n int) int {
	if n < 2 {
		return n
	}
	t := fib.Spawn(c, n-1)
	b := fibBody(c, n-2)
	return t.Join(c) + b
}

func TestFib(t *testing.T) {
	for _, w := range []int{1, 2, 4} {
		e := newEngine(t, Config{Workers: w})
		j, err := e.NewJob(JobConfig{})
		if err != nil {
			t.Fatal(err)
		}
		r, err := fib.Call(context.Background(), j, 25)
		if err != nil || r != 75025 {
			t.Fatalf("fib(25) on %d workers = %d, %v", w, r, err)
		}
		j.Close()
		if err := j.Wait(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
}

func BenchmarkFib30(b *testing.B) {
	e := newEngine(b, Config{Workers: 2})
	j, _ := e.NewJob(JobConfig{})
	b.ReportAllocs()
	for b.Loop() {
		if r, err := fib.Call(context.Background(), j, 30); r != 832040 {
			b.Fatal(r, err)
		}
	}
}

// tangle spawns children, joins some in any order, blocks, submits, and leaves some unjoined.
var tangle *Fn[tangleArg, int]

type tangleArg struct {
	seed  uint64
	depth int
	ran   *atomic.Int64
}

func init() {
	tangle = Define(func(c *Ctx, a tangleArg) int {
		a.ran.Add(1)
		rng := rand.New(rand.NewPCG(a.seed, uint64(a.depth)))
		if a.depth == 0 {
			return 1
		}
		var kids []*Child[tangleArg, int]
		for range rng.IntN(5) {
			kids = append(kids, tangle.Spawn(c, tangleArg{rng.Uint64(), a.depth - 1, a.ran}))
			if rng.IntN(40) == 0 {
				c.Block(func() { runtime.Gosched() })
			}
		}
		rng.Shuffle(len(kids), func(i, k int) { kids[i], kids[k] = kids[k], kids[i] })
		sum := 1
		for _, k := range kids {
			if rng.IntN(10) > 0 {
				sum += k.Join(c)
			}
		}
		return sum
	})
}

// tangleCount runs the same tree without the engine.
func tangleCount(seed uint64, depth int) int64 {
	rng := rand.New(rand.NewPCG(seed, uint64(depth)))
	n := int64(1)
	if depth == 0 {
		return n
	}
	for range rng.IntN(5) {
		n += tangleCount(rng.Uint64(), depth-1)
		rng.IntN(40)
	}
	return n
}

// TestTangledTreesRunEveryTaskOnce checks that each task of an irregular fork-join tree runs exactly once.
func TestTangledTreesRunEveryTaskOnce(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 1))
	for range 10 {
		e, err := New(Config{Workers: 1 + rng.IntN(5), Slice: time.Duration(1 + rng.IntN(2000_000))})
		if err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		for k := range 3 {
			j := open(t, e, JobConfig{Tenant: []string{"a", "b"}[k%2], Nice: rng.IntN(10) - 5})
			seeds := make([]uint64, 4)
			for i := range seeds {
				seeds[i] = rng.Uint64()
			}
			wg.Go(func() {
				for _, s := range seeds {
					var ran atomic.Int64
					inner := open(t, e, JobConfig{})
					if _, err := tangle.Call(context.Background(), inner, tangleArg{s, 9, &ran}); err != nil {
						t.Error(err)
					}
					if err := finish(t, inner); err != nil {
						t.Error(err)
					}
					if want := tangleCount(s, 9); ran.Load() != want {
						t.Errorf("seed %d: %d tasks ran, want %d", s, ran.Load(), want)
					}
				}
				bag := NewBag(j, func(c *Ctx, n int) { fibBody(c, n) })
				for i := range 2000 {
					bag.Submit(context.Background(), i%10)
				}
				if err := finish(t, j); err != nil {
					t.Error(err)
				}
			})
		}
		for range 50 {
			if rng.IntN(5) == 0 {
				e.Resize(1 + rng.IntN(6))
			}
			e.mu.Lock()
			if err := e.checkInvariants(); err != nil {
				t.Error(err)
			}
			e.mu.Unlock()
			runtime.Gosched()
		}
		wg.Wait()
		e.Close()
	}
}

// underRace reports whether the race detector is on.
var underRace bool

func TestTooDeepIsAnError(t *testing.T) {
	if underRace {
		t.Skip("fills stacks of 256 MB, which takes minutes with the race detector")
	}
	for name, f := range map[string]*Fn[int, int]{
		"small frames": bottomless, "large frames": bottomlessWide, "largest frames behind small ones": bottomlessHuge, "no room in the deque": bottomlessFull,
		"plain calls that spawn": bottomlessPlain,
	} {
		t.Run(name, func(t *testing.T) {
			steady.OnRequest(t, f == bottomless || steady.IsCI(), "set CI=true; each case fills a stack of hundreds of megabytes")
			e := newEngine(t, Config{Workers: 1})
			j := open(t, e, JobConfig{})
			if _, err := f.Call(t.Context(), j, 0); !errors.Is(err, ErrTooDeep) {
				t.Fatalf("got %v", err)
			}
			finish(t, j)
		})
	}
}

var bottomless, bottomlessWide, bottomlessHuge, bottomlessFull, bottomlessPlain *Fn[int, int]

func init() {
	bottomless = Define(func(c *Ctx, n int) int { return bottomless.Spawn(c, n+1).Join(c) })
	bottomlessWide = Define(func(c *Ctx, n int) int {
		var room [4096]byte
		room[n%len(room)] = byte(bottomlessWide.Spawn(c, n+1).Join(c))
		return int(room[n/2%len(room)])
	})
	bottomlessHuge = Define(func(c *Ctx, n int) int {
		if n == 0 {
			c.fuelPerRefill, c.dq.Fuel = maxFuel, maxFuel // as after joins at a pace that has the engine look rarely
		}
		var room [120 << 10]byte
		room[n%len(room)] = byte(bottomlessHuge.Spawn(c, n+1).Join(c))
		return int(room[n/2%len(room)])
	})
	bottomlessFull = Define(func(c *Ctx, n int) int {
		for n == 0 && c.Queued() < 254 {
			fib.Spawn(c, 1)
		}
		return bottomlessFull.Spawn(c, n+1).Join(c) // Spawn runs it
	})
	bottomlessPlain = Define(plainBottomless)
}

func plainBottomless(c *Ctx, n int) int {
	a := fib.Spawn(c, 1)
	//lint:ignore SA5007 that is what the test is about
	b := plainBottomless(c, n+1) // never comes to the join
	return a.Join(c) + b
}

// TestBlockInsideBlock lends the worker once.
func TestBlockInsideBlock(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{})
	bag := NewBag(j, func(c *Ctx, i int) {
		c.Block(func() {
			c.Block(runtime.Gosched)
			if c.ShouldYield() || c.Worker() != 0 {
				t.Error("wrong")
			}
		})
	})
	submitRange(t.Context(), bag, 0, 50)
	end(t, j, nil)
	quiet(t, e)
}

// TestChildrenOfAPieceWhoseTurnIsOver: they wait for a turn, and the job pays for their time.
func TestChildrenOfAPieceWhoseTurnIsOver(t *testing.T) {
	e := unaided(t, Config{Workers: 1, Slice: 300 * time.Microsecond})
	rival := open(t, e, JobConfig{Name: "rival"})
	submitRange(t.Context(), NewBag(rival, func(*Ctx, int) { spins(10 * time.Microsecond) }), 0, 1<<40)
	j := open(t, e, JobConfig{Name: "tested"})
	var right atomic.Int64
	bag := NewBag(j, func(c *Ctx, i int) { later.Spawn(c, &right); spins(3 * time.Microsecond) })
	const n = 2000
	submitRange(t.Context(), bag, 0, n)
	end(t, j, nil)
	if right.Load() != n {
		t.Errorf("%d of %d children ran to their end", right.Load(), n)
	}
	rival.Cancel(nil)
	end(t, rival, ErrCancelled)
}

// later spawns more often than a stack reads the clock.
var later = Define(func(c *Ctx, right *atomic.Int64) int {
	if fibBody(c, 9) == 34 {
		right.Add(1)
	}
	return 0
})

// TestJoinAfterAPanicIsAnError, not a hang, and not another run.
func TestJoinAfterAPanicIsAnError(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{})
	bag := NewBag(j, func(c *Ctx, i int) {
		child := goesBang.Spawn(c, 0)
		for _, want := range []any{"bang", errBadJoin} {
			func() {
				defer func() {
					if got := recover(); got != want {
						t.Errorf("the panic is %v, want %v", got, want)
					}
				}()
				child.Join(c)
			}()
		}
	})
	bag.Submit(t.Context(), 0)
	end(t, j, nil)
}

var goesBang = Define(func(*Ctx, int) int { panic("bang") })

// TestSpawnOrJoinInsideBlockIsAnError if it needs the worker that was lent.
func TestSpawnOrJoinInsideBlockIsAnError(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{})
	var ran atomic.Int64
	child := Define(func(*Ctx, int) int { ran.Add(1); return 0 })
	bag := NewBag(j, func(c *Ctx, i int) {
		before := child.Spawn(c, 0)
		c.Block(func() {
			if i%2 == 0 {
				before.Join(c)
			}
			child.Spawn(c, 0)
		})
	})
	submitRange(t.Context(), bag, 0, 10)
	end(t, j, errInsideBlock)
	if ran.Load() != 10 {
		t.Errorf("%d children ran, not the 10 that were spawned outside of Block", ran.Load())
	}
	quiet(t, e)
}

// TestChildrenOfChildrenDoNotStarveTheInbox on one worker, without a competing job.
func TestChildrenOfChildrenDoNotStarveTheInbox(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{})
	var stop atomic.Bool
	var spawned atomic.Int64
	bag := NewBag(j, func(c *Ctx, i int) {
		if i == 0 {
			chain.Spawn(c, chainArg{&stop, &spawned}) // not joined
			return
		}
		stop.Store(true)
	})
	bag.Submit(t.Context(), 0)
	soon(t, e, func() {
		for spawned.Load() < 1000 {
			runtime.Gosched()
		}
	})
	bag.Submit(t.Context(), 1)
	end(t, j, nil)
	if n := spawned.Load(); n >= 1<<18 {
		t.Errorf("the piece in the inbox waited for %d children", n)
	}
}

type chainArg struct {
	stop    *atomic.Bool
	spawned *atomic.Int64
}

// chain spawns itself until stop is set, and joins nothing.
var chain *Fn[chainArg, int]

// TestLongJoinsEndTheTurn: a task that has spawned long children and only joins them gives way as well.
func TestLongJoinsEndTheTurn(t *testing.T) {
	virtual(t, Config{Workers: 1}, func(t *testing.T, e *Engine) {
		j, rival := open(t, e, JobConfig{}), open(t, e, JobConfig{Name: "rival"})
		bag := NewBag(j, func(c *Ctx, _ int) {
			fibBody(c, 22) // no time passes: the clock is read ever more rarely
			kids := make([]*Child[int, int], 100)
			for i := range kids {
				kids[i] = naps.Spawn(c, 5)
			}
			for _, k := range slices.Backward(kids) {
				k.Join(c)
			}
		})
		if err := submitRange(t.Context(), bag, 0, 3); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
		saturate(t, rival, time.Millisecond)
		time.Sleep(200 * time.Millisecond)
		if got := service(rival)[0]; got < 70*time.Millisecond {
			t.Errorf("the rival had %v of 200 ms", got)
		}
	})
}

// naps sleeps for the given number of milliseconds.
var naps = Define(func(c *Ctx, ms int) int { time.Sleep(time.Duration(ms) * time.Millisecond); return 0 })

// TestCallThatGaveUpDoesNotRunLater: its error has reported that it did not run.
func TestCallThatGaveUpDoesNotRunLater(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{})
	started, release := make(chan struct{}), make(chan struct{})
	NewBag(j, func(*Ctx, int) { close(started); <-release }).Submit(t.Context(), 0)
	<-started
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var ran atomic.Int64
	if _, err := counts.Call(ctx, j, &ran); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	close(release)
	end(t, j, nil)
	if ran.Load() > 0 {
		t.Error("the task ran after its Call had returned")
	}
}

// TestSpawnsThatQuickenReadTheClockLess, after spawns so rare that each one read it.
func TestSpawnsThatQuickenReadTheClockLess(t *testing.T) {
	e := &Engine{startTime: time.Now()}
	w := &worker{turn: fair.Turn{Job: new(fair.Job)}, turnDeadline: math.MaxInt64}
	c := &Ctx{e: e, w: w, fuelPerRefill: initialFuel}
	c.job.Store(new(Job))
	for range 10 {
		c.lastClock = e.now() - int64(time.Second)
		c.refuelAndYield()
	}
	for range 100 {
		c.refuelAndYield()
	}
	if c.fuelPerRefill < initialFuel {
		t.Errorf("the clock is read after %d spawns", c.fuelPerRefill)
	}
}

// TestCallFromInsideATask, which lends its worker, on one worker.
func TestCallFromInsideATask(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j, other := open(t, e, JobConfig{}), open(t, e, JobConfig{})
	bag := NewBag(j, func(c *Ctx, i int) {
		c.Block(func() {
			for _, k := range []*Job{j, other} {
				if r, err := fib.Call(c.Context(), k, 10); r != 55 || err != nil {
					t.Errorf("fib(10) = %d, %v", r, err)
				}
			}
		})
	})
	submitRange(t.Context(), bag, 0, 20)
	end(t, j, nil)
	end(t, other, nil)
}
