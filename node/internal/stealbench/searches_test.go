//go:build system

package stealbench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/node"
)

// This file has the programs whose work depends on how fast news travels: branch and bound, and a search that stops at its
// first solution.

func init() {
	for _, mode := range []string{"ideal", "local", "broadcast"} {
		programs["tsp-"+mode] = branchAndBound(mode)
	}
	for _, mode := range []string{"wait", "error", "report"} {
		programs["first-"+mode] = firstSolution(mode)
	}
}

// The travelling salesman. All nodes share one process here, so the variable that each would have is a map by node.
const cities, spawnDepth = 15, 4

var tsp struct {
	sync.Mutex
	mode     string // "ideal": one variable for all; "local": passed in arguments and results; "broadcast": calls with At
	best     map[*node.Node]int
	distance [cities][cities]int
	nearest  [cities]int
	perVisit time.Duration
}

type tour struct{ Visited, Last, Length, Rest, Best int }

func (t tour) next(city int) tour {
	return tour{t.Visited | 1<<city, city, t.Length + tsp.distance[t.Last][city], t.Rest - tsp.nearest[city], t.Best}
}

// finish searches below t, and returns the number of positions that it has visited.
func (t tour) finish(best *int) int {
	visits := 1
	if t.Visited == 1<<cities-1 {
		*best = min(*best, t.Length+tsp.distance[t.Last][0])
	}
	for city := 1; city < cities && t.Length+t.Rest < *best; city++ {
		if t.Visited&(1<<city) == 0 {
			visits += t.next(city).finish(best)
		}
	}
	return visits
}

func improve(ctx context.Context, length int) int {
	tsp.Lock()
	defer tsp.Unlock()
	n := node.Here(ctx)
	if tsp.mode == "ideal" {
		n = nil
	}
	if old, ok := tsp.best[n]; !ok || length < old {
		tsp.best[n] = length
	}
	return tsp.best[n]
}

var tell = node.Define("tell", func(ctx context.Context, length int) (int, error) { return improve(ctx, length), nil })

var salesman = node.DefineSelf("salesman", func(ctx context.Context, self node.Func[tour, int], t tour) (int, error) {
	if t.Best = improve(ctx, t.Best); t.Length+t.Rest >= t.Best {
		return t.Best, nil
	}
	if bits.OnesCount(uint(t.Visited)) > spawnDepth {
		best := t.Best
		compute(ctx, time.Duration(t.finish(&best))*tsp.perVisit)
		if n := node.Here(ctx); tsp.mode == "broadcast" && best < improve(ctx, t.Best) {
			for _, m := range n.Members() {
				if !m.Self {
					tell.Go(context.Background(), n, best, node.At(m.Name))
				}
			}
		}
		return improve(ctx, best), nil
	}
	var children []*node.Future[int]
	for city := cities - 1; city > 0; city-- {
		if t.Visited&(1<<city) == 0 {
			children = append(children, self.Go(ctx, nil, t.next(city)))
		}
	}
	for _, child := range slices.Backward(children) {
		best, err := child.Wait(ctx)
		if err != nil {
			return 0, err
		}
		t.Best = improve(ctx, best)
	}
	return t.Best, nil
})

// branchAndBound compares with the sequential search, which a parallel search can beat by luck.
func branchAndBound(mode string) program {
	return func(ctx context.Context, c *cluster) (timing, error) {
		random, root := rand.New(rand.NewPCG(5, 5)), tour{Visited: 1, Best: 1 << 30}
		var x, y [cities]float64
		for i := range cities {
			x[i], y[i] = 1000*random.Float64(), 1000*random.Float64()
		}
		for i := range cities {
			tsp.nearest[i] = 1 << 30
			for j := range cities {
				if tsp.distance[i][j] = int(math.Hypot(x[i]-x[j], y[i]-y[j])); i != j {
					tsp.nearest[i] = min(tsp.nearest[i], tsp.distance[i][j])
				}
			}
			root.Rest += tsp.nearest[i]
		}
		want, work := root.Best, 10*time.Second*time.Duration(c.cores())
		tsp.mode, tsp.best, tsp.perVisit = mode, map[*node.Node]int{}, work/time.Duration(root.finish(&want))
		got, err := salesman.Call(ctx, c.nodes[0], root)
		return timing{work: work, bound: 10 * time.Second}, expect(got, want, err)
	}
}

// The search for a first solution. The solution is the first leaf that the last node examines after five seconds.
var hunt struct {
	sync.Mutex
	mode         string // "wait": join in order; "error": fail through MapSlice; "report": call the home node, which cancels
	finder       string
	due, foundAt time.Time
	stop         context.CancelCauseFunc
}

var errFound = errors.New("found")

var report = node.Define("report", func(context.Context, int) (int, error) { hunt.stop(errFound); return 0, nil })

var seek = node.DefineSelf("seek", func(ctx context.Context, self node.Func[interval, int], v interval) (int, error) {
	if v.End-v.First == 1 {
		compute(ctx, v.Leaf)
		hunt.Lock()
		found := hunt.foundAt.IsZero() && time.Now().After(hunt.due) && node.Here(ctx).Name() == hunt.finder
		if found {
			hunt.foundAt = time.Now()
		}
		hunt.Unlock()
		switch {
		case !found:
			return 0, nil
		case hunt.mode == "report":
			return report.Call(ctx, nil, v.First, node.At("n0"))
		}
		return 0, errFound
	}
	a, b := v.halves()
	if hunt.mode == "error" {
		_, err := self.MapSlice(ctx, nil, []interval{a, b})
		return 0, err
	}
	left := self.Go(ctx, nil, a)
	if _, err := self.Call(ctx, nil, b); err != nil {
		return 0, err
	}
	return left.Wait(ctx)
}, node.Types(errFound))

func firstSolution(mode string) program {
	return func(ctx context.Context, c *cluster) (r timing, err error) {
		began := time.Now()
		ctx, hunt.stop = context.WithCancelCause(ctx)
		hunt.mode, hunt.finder, hunt.due, hunt.foundAt = mode, fmt.Sprint("n", c.net.nodes-1), began.Add(5*time.Second), time.Time{}
		_, err = seek.Call(ctx, c.nodes[0], interval{c.round << 20, c.round<<20 + 600*c.cores(), 100 * ms})
		if !errors.Is(err, errFound) {
			return r, fmt.Errorf("no solution: %v", err)
		}
		r.took, r.bound = time.Since(began), hunt.foundAt.Sub(began)
		r.work = r.bound * time.Duration(c.cores())
		return r, nil
	}
}
