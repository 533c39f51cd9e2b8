package nodetest_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

// starts receives the node of each attempt of startsFirst.
var starts chan string

var startsFirst = node.Define("starts-first", func(ctx context.Context, _ int) (string, error) {
	at := node.Here(ctx).ID()
	starts <- at
	if node.Attempt(ctx).N > 1 {
		return at, nil
	}
	<-ctx.Done()
	return "", ctx.Err()
})

// TestLeasesEndInVirtualTime: a call whose node is lost starts again after seconds of testing/synctest's time.
func TestLeasesEndInVirtualTime(t *testing.T) {
	starts = make(chan string, 10) // an earlier pass has left its second attempt in the channel
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.Start(t, 3)
		if _, err := startsFirst.Decide(t.Context(), c.Node(0), 0); err != nil { // the first look at the cluster
			t.Fatal(err)
		}
		f := startsFirst.Go(t.Context(), c.Node(0), 0, node.Avoid(c.Node(0).ID()))
		first := <-starts
		killed := time.Now()
		for i := range 3 {
			if c.Node(i).ID() == first {
				c.Kill(i)
			}
		}
		at, err := f.Wait(t.Context())
		if after := time.Since(killed); err != nil || at == first || after > time.Minute {
			t.Errorf("after %v at %q: %v", after, at, err)
		}
		d, err := startsFirst.Decide(t.Context(), c.Node(0), 0, node.Avoid(c.Node(0).ID()))
		if err != nil || d.Target != at {
			t.Errorf("the decision is for %q, which was lost: %v", d.Target, err)
		}
	})
}

// TestCallsInsideAndOutsideOfVirtualTime share nothing that testing/synctest refuses to share.
func TestCallsInsideAndOutsideOfVirtualTime(t *testing.T) {
	same := func(_ context.Context, b []byte) ([]byte, error) { return b, nil }
	calls := func(t *testing.T) {
		n := nodetest.Start(t, 1, func(_ int, c *node.Config) {
			c.Functions = map[string]node.Function{"same": same}
		}).Node(0)
		var all sync.WaitGroup
		for range 20 {
			all.Go(func() {
				if b, err := n.Call(t.Context(), "same", []byte("x")); string(b) != "x" || err != nil {
					t.Errorf("%q, %v", b, err)
				}
			})
		}
		all.Wait()
	}
	for range 2 {
		synctest.Test(t, calls)
		calls(t)
	}
}
