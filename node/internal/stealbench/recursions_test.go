//go:build system

package stealbench

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/filchsched/filch/node"
)

// This file has the programs that run a recursion beside another job, or on a cluster that changes. Those with the suffix
// "-flat" are controls, which have the same leaves in one MapSlice, and those with "-reduce" split on demand.

const ms = time.Millisecond

// otherLeaf is the length of the second job's leaves, by which they differ from those of 100 ms.
const otherLeaf = 100*ms - 1

func init() {
	programs["reduce"] = reduceOnDemand
	for suffix, form := range map[string]jobForm{"": asRecursion, "-flat": asFlatJob, "-reduce": asReduction} {
		victim := func(c *cluster) int { return 1 + c.round%(c.net.nodes-1) }
		programs["calm"+suffix] = changing(form, func(*cluster) int { return 0 })
		programs["crash"+suffix] = changing(form, func(c *cluster) int { c.crash(victim(c)); return -1 })
		programs["drain"+suffix] = changing(form, func(c *cluster) int { c.drain(victim(c)); return -1 })
		programs["join"+suffix] = changing(form, growByHalf)
		programs["rolling"+suffix] = rolling(form)
		programs["unequal"+suffix] = unequal(form)
		programs["nbody"+suffix] = timeSteps(form)
		programs["two-homes"+suffix] = beside(form, false)
		programs["one-home"+suffix] = beside(form, true)
		programs["shares"+suffix] = shares(form)
	}
}

// An interval is a range of leaves, each of which computes for the time Leaf.
type interval struct {
	First, End int
	Leaf       time.Duration
}

// halves splits an interval unevenly.
func (v interval) halves() (a, b interval) {
	n := v.End - v.First
	middle := v.First + max(1, n*(30+rand.New(rand.NewPCG(uint64(v.First), uint64(v.End))).IntN(41))/100)
	return interval{v.First, middle, v.Leaf}, interval{middle, v.End, v.Leaf}
}

// integrate has the shape of adaptive integration. It returns the number of leaves.
var integrate = node.DefineSelf("integrate", func(ctx context.Context, self node.Func[interval, int], v interval) (int, error) {
	if v.End-v.First == 1 {
		compute(ctx, v.Leaf)
		return 1, nil
	}
	a, b := v.halves()
	left := self.Go(ctx, nil, a)
	y, err := self.Call(ctx, nil, b)
	if err != nil {
		return 0, err
	}
	x, err := left.Wait(ctx)
	return x + y, err
}, node.Pure())

var oneLeaf = node.Define("leaf", func(ctx context.Context, d time.Duration) (int, error) { compute(ctx, d); return 1, nil })

// A jobForm computes the leaves of an interval, and returns their number.
type jobForm func(ctx context.Context, home *node.Node, v interval) (int, error)

func asRecursion(ctx context.Context, home *node.Node, v interval) (int, error) {
	return integrate.Call(ctx, home, v)
}

func asFlatJob(ctx context.Context, home *node.Node, v interval) (int, error) {
	ones, err := oneLeaf.MapSlice(ctx, home, slices.Repeat([]time.Duration{v.Leaf}, v.End-v.First))
	return len(ones), err
}

func asReduction(ctx context.Context, home *node.Node, v interval) (int, error) {
	return sumOfLeaves.ReduceSlice(ctx, home, slices.Repeat([]time.Duration{v.Leaf}, v.End-v.First))
}

// start starts a job on node from that needs the whole cluster for the given length of time.
func (c *cluster) start(ctx context.Context, form jobForm, from int, length, leaf time.Duration) <-chan error {
	home, count, ended := c.nodes[from], int(length/leaf)*c.cores(), make(chan error, 1)
	go func() {
		got, err := form(ctx, home, interval{c.round << 20, c.round<<20 + count, leaf})
		ended <- expect(got, count, err)
	}()
	return ended
}

// coreTime returns the computation that all cores do in the time d.
func (c *cluster) coreTime(d time.Duration) time.Duration { return d * time.Duration(c.cores()) }

// changing runs a job of 60 s, and changes the cluster after 40 s. change returns the number of nodes gained.
func changing(form jobForm, change func(*cluster) int) program {
	return func(ctx context.Context, c *cluster) (timing, error) {
		const before, after = 40 * time.Second, 20 * time.Second
		ended := c.start(ctx, form, 0, before+after, 200*ms)
		time.Sleep(before)
		bound := before + after*time.Duration(c.net.nodes)/time.Duration(c.net.nodes+change(c))
		return timing{work: c.coreTime(before + after), bound: bound}, <-ended
	}
}

func growByHalf(c *cluster) int {
	for range c.net.nodes / 2 {
		c.grow()
	}
	return c.net.nodes / 2
}

// rolling drains and replaces a random node every 20 s, during a job of 120 s.
func rolling(form jobForm) program {
	return func(ctx context.Context, c *cluster) (timing, error) {
		const length = 2 * time.Minute
		ended, random := c.start(ctx, form, 0, length, 500*ms), rand.New(rand.NewPCG(uint64(c.round), 3))
		for {
			select {
			case err := <-ended:
				return timing{work: c.coreTime(length), bound: length}, err
			case <-time.After(20 * time.Second):
			}
			place := 1 + random.IntN(c.net.nodes-1)
			c.drain(place)
			c.nodes[place] = c.startNode(place)
		}
	}
}

// unequal makes every second node five times as slow.
func unequal(form jobForm) program {
	return func(ctx context.Context, c *cluster) (timing, error) {
		const length = 5 * time.Second
		speed := 1.0
		for i := 1; i < c.net.nodes; i += 2 {
			c.slowdown[c.nodes[i]] = 5
			speed -= 0.8 / float64(c.net.nodes)
		}
		return timing{work: c.coreTime(length), bound: time.Duration(float64(length) / speed)}, <-c.start(ctx, form, 0, length, 100*ms)
	}
}

// timeSteps runs ten jobs of one second in a row, as an n-body simulation does.
func timeSteps(form jobForm) program {
	return func(ctx context.Context, c *cluster) (_ timing, err error) {
		for i := 0; i < 10 && err == nil; i++ {
			err = <-c.start(ctx, form, 0, time.Second, 50*ms)
		}
		return timing{work: c.coreTime(10 * time.Second), bound: 10 * time.Second}, err
	}
}

// beside starts a job of 3 s while a recursion of 30 s runs. With half of the cores, the short job takes 6 s.
func beside(form jobForm, hasSameHome bool) program {
	return func(ctx context.Context, c *cluster) (timing, error) {
		from := c.net.nodes - 1
		if hasSameHome {
			from = 0
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		c.start(ctx, asRecursion, 0, 30*time.Second, 100*ms)
		time.Sleep(5 * time.Second)
		began := time.Now()
		err := <-c.start(ctx, form, from, 3*time.Second, otherLeaf)
		return timing{bound: 6 * time.Second, took: time.Since(began)}, err
	}
}

// shares runs two long jobs from two nodes for two minutes. Its efficiency is the part of an equal share that the worse
// served job gets in its worst ten seconds, once the second job is five seconds old.
func shares(form jobForm) program {
	return func(ctx context.Context, c *cluster) (timing, error) {
		const period, firstLeaf = 10 * time.Second, 100 * ms
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		c.start(ctx, form, 0, 5*time.Minute, firstLeaf)
		time.Sleep(5 * time.Second)
		c.start(ctx, form, c.net.nodes-1, 5*time.Minute, otherLeaf)
		time.Sleep(5 * time.Second)
		least := c.coreTime(period)
		for range 12 {
			first, second := c.timeInSteps(firstLeaf), c.timeInSteps(otherLeaf)
			time.Sleep(period)
			least = min(least, c.timeInSteps(firstLeaf)-first, c.timeInSteps(otherLeaf)-second)
		}
		return timing{bound: 2 * least / time.Duration(c.cores()), took: period}, nil
	}
}

var sumOfLeaves = node.DefineReduce("sum", func(ctx context.Context, d time.Duration) (int, error) { compute(ctx, d); return 1, nil },
	func(a, b int) int { return a + b }, node.Pure())

// reduceOnDemand splits its input only for idle cores, as X10's GLB does.
func reduceOnDemand(ctx context.Context, c *cluster) (timing, error) {
	const length = 8 * time.Second
	return timing{work: c.coreTime(length), bound: length}, <-c.start(ctx, asReduction, 0, length, 20*ms)
}
