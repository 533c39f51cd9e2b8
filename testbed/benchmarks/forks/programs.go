package main

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/filchsched/filch/exec"
	"github.com/filchsched/filch/testbed/uts"
)

// Each program is there twice: as plain recursion, and with Spawn and Join where it branches. None has a size below which it
// stops to fork.

var (
	fib    *exec.Fn[int, int]
	sum    *exec.Fn[*branch, int]
	place  *exec.Fn[board, int]
	walk   *exec.Fn[brood, uts.Count]
	sorted *exec.Fn[[]int, int]
	halves *exec.Fn[int, int]
)

func init() {
	fib, sum, place, walk, halves = exec.Define(forkFib), exec.Define(forkSum), exec.Define(forkPlace), exec.Define(forkWalk), exec.Define(forkHalves)
	sorted = exec.Define(func(c *exec.Ctx, s []int) int { forkSort(c, s); return 0 })
}

// keep uses a result, so that the call that makes it is not left out.
//
//go:noinline
func keep(int) {}

func plainFib(n int) int {
	if n < 2 {
		return n
	}
	return plainFib(n-1) + plainFib(n-2)
}

func forkFib(c *exec.Ctx, n int) int {
	if n < 2 {
		return n
	}
	a := fib.Spawn(c, n-1)
	b := forkFib(c, n-2)
	return a.Join(c) + b
}

type branch struct {
	value       int
	left, right *branch
}

func grow(depth int) *branch {
	if depth == 0 {
		return nil
	}
	return &branch{depth, grow(depth - 1), grow(depth - 1)}
}

// trees are 200 trees of so many nodes, of different shapes.
func trees(nodes int) (all []*branch) {
	rng := rand.New(rand.NewPCG(1, 2))
	var shape func(int) *branch
	shape = func(n int) *branch {
		if n == 0 {
			return nil
		}
		left := rng.IntN(n)
		return &branch{n, shape(left), shape(n - 1 - left)}
	}
	for range 200 {
		all = append(all, shape(nodes))
	}
	return all
}

func plainSum(b *branch) int {
	if b == nil {
		return 0
	}
	return b.value + plainSum(b.left) + plainSum(b.right)
}

func forkSum(c *exec.Ctx, b *branch) int {
	if b == nil {
		return 0
	}
	left := sum.Spawn(c, b.left)
	right := forkSum(c, b.right)
	return b.value + right + left.Join(c)
}

// A board has the queens of its first rows, as the columns and diagonals of the next row that they attack.
type board struct{ free, columns, left, right uint32 }

func (b board) with(queen uint32) board {
	return board{b.free, b.columns | queen, (b.left | queen) << 1, (b.right | queen) >> 1}
}

func plainPlace(b board) (n int) {
	if b.columns == b.free {
		return 1
	}
	for open := b.free &^ (b.columns | b.left | b.right); open != 0; open &= open - 1 {
		n += plainPlace(b.with(open & -open))
	}
	return n
}

func forkPlace(c *exec.Ctx, b board) (n int) {
	if b.columns == b.free {
		return 1
	}
	open := b.free &^ (b.columns | b.left | b.right)
	switch {
	case open == 0:
		return 0
	case open&(open-1) == 0:
		return forkPlace(c, b.with(open))
	}
	return forkColumns(c, b, open)
}

// forkColumns tries two columns or more. It is recursion, and not a loop: that would have to keep its children in an array.
func forkColumns(c *exec.Ctx, b board, open uint32) (n int) {
	first := place.Spawn(c, b.with(open&-open))
	if open &= open - 1; open&(open-1) == 0 {
		n = forkPlace(c, b.with(open))
	} else {
		n = forkColumns(c, b, open)
	}
	return n + first.Join(c)
}

// A brood is some of the children of a node, with all below them.
type brood struct {
	tree   *uts.Tree
	parent uts.Node
	lo, hi int
}

func (b *brood) first() brood {
	child := b.tree.Child(&b.parent, b.lo)
	return brood{b.tree, child, 0, b.tree.Children(&child)}
}

func plainWalk(b brood) (n uts.Count) {
	for ; b.lo < b.hi; b.lo++ {
		below := b.first()
		n.Visit(&below.parent, below.hi)
		n.Add(plainWalk(below))
	}
	return n
}

func forkWalk(c *exec.Ctx, b brood) (n uts.Count) {
	if b.lo == b.hi {
		return n
	}
	if b.hi-b.lo == 1 {
		below := b.first()
		n.Visit(&below.parent, below.hi)
		n.Add(forkWalk(c, below))
		return n
	}
	middle := (b.lo + b.hi) / 2
	rest := walk.Spawn(c, brood{b.tree, b.parent, middle, b.hi})
	b.hi = middle
	n = forkWalk(c, b)
	n.Add(rest.Join(c))
	return n
}

// partition moves what is less than one of the numbers before it, and returns where that one is.
func partition(s []int) int {
	last, middle := len(s)-1, 0
	s[len(s)/2], s[last] = s[last], s[len(s)/2]
	for i, x := range s[:last] {
		if x < s[last] {
			s[i], s[middle] = s[middle], x
			middle++
		}
	}
	s[middle], s[last] = s[last], s[middle]
	return middle
}

func plainSort(s []int) {
	if len(s) > 1 {
		middle := partition(s)
		plainSort(s[:middle])
		plainSort(s[middle+1:])
	}
}

func forkSort(c *exec.Ctx, s []int) {
	if len(s) > 1 {
		middle := partition(s)
		left := sorted.Spawn(c, s[:middle])
		forkSort(c, s[middle+1:])
		left.Join(c)
	}
}

// sorting is a row that sorts the same numbers again and again. Only the sort is timed.
func sorting(name string, n int, jobs [2]*exec.Job) row {
	numbers, work := rand.New(rand.NewPCG(1, 2)).Perm(n), make([]int, n)
	sort := func(sort func()) func() time.Duration {
		return func() time.Duration {
			copy(work, numbers)
			took := timed(sort)()
			if !slices.IsSorted(work) {
				panic("not sorted")
			}
			return took
		}
	}
	r := row{name: name, goal: "2 workers ≤ 0.59, a speed-up of 1.7", runs: []form{{"plain recursion", sort(func() { plainSort(work) })}}}
	for i, workers := range []string{"1 worker", "2 workers"} {
		r.runs = append(r.runs, form{workers, sort(func() {
			_, err := sorted.Call(context.Background(), jobs[i], work)
			fail(err)
		})})
	}
	return r
}

// spin computes for so long.
func spin(long time.Duration) {
	for start := time.Now(); time.Since(start) < long; {
	}
}

// forkHalves has n leaves of 10 ms.
func forkHalves(c *exec.Ctx, n int) int {
	if n == 1 {
		spin(10 * time.Millisecond)
		return 1
	}
	half := halves.Spawn(c, n/2)
	rest := forkHalves(c, n-n/2)
	return half.Join(c) + rest
}
