package main

import (
	"context"
	"errors"

	"github.com/filchsched/filch/exec"
	"github.com/filchsched/filch/testbed/uts"
)

// onEngine runs work with a job on an engine of its own.
func onEngine(set settings, work func(*exec.Job) error) (err error) {
	e, err := exec.New(exec.Config{Workers: set.Workers})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	j, err := e.NewJob(exec.JobConfig{Name: "bench"})
	if err != nil {
		return err
	}
	return work(j)
}

func filchSubmit(set settings) pool {
	return pool{
		contender: contender{name: "filch", filch: true, config: "Bag.Submit, Job.Wait; fairness, panic safety and accounting on"},
		submit: func(ctx context.Context, c *clock, args []int, do body) error {
			return onEngine(set, func(j *exec.Job) (err error) {
				bag := exec.NewBag(j, func(_ *exec.Ctx, arg int) { do(arg) })
				c.time(func() {
					for i := 0; i < len(args) && err == nil; i++ {
						err = bag.Submit(ctx, args[i])
					}
					j.Close()
					err = errors.Join(err, j.Wait(ctx))
				})
				return err
			})
		},
	}
}

// fibFn is set in init because its body refers to it.
var fibFn *exec.Fn[int, int]

func init() { fibFn = exec.Define(fibSpawning) }

func fibSpawning(c *exec.Ctx, n int) int {
	if n < 2 {
		return n
	}
	a := fibFn.Spawn(c, n-1)
	b := fibSpawning(c, n-2)
	return a.Join(c) + b
}

func filchFib(set settings) contender {
	return contender{
		name:   "filch",
		filch:  true,
		config: "Fn.Spawn, Child.Join; fairness, panic safety and accounting on",
		run: func(ctx context.Context, c *clock) error {
			return onEngine(set, func(j *exec.Job) error {
				if _, err := fibFn.Call(ctx, j, set.Fib); err != nil { // like oneTBB's program
					return err
				}
				for c.more() {
					var got int
					var err error
					c.time(func() { got, err = fibFn.Call(ctx, j, set.Fib) })
					if err != nil {
						return err
					}
					if err := checkFib(set.Fib, got); err != nil {
						return err
					}
				}
				return nil
			})
		},
	}
}

// A brood is some of the children of a node, with everything below them: the part that one task searches.
type brood struct {
	tree   *uts.Tree
	parent uts.Node
	lo, hi int
}

// searchFn is set in init because its body refers to it.
var searchFn *exec.Fn[brood, uts.Count]

func init() { searchFn = exec.Define(searchBrood) }

func searchBrood(c *exec.Ctx, b brood) uts.Count {
	var count uts.Count
	search(c, b.tree, &b.parent, b.lo, b.hi, &count)
	return count
}

// search is the sequential search of the children lo to hi of n with one additional load per node. Only when a
// worker is idle does it spawn: half of the children that are left at this node. A first split may be small,
// deep in the tree; while a worker stays idle, each level that the search returns to splits as well, and
// thieves take the oldest task.
func search(c *exec.Ctx, t *uts.Tree, n *uts.Node, lo, hi int, count *uts.Count) {
	var child uts.Node // outside the loop: inside, it would escape to the heap
	for i := lo; i < hi; i++ {
		if i+1 < hi && c.Hungry() {
			searchSplit(c, brood{t, *n, i, hi}, count)
			return
		}
		child = t.Child(n, i)
		children := t.Children(&child)
		count.Visit(&child, children)
		search(c, t, &child, 0, children, count)
	}
}

// searchSplit searches b, which has at least two children, as two tasks.
func searchSplit(c *exec.Ctx, b brood, count *uts.Count) {
	middle := b.lo + (b.hi-b.lo)/2
	rest := searchFn.Spawn(c, brood{b.tree, b.parent, middle, b.hi})
	search(c, b.tree, &b.parent, b.lo, middle, count)
	count.Add(rest.Join(c))
}

func filchUTS(set settings, tree *uts.Tree, want uts.Count) contender {
	return contender{
		name:   "filch",
		filch:  true,
		config: "splits lazily: one Ctx.Hungry per node, Spawn only when it says so; fairness, panic safety and accounting on",
		run: func(ctx context.Context, c *clock) error {
			return onEngine(set, func(j *exec.Job) error {
				for c.more() {
					var got uts.Count
					var err error
					c.time(func() { got, err = searchTree(ctx, j, tree) })
					if err != nil {
						return err
					}
					if err := checkCount(got, want); err != nil {
						return err
					}
				}
				return nil
			})
		},
	}
}

func searchTree(ctx context.Context, j *exec.Job, tree *uts.Tree) (uts.Count, error) {
	root := tree.Root()
	children := tree.Children(&root)
	count, err := searchFn.Call(ctx, j, brood{tree, root, 0, children})
	count.Visit(&root, children)
	return count, err
}
