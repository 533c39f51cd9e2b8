package nodetest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

var errSoldOut = errors.New("sold out")

type stockError struct{ Left int }

func (e *stockError) Error() string { return fmt.Sprint(e.Left, " left") }

var reserve = node.Define("reserve", func(context.Context, int) (int, error) {
	return 0, fmt.Errorf("%w: %w", errSoldOut, &stockError{3})
}, node.Types(errSoldOut, (*stockError)(nil)))

// checkout and shop pass on the error of their child, and register no types.
var checkout = node.Define("checkout", func(ctx context.Context, x int) (int, error) { return reserve.Call(ctx, nil, x) })

var shop = node.Define("shop", func(ctx context.Context, at string) (int, error) {
	var o []node.CallOption
	if at != "" {
		o = append(o, node.At(at))
	}
	_, err := checkout.Call(ctx, nil, 0, o...)
	return 0, fmt.Errorf("shop: %w", err)
})

func isSoldOut(err error) bool {
	stock, ok := errors.AsType[*stockError](err)
	return ok && stock.Left == 3 && errors.Is(err, errSoldOut)
}

// TestAChildsErrorKeepsItsTypes through two levels of parents, wherever they run.
func TestAChildsErrorKeepsItsTypes(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, _ *nodetest.Cluster, n *node.Node) {
		for _, parent := range []string{"n0", "n1"} {
			for _, child := range []string{"", "n0", "n1"} {
				if _, err := shop.Call(t.Context(), n, child, node.At(parent)); !isSoldOut(err) {
					t.Errorf("parent at %s, child at %q: errors.Is or errors.As fails for %v", parent, child, err)
				}
			}
			if _, err := shop.MapSlice(t.Context(), n, []string{""}, node.At(parent)); !isSoldOut(err) {
				t.Errorf("MapSlice at %s: errors.Is or errors.As fails for %v", parent, err)
			}
		}
	})
}

var addPair = node.Define("add-pair", func(_ context.Context, p node.Pair[int, int]) (int, error) { return p.First + p.Second, nil })

// TestADeadlineDuringBackoffShowsTheLastError, however the call is made and its deadline is set.
func TestADeadlineDuringBackoffShowsTheLastError(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, _ *nodetest.Cluster, n *node.Node) {
		type options = []node.CallOption
		for name, call := range map[string]func(context.Context, options) (any, error){
			"Call":     func(ctx context.Context, o options) (any, error) { return reserve.Call(ctx, n, 0, o...) },
			"MapSlice": func(ctx context.Context, o options) (any, error) { return reserve.MapSlice(ctx, n, []int{0, 1}, o...) },
			"After": func(ctx context.Context, o options) (any, error) {
				return reserve.After(ctx, n, node.Ready(0), o...).Wait(ctx)
			},
			"Offload": func(ctx context.Context, o options) (any, error) {
				return reserve.Call(ctx, n, 0, append(o, node.Offload())...)
			},
			"All": func(ctx context.Context, o options) (any, error) {
				return node.Both(node.Ready(0), node.All(reserve.Go(ctx, n, 0, o...))).Wait(ctx)
			},
			"a graph of later calls": func(ctx context.Context, o options) (any, error) {
				f := reserve.After(ctx, n, node.Ready(0), o...)
				for range 50 { // there are 2^50 paths to the call that fails
					f = addPair.After(ctx, n, node.Both(f, f))
				}
				return f.Wait(ctx)
			},
		} {
			for _, at := range []string{"n0", "n1"} {
				o := options{node.At(at), node.Retries(5), node.Backoff(time.Minute, time.Minute)}
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				_, byContext := call(ctx, o)
				cancel()
				_, byOption := call(t.Context(), append(o, node.Timeout(2*time.Second)))
				for _, err := range []error{byContext, byOption} {
					if !errors.Is(err, node.ErrTimedOut) || !isSoldOut(err) {
						t.Errorf("%s at %s: %v; want both the deadline and the function's error", name, at, err)
					}
				}
			}
		}
	})
}

// query gives up on a slow database after a second. If it is asked to, it does so in a child.
var query = node.DefineSelf("query", func(ctx context.Context, self node.Func[bool, int], inChild bool) (int, error) {
	if inChild {
		return self.Call(ctx, nil, false)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	<-ctx.Done()
	return 0, fmt.Errorf("database: %w", ctx.Err())
})

// TestAFunctionsOwnDeadlineIsNotTheCalls: ErrTimedOut means that the deadline of the call has passed.
func TestAFunctionsOwnDeadlineIsNotTheCalls(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, _ *nodetest.Cluster, n *node.Node) {
		for _, at := range []string{"n0", "n1"} {
			for _, limit := range []time.Duration{0, time.Minute, time.Second / 2} {
				_, direct := query.Call(t.Context(), n, false, node.At(at), node.Timeout(limit))
				_, inChild := query.Call(t.Context(), n, true, node.At(at), node.Timeout(limit))
				_, mapped := query.MapSlice(t.Context(), n, []bool{false}, node.At(at), node.Timeout(limit))
				for i, err := range []error{direct, inChild, mapped} {
					if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, node.ErrTimedOut) != (limit == time.Second/2) {
						t.Errorf("call %d at %s with Timeout(%v): %v; is ErrTimedOut: %v", i, at, limit, err, errors.Is(err, node.ErrTimedOut))
					}
				}
			}
		}
	})
}

// TestAnErrorNamesItsAttemptAndItsNode, also for the second and third call of a function.
func TestAnErrorNamesItsAttemptAndItsNode(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, _ *nodetest.Cluster, n *node.Node) {
		for _, at := range []string{"n0", "n1", "n1", "n1"} {
			_, called := reserve.Call(t.Context(), n, 0, node.At(at), node.Retries(2))
			_, mapped := reserve.MapSlice(t.Context(), n, []int{0}, node.At(at), node.Retries(2))
			for _, err := range []error{called, mapped} {
				if want := "(attempt 3, on " + at + ")"; err == nil || !strings.HasSuffix(err.Error(), want) {
					t.Errorf("%v; want it to end in %s", err, want)
				}
			}
		}
		if _, err := checkout.Call(t.Context(), n, 0, node.At("n1")); err == nil || strings.Count(err.Error(), "(attempt 1, on n1)") != 2 {
			t.Errorf("%v; want the first attempt on n1 for both parent and child", err)
		}
	})
}

// TestAtFindsARestartedNodeByName before the cluster has noticed the crash. Two live nodes with one name stay ambiguous.
func TestAtFindsARestartedNodeByName(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *nodetest.Cluster, n *node.Node) {
		c.Kill(1)
		c.Add()
		for range 2 {
			if at, err := obeys.Call(t.Context(), n, 0, node.At("camera")); at != "camera" || err != nil {
				t.Errorf("the call ran at %q: %v", at, err)
			}
		}
		if at, err := obeys.Call(t.Context(), n, 0, node.Avoid("camera")); at != "n0" || err != nil {
			t.Errorf("a call that avoids the name ran at %q: %v", at, err)
		}
		c.Add()
		if _, err := obeys.Call(t.Context(), n, 0, node.At("camera")); err == nil || !strings.Contains(err.Error(), "several nodes") {
			t.Errorf("with two live nodes of one name: %v", err)
		}
	}, func(i int, c *node.Config) {
		if i > 0 {
			c.Name = "camera"
		}
	})
}

var cleaningUp atomic.Int64

// failsOrCleansUp fails after a second if its argument is zero. Otherwise it needs that long to return after a cancellation.
var failsOrCleansUp = node.Define("fails-or-cleans-up", func(ctx context.Context, d time.Duration) (_ int, err error) {
	node.Blocking(ctx, func() {
		if d == 0 {
			time.Sleep(time.Second)
			err = errSoldOut
			return
		}
		cleaningUp.Add(1)
		defer cleaningUp.Add(-1)
		<-ctx.Done()
		time.Sleep(d)
	})
	return 0, err
})

// mapAndCount returns how many functions still run after a failed MapSlice.
func mapAndCount(ctx context.Context, n *node.Node, d time.Duration) (int64, error) {
	if _, err := failsOrCleansUp.MapSlice(ctx, n, []time.Duration{d, d, 0}); err == nil {
		return 0, errors.New("MapSlice did not fail")
	}
	return cleaningUp.Load(), nil
}

var mapsInside = node.Define("maps-inside", func(ctx context.Context, d time.Duration) (int64, error) { return mapAndCount(ctx, nil, d) })

// TestAFailedMapSliceWaitsBrieflyForItsLocalCalls, but not for a function that ignores its context.
func TestAFailedMapSliceWaitsBrieflyForItsLocalCalls(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, _ *nodetest.Cluster, n *node.Node) {
		for d, want := range map[time.Duration]int64{100 * time.Millisecond: 0, 10 * time.Second: 2} {
			if running, err := mapAndCount(t.Context(), n, d); running != want || err != nil {
				t.Errorf("%d functions that need %v to return are still running, want %d: %v", running, d, want, err)
			}
			time.Sleep(d)
		}
		if running, err := mapsInside.Call(t.Context(), n, 100*time.Millisecond); running != 0 || err != nil {
			t.Errorf("inside a function, %d children are still running: %v", running, err)
		}
	}, nodetest.Workers(4))
}
