package main

import (
	"context"
	"fmt"
	"math/bits"
	"slices"
	"time"

	"github.com/filchsched/filch/node"
)

// width is the number of tasks in each step of a graph.
const width = 4

// A point identifies a task, and is also its result.
type point struct{ Step, X int }

// A task is the argument of a task, apart from its inputs.
type task struct {
	Graph      string
	At         point
	Iterations int
}

// inputsOf returns the tasks that a task depends on. graphs.py has the same rule.
func inputsOf(graph string, p point) (inputs []point) {
	if p.Step == 0 {
		return nil
	}
	stride := 1
	if graph == "butterfly" {
		stride <<= (p.Step - 1) % bits.Len(width-1)
	}
	for _, x := range []int{p.X - stride, p.X, p.X + stride} {
		if 0 <= x && x < width {
			inputs = append(inputs, point{p.Step - 1, x})
		}
	}
	return inputs
}

func spin(iterations int) float64 {
	a := 1.0
	for range iterations {
		a = a*1.0000001 + 1e-9
	}
	return a
}

// iterationsPerSecond measures the speed of spin.
func iterationsPerSecond() (best float64) {
	const n = 1_000_000
	for range 20 {
		began := time.Now()
		if spin(n) > 0 {
			best = max(best, n/time.Since(began).Seconds())
		}
	}
	return best
}

var compute = node.Define("compute", func(_ context.Context, a node.Pair[task, []point]) (point, error) {
	t := a.First
	if !slices.Equal(a.Second, inputsOf(t.Graph, t.At)) || spin(t.Iterations) < 0 {
		return point{}, fmt.Errorf("task %v received the inputs %v", t.At, a.Second)
	}
	return t.At, nil
})

// runGraph submits a whole graph and waits for its last step.
func runGraph(ctx context.Context, n *node.Node, graph string, steps, iterations int) error {
	var last [width]*node.Future[point]
	for step := range steps {
		before := last
		for x := range width {
			t := task{graph, point{step, x}, iterations}
			var inputs []*node.Future[point]
			for _, p := range inputsOf(graph, t.At) {
				inputs = append(inputs, before[p.X])
			}
			last[x] = compute.After(ctx, n, node.Both(node.Ready(t), node.All(inputs...)))
		}
	}
	_, err := node.All(last[:]...).Wait(ctx)
	return err
}
