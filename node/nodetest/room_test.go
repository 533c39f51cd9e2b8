package nodetest_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

// TestTryGoRefusesWhatFindsNoRoom, and Go waits for it; each bound has its own calls.
func TestTryGoRefusesWhatFindsNoRoom(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1).Node(0)
	two := node.MaxInFlight(2)
	var open []*node.Future[string]
	for range 2 {
		f, ok := waits.TryGo(t.Context(), n, 1<<50, two)
		if !ok {
			t.Fatal("there is room")
		}
		open = append(open, f)
	}
	if f, ok := waits.TryGo(t.Context(), n, 0, two); ok || f != nil {
		t.Error("a third call is under way")
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errFull)
	if _, err := waits.Call(ctx, n, 0, two); !errors.Is(err, errFull) {
		t.Errorf("%v", err)
	}
	if f, ok := waits.TryGo(t.Context(), n, 0, node.MaxInFlight(3)); !ok {
		t.Error("another bound has no room")
	} else {
		f.Cancel(nil)
	}
	waiting := make(chan error)
	go func() {
		_, err := waits.Call(t.Context(), n, 0, two)
		waiting <- err
	}()
	open[0].Cancel(nil)
	open[1].Cancel(nil)
	if err := <-waiting; err != nil {
		t.Errorf("%v", err)
	}
	for range 2000 { // there is room as soon as Wait returns
		f, ok := square.TryGo(t.Context(), n, 1, node.MaxInFlight(1))
		if !ok {
			t.Fatal("nothing is under way, and there is no room")
		}
		if _, err := f.Wait(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

var atOnce, mostAtOnce atomic.Int32

var crowd = node.Define("crowd", func(_ context.Context, _ int) (int, error) {
	n := atOnce.Add(1)
	defer atOnce.Add(-1)
	for most := mostAtOnce.Load(); n > most && !mostAtOnce.CompareAndSwap(most, n); most = mostAtOnce.Load() {
	}
	time.Sleep(time.Millisecond)
	return 0, nil
}, node.With(node.MaxInFlight(1)))

// TestMapSliceKeepsItsBound, also where it is the function's.
func TestMapSliceKeepsItsBound(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 2, nodetest.Workers(2))
	if _, err := crowd.MapSlice(t.Context(), c.Node(0), make([]int, 50)); err != nil || mostAtOnce.Load() != 1 {
		t.Errorf("%d at once, %v", mostAtOnce.Load(), err)
	}
}

// TestWaitMembers returns when they are there, and says how many are if they do not come.
func TestWaitMembers(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	came := make(chan error)
	go func() { came <- c.Node(0).WaitMembers(t.Context(), 3) }()
	c.Add()
	c.Add()
	if err := <-came; err != nil {
		t.Error(err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errFull)
	if err := c.Node(0).WaitMembers(ctx, 4); !errors.Is(err, errFull) {
		t.Errorf("%v", err)
	}
	alone, err := node.Start(t.Context(), node.Config{Workers: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer alone.Drain(context.Background())
	if err := alone.WaitMembers(t.Context(), 1); err != nil {
		t.Error(err)
	}
	c.Kill(1)
	if err := c.Node(1).WaitMembers(t.Context(), 1); !errors.Is(err, node.ErrEnded) {
		t.Errorf("of a node that has ended: %v", err)
	}
	if err := alone.WaitMembers(t.Context(), 2); err == nil || !strings.Contains(err.Error(), "runs standalone") {
		t.Errorf("%v", err)
	}
}

// TestCollector has the metrics of several nodes in a registry of the program's own.
func TestCollector(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 2)
	own := prometheus.NewPedanticRegistry()
	for i, name := range []string{"a", "b"} {
		prometheus.WrapRegistererWith(prometheus.Labels{"node": name}, own).MustRegister(c.Node(i).Collector())
	}
	c.Kill(1)
	families, err := own.Gather()
	if err != nil {
		t.Fatal(err)
	}
	found := make(map[string]int)
	for _, f := range families {
		found[f.GetName()] = len(f.GetMetric())
	}
	if found["filch_workers"] != 2 || found["filch_peers"] != 8 {
		t.Errorf("%v", found)
	}
}
