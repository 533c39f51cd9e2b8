package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/filchsched/filch/exec"
	"github.com/filchsched/filch/exec/fork"
	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/testbed/uts"
)

var (
	nothing = exec.Define(func(_ *exec.Ctx, i int) int { return i })
	pairs   = exec.Define(func(c *exec.Ctx, n int) (s int) {
		for i := range n {
			s += nothing.Spawn(c, i).Join(c)
		}
		return s
	})
	oldestFirst = exec.Define(func(c *exec.Ctx, n int) (s int) {
		var kids [100]*exec.Child[int, int]
		for range n / len(kids) {
			for i := range kids {
				kids[i] = nothing.Spawn(c, i)
			}
			for _, kid := range kids {
				s += kid.Join(c)
			}
		}
		return s
	})
	short = exec.Define(func(*exec.Ctx, int) int { spin(10 * time.Microsecond); return 1 })
	flat  = exec.Define(func(c *exec.Ctx, n int) (s int) {
		kids := make([]*exec.Child[int, int], n)
		for i := range kids {
			kids[i] = short.Spawn(c, i)
		}
		for _, kid := range slices.Backward(kids) {
			s += kid.Join(c)
		}
		return s
	})
	waited = exec.Define(func(_ *exec.Ctx, spawned time.Time) time.Duration { return time.Since(spawned) })
	behind = exec.Define(func(c *exec.Ctx, long time.Duration) time.Duration {
		child := waited.Spawn(c, time.Now())
		spin(long)
		return child.Join(c)
	})
)

func plainFlat(n int) int {
	for range n {
		spin(10 * time.Microsecond)
	}
	return n
}

// region is a row of single small calls of fork.Run, one after the other, each with the next of some arguments.
func region[A, R any](name, goal string, times int, f *fork.Func[A, R], plain func(A) R, args ...A) row {
	at := 0
	next := func() A { at++; return args[at%len(args)] }
	repeated := func(f func()) func() time.Duration {
		return timed(func() {
			for range times {
				f()
			}
		})
	}
	return row{name: "fork.Run: " + name, goal: goal, runs: []form{
		{"plain recursion", repeated(func() { plain(next()) })},
		{"all cores", repeated(func() {
			_, err := fork.Run(context.Background(), f, next())
			fail(err)
		})},
	}}
}

func forkRows() []row {
	jobs := engines()
	tree, err := uts.Parse("T1")
	fail(err)
	root := tree.Root()
	return []row{
		region("trees of 1,023 nodes", "≤ 1.7", 100, sum, plainSum, trees(1023)...),
		region("trees of 31 nodes", "≤ 5", 1000, sum, plainSum, trees(31)...),
		// Processors learn by heart where recursion over one tree branches, and forget some of it in between.
		region("the same tree of 1,023 nodes", "≤ 1.7", 100, sum, plainSum, grow(10)),
		region("the same tree of 31 nodes", "≤ 5", 1000, sum, plainSum, grow(5)),
		region("16 children of 10 µs", "≤ 1.2", 5, flat, plainFlat, 16),
		region("33 children of 10 µs", "≤ 1.2", 5, flat, plainFlat, 33),
		{"the first fork.Run of a function, fib(30)", 0, "2 workers ≤ 0.9", []form{
			{"plain recursion", timed(func() { keep(plainFib(30)) })},
			{"all cores", func() time.Duration {
				first := fork.Define(forkFib)
				return timed(func() {
					_, err := fork.Run(context.Background(), first, 30)
					fail(err)
				})()
			}},
		}},
		{"a Call with a tree of 1,023 nodes, on a running engine", 1, "15,000 ns", []form{
			called("1 worker", jobs[0], sum, grow(10), plainSum(grow(10))),
			called("2 workers", jobs[1], sum, grow(10), plainSum(grow(10))),
		}},
		against("fib(30)", "1 worker ≤ 1.9, 2 workers ≤ 1", jobs, fib, 30, plainFib),
		against("nqueens(12)", "2 workers ≤ 0.58", jobs, place, board{free: 1<<12 - 1}, plainPlace),
		sorting("quicksort of 100,000", 100_000, jobs),
		sorting("quicksort of 10,000,000", 10_000_000, jobs),
		against("UTS T1", "2 workers ≤ 0.59, a speed-up of 1.7", jobs, walk, brood{tree, root, 0, tree.Children(&root)}, plainWalk),
		against("200 children of 10 µs, joined newest first", "2 workers ≤ 0.59", jobs, flat, 200, plainFlat),
		against("64 leaves of 10 ms", "2 workers 0.5", jobs, halves, 64, func(n int) int {
			spin(time.Duration(n) * 10 * time.Millisecond)
			return n
		}),
		{"a child behind a parent that computes for 10 ms", 1, "150,000 ns", []form{{"waits", func() time.Duration {
			took, err := behind.Call(context.Background(), jobs[1], 10*time.Millisecond)
			fail(err)
			return took
		}}}},
		{"a spawn and its join", 1e6, "2.5 ns", []form{
			called("one at a time", jobs[0], pairs, 1e6, 1e6*(1e6-1)/2),
			called("of 100, oldest joined first", jobs[0], oldestFirst, 1e6, 1e6/100*4950),
		}},
	}
}

var (
	same   = node.Define("forks/same", func(_ context.Context, x int) (int, error) { return x, nil })
	spawns = node.Define("forks/spawns", func(ctx context.Context, n int) (int, error) {
		for i := range n {
			if got, err := same.Go(ctx, nil, i).Wait(ctx); got != i || err != nil {
				return 0, fmt.Errorf("child %d: %d, %w", i, got, err)
			}
		}
		return n, nil
	})
)

// nodeRows are of typed children, which other nodes may take.
func nodeRows() []row {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{Workers: 1})
	fail(err)
	const children = 100_000
	return []row{{"a typed child (Func.Go and Wait)", children, "100 ns", []form{
		{"typed child", timed(func() {
			_, err := spawns.Call(ctx, n, children)
			fail(err)
		})},
		{"goroutine and channel", timed(func() {
			for i := range children {
				result := make(chan int, 1)
				go func() { result <- i }()
				<-result
			}
		})},
	}}}
}
