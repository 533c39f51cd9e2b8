package exec

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"weak"
)

// TestChildrenRunOnceInAnyOrderOfJoins, beside thieves.
func TestChildrenRunOnceInAnyOrderOfJoins(t *testing.T) {
	e := newEngine(t, Config{Workers: 3})
	j := open(t, e, JobConfig{})
	for round := range 2000 {
		var runs atomic.Int64
		got, err := onceTree.Call(context.Background(), j, onceArg{4 + round%3, &runs})
		if err != nil {
			t.Fatal(err)
		}
		if n := runs.Load(); int(n) != got {
			t.Fatalf("round %d: %d tasks ran, %d were joined", round, n, got)
		}
	}
	end(t, j, nil)
}

type onceArg struct {
	n    int
	runs *atomic.Int64
}

var onceTree *Fn[onceArg, int]

func init() {
	onceTree = Define(func(c *Ctx, a onceArg) int {
		a.runs.Add(1)
		if a.n == 0 {
			return 1
		}
		n := a.n
		a.n--
		x, y, z := onceTree.Spawn(c, a), onceTree.Spawn(c, a), onceTree.Spawn(c, a)
		if n%2 == 0 {
			return 1 + x.Join(c) + y.Join(c) + z.Join(c)
		}
		return 1 + y.Join(c) + z.Join(c) + x.Join(c)
	})
}

// TestMoreChildrenThanADequeHolds: the rest runs at once, stolen ones make room, and each is joined with its result.
func TestMoreChildrenThanADequeHolds(t *testing.T) {
	for _, workers := range []int{1, 3} {
		e := newEngine(t, Config{Workers: workers})
		j := open(t, e, JobConfig{})
		many := Define(func(c *Ctx, n int) int {
			kids := make([]*Child[int, int], n)
			for i := range kids {
				kids[i] = fib.Spawn(c, i%12)
			}
			wrong := 0
			for i := range kids {
				k := (i * 7919) % n // in no order
				if kids[k].Join(c) != plainFib(k%12) {
					wrong++
				}
			}
			return wrong
		})
		rounds := 50
		if testing.Short() {
			rounds = 10
		}
		for range rounds {
			if wrong, err := many.Call(t.Context(), j, 2003); wrong != 0 || err != nil {
				t.Fatalf("%d workers: %d children had another's result, %v", workers, wrong, err)
			}
		}
		end(t, j, nil)
	}
}

// TestJoinedArgumentsAreReleased: a task that goes on does not keep the memory of children that it has joined.
func TestJoinedArgumentsAreReleased(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{})
	first := Define(func(_ *Ctx, p *[1000]int) int { return p[0] })
	bag := NewBag(j, func(c *Ctx, _ int) {
		spawn := func(n int) (all []weak.Pointer[[1000]int]) {
			kids := make([]*Child[*[1000]int, int], n)
			for i := range kids {
				p := new([1000]int)
				all = append(all, weak.Make(p))
				kids[i] = first.Spawn(c, p)
			}
			for _, k := range kids { // oldest first: half of them need a look
				k.Join(c)
			}
			return all
		}
		all := spawn(20)
		runtime.GC()
		runtime.GC()
		for i, p := range all {
			if p.Value() != nil {
				t.Errorf("the argument of child %d cannot be collected", i)
			}
		}
	})
	bag.Submit(t.Context(), 0)
	end(t, j, nil)
}
