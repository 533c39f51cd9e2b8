package nodetest_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

// obeys waits for the given time, or until it is cancelled, and returns the name of its node.
var obeys = node.Define("obeys", func(ctx context.Context, d time.Duration) (string, error) {
	select {
	case <-time.After(d):
		return node.Here(ctx).Name(), nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
})

// stuckOn takes a minute on the node that it is given, and returns at once on any other node.
var stuckOn = node.Define("stuck-on", func(ctx context.Context, a stuck) (struct{}, error) {
	if node.Here(ctx).Name() == a.Node {
		stuckCalls.Add(1)
		if a.Deaf {
			ctx = context.Background()
		}
		select {
		case <-time.After(time.Minute):
		case <-ctx.Done():
		}
	}
	return struct{}{}, ctx.Err()
})

type stuck struct {
	Node string
	Deaf bool // the function ignores its context
}

var stuckCalls atomic.Int64

// TestACallInterruptedByDrainRestartsAtOnce, for two callers, and also if the function ignores its context.
func TestACallInterruptedByDrainRestartsAtOnce(t *testing.T) {
	for _, deaf := range []bool{false, true} {
		inCluster(t, 3, func(t *testing.T, c *nodetest.Cluster, _ *node.Node) {
			stuckCalls.Store(0)
			var futures []*node.Future[struct{}]
			for _, n := range c.Nodes()[:2] {
				futures = append(futures, stuckOn.Go(t.Context(), n, stuck{"n2", deaf}, node.Avoid("n0", "n1")))
			}
			time.Sleep(time.Second)
			c.Add()
			if stuckCalls.Load() != 2 {
				t.Fatalf("%d of 2 calls have started", stuckCalls.Load())
			}
			began := time.Now()
			go c.Node(2).Drain(t.Context())
			for _, f := range futures {
				wait(t, f)
			}
			if took := time.Since(began); took > 4*time.Second {
				t.Errorf("deaf %v: the calls restarted %v after a Drain with a timeout of 2s", deaf, took)
			}
			time.Sleep(time.Minute) // lets the deaf functions return
		}, nodetest.Workers(2), func(_ int, c *node.Config) { c.DrainTimeout = 2 * time.Second })
	}
}

// TestDrainsAreNotCountedAsCrashes: a call survives a rolling restart of more nodes than it may crash.
func TestDrainsAreNotCountedAsCrashes(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *nodetest.Cluster, n *node.Node) {
		f := obeys.Go(t.Context(), n, time.Minute, node.Avoid("n0"))
		for i := 1; i <= 7; i++ {
			time.Sleep(15 * time.Second)
			c.Node(i).Drain(t.Context())
			c.Kill(i) // removes it from the test cluster's list
			c.Add()
		}
		wait(t, f)
	}, func(_ int, c *node.Config) { c.DrainTimeout = time.Second })
}
