package nodetest_test

import (
	"context"
	"errors"
	"flag"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
	"github.com/filchsched/filch/testbed/steady"
)

// This file checks that calls leave nothing behind on their nodes.

var heapCalls = flag.Int("heap-calls", 0, "the number of calls of TestTheHeapStaysFlat, which must run alone")

var shortRecursion = node.DefineSelf("short-recursion", func(ctx context.Context, self node.Func[int, int], depth int) (int, error) {
	if depth == 0 {
		time.Sleep(2 * time.Millisecond)
		return 1, nil
	}
	_, err := self.MapSlice(ctx, nil, []int{depth - 1, depth - 1, depth - 1, depth - 1})
	return 1, err
})

func TestAShortRecursionLeavesNoSurplus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.Start(t, 3, nodetest.Workers(1))
		c.Latency(20 * time.Millisecond)
		time.Sleep(5 * time.Second)
		if _, err := shortRecursion.Call(t.Context(), c.Node(0), 2); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		for _, m := range c.Node(0).Members() {
			if m.Load != nil && m.Load.Surplus {
				t.Errorf("%s still announces surplus work", m.Name)
			}
		}
	})
}

// mixedOutcome succeeds, fails, panics or is late, depending on its argument.
var mixedOutcome = node.Define("mixed-outcome", func(ctx context.Context, k int) (int, error) {
	time.Sleep(100 * time.Microsecond)
	switch {
	case k%1009 == 0:
		panic("out of range")
	case k%101 == 0:
		time.Sleep(5 * time.Millisecond)
	case k%3 == 0:
		return 0, errors.New("nothing found")
	}
	return k, ctx.Err()
})

// mixedCall makes call number k, in one of the ways in which a gateway calls functions.
func mixedCall(ctx context.Context, n *node.Node, k int) (int, error) {
	switch k % 7 {
	case 0:
		return mixedOutcome.Call(ctx, n, k, node.Offload())
	case 1:
		return mixedOutcome.Call(ctx, n, k, node.Offload(), node.Timeout(4*time.Millisecond))
	case 2:
		return mixedOutcome.Call(ctx, n, k, node.Retries(1), node.Backoff(time.Millisecond, time.Millisecond))
	case 3:
		return mixedOutcome.Call(ctx, n, k, node.At("n1"))
	case 4:
		f := mixedOutcome.Go(ctx, n, k)
		f.Cancel(nil)
		return f.Wait(ctx)
	}
	return mixedOutcome.Call(ctx, n, k)
}

func TestTheHeapStaysFlat(t *testing.T) {
	steady.OnRequest(t, *heapCalls > 0, "make embedding")
	const rounds, callers, maxGrowth = 10, 32, 1 << 20
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.Start(t, 2, nodetest.Unencoded, nodetest.Workers(4)).Node(0)
		var heaps [rounds]uint64
		for round := range heaps {
			var wg sync.WaitGroup
			for first := range callers {
				wg.Go(func() {
					for k := first; k < *heapCalls/rounds; k += callers {
						if v, err := mixedCall(t.Context(), n, k); err == nil && v != k {
							t.Errorf("call %d returned %d", k, v)
						}
					}
				})
			}
			wg.Wait()
			runtime.GC()
			runtime.GC() // empties the pools
			var stats runtime.MemStats
			runtime.ReadMemStats(&stats)
			heaps[round] = stats.HeapAlloc
			t.Logf("after %d calls: %d kB", (round+1)**heapCalls/rounds, stats.HeapAlloc/1000)
		}
		if heaps[rounds-1] > heaps[1]+maxGrowth {
			t.Errorf("the heap has grown from %d to %d bytes", heaps[1], heaps[rounds-1])
		}
	})
}
