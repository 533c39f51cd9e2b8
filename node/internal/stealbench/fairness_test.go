//go:build system

package stealbench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/node"
)

// inCluster runs a subtest in a new cluster of one-core nodes.
func inCluster(t *testing.T, name string, nodes int, test func(*testing.T, *cluster)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, startCluster(t, shape{nodes, 1}, linkSets["testbed"], labelled)) })
	})
}

// TestTwoRecursionsGetEqualShares starts a second call of a function while the first fills the cluster.
func TestTwoRecursionsGetEqualShares(t *testing.T) {
	withRate := func(ctx context.Context, home *node.Node, v interval) (int, error) {
		return integrate.Call(ctx, home, v, node.Rate("1/s"))
	}
	for name, form := range map[string]jobForm{"eager": asRecursion, "on demand": asReduction, "with a rate": withRate} {
		for _, from := range []int{0, 3} {
			inCluster(t, fmt.Sprint(name, " from ", from), 4, func(t *testing.T, c *cluster) {
				c.start(t.Context(), form, 0, time.Minute, 100*ms)
				time.Sleep(2 * time.Second)
				c.start(t.Context(), form, from, time.Minute, otherLeaf)
				time.Sleep(3 * time.Second)
				before := c.timeInSteps(otherLeaf)
				time.Sleep(10 * time.Second)
				if cores := (c.timeInSteps(otherLeaf) - before).Seconds() / 10; cores < 1.7 || cores > 2.3 {
					t.Errorf("the second recursion has %.1f of 4 cores", cores)
				}
			})
		}
	}
}

// TestLimitsCoverAllCallsOfARecursiveFunction matters because such calls are in several jobs.
func TestLimitsCoverAllCallsOfARecursiveFunction(t *testing.T) {
	const calls = 4
	run := func(t *testing.T, c *cluster, option node.CallOption) (lastStart time.Duration, byRack map[int]int) {
		var mu sync.Mutex
		began, byRack := time.Now(), map[int]int{}
		atLeaf = func(ctx context.Context, _ int) {
			mu.Lock()
			lastStart = time.Since(began)
			byRack[c.net.rack(slices.Index(c.nodes, node.Here(ctx)))]++
			mu.Unlock()
			compute(ctx, time.Second)
		}
		var all []*node.Future[int]
		for range calls {
			all = append(all, tree.Go(limited(t), c.nodes[0], leaves{End: 1}, option))
		}
		if _, err := node.All(all...).Wait(limited(t)); err != nil {
			t.Fatal(err)
		}
		return lastStart, byRack
	}
	inCluster(t, "two racks", 6, func(t *testing.T, c *cluster) {
		if _, byRack := run(t, c, node.Spread("rack")); !maps.Equal(byRack, map[int]int{0: 2, 1: 2}) {
			t.Errorf("Spread: the calls by rack are %v", byRack)
		}
		for name, option := range map[string]node.CallOption{"Rate": node.Rate("1/s"), "MaxInFlight": node.MaxInFlight(1)} {
			if lastStart, _ := run(t, c, option); lastStart < 2900*ms {
				t.Errorf("%s: %d calls have started within %v", name, calls, lastStart)
			}
		}
	})
}

func failOrCompute(ctx context.Context, isBad bool) (int, error) {
	if isBad {
		return 0, errFound
	}
	compute(ctx, time.Second)
	return 1, nil
}

var (
	item         = node.Define("test.item", failOrCompute, node.Types(errFound))
	sumOfItems   = node.DefineReduce("test.items", failOrCompute, func(a, b int) int { return a + b }, node.Types(errFound))
	firstBadItem = node.Define("test.batch", func(ctx context.Context, hasOption bool) (int, error) {
		var options []node.CallOption
		if hasOption {
			options = append(options, node.Timeout(time.Hour))
		}
		items := make([]bool, 200)
		items[1] = true
		_, err := item.MapSlice(ctx, nil, items, options...)
		if failure, ok := errors.AsType[*node.MapError](err); ok && errors.Is(err, errFound) {
			return failure.Index, nil
		}
		return -1, err
	})
)

// TestAFailureCancelsItsSiblingsAtOnce lets a child fail on a peer while its parent is busy with other children.
func TestAFailureCancelsItsSiblingsAtOnce(t *testing.T) {
	checkWork := func(t *testing.T, c *cluster) {
		if work := c.timeInSteps(time.Second); work > 20*time.Second {
			t.Errorf("the other calls have computed for %v", work)
		}
	}
	for _, hasOption := range []bool{false, true} {
		inCluster(t, fmt.Sprint("MapSlice, option ", hasOption), 3, func(t *testing.T, c *cluster) {
			if index, err := firstBadItem.Call(limited(t), c.nodes[0], hasOption); index != 1 {
				t.Errorf("the failure of call 1 is reported as %d, %v", index, err)
			}
			checkWork(t, c)
		})
	}
	inCluster(t, "ReduceSlice", 2, func(t *testing.T, c *cluster) {
		items := make([]bool, 200)
		items[103] = true
		if _, err := sumOfItems.ReduceSlice(limited(t), c.nodes[0], items); !errors.Is(err, errFound) {
			t.Errorf("the error is %v", err)
		}
		checkWork(t, c)
	})
	inCluster(t, "recursion", 6, func(t *testing.T, c *cluster) {
		if r := c.runProgram(t, firstSolution("error")); r.repeated > 0.3 {
			t.Errorf("the search has done %.0f %% more work than was necessary", 100*r.repeated)
		}
	})
}
