package nodetest_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

func TestOffloadReportsWhereAndWhy(t *testing.T) {
	withGateway(t, 2, func(t *testing.T, g *gateway) {
		g.noise = 0
		call := g.offloading(detectFaces, 0)
		good := g.film(3*time.Second, call)
		g.frames.Wait()
		bad := g.during(outages[0], time.Second, call)
		g.frames.Wait()
		after := g.film(3*time.Second, call)
		g.frames.Wait()
		self, peer := g.Node(0).ID(), g.Node(1).ID()
		probe := max(0, slices.IndexFunc(after, func(s shot) bool { return s.node == "n1" }))
		for _, want := range []struct {
			got                  node.Placement
			node, target, reason string
			duplicates           int
		}{
			{good[len(good)-1].placement, peer, peer, "finish first", 0},
			{bad[0].placement, self, peer, "overdue", 1},
			{bad[10].placement, self, self, "finish first", 0},
			{after[probe].placement, peer, self, "may have recovered", 1},
		} {
			p := want.got
			if p.Node != want.node || p.Local != (want.node == self) || p.Decision.Target != want.target ||
				!strings.Contains(p.Reason, want.reason) || p.Duplicates != want.duplicates {
				t.Errorf("got node %s, target %s, %d duplicates, because %s; want %s, %s, %d, %q", p.Node, p.Decision.Target,
					p.Duplicates, p.Reason, want.node, want.target, want.duplicates, want.reason)
			}
		}
	})
}

// TestOffloadHasABudgetForDuplicates makes many calls overdue at once by slowing down the fastest peer. Hard inputs would
// also delay a trial on the other peer, and a peer with an overdue call gets no duplicates.
func TestOffloadHasABudgetForDuplicates(t *testing.T) {
	manyCores := func(_ int, c *node.Config) { c.Workers = 64 }
	withGateway(t, 3, func(t *testing.T, g *gateway) {
		burst := func(detect node.Func[frame, string], avoided string) (duplicates int) {
			call := g.offloading(detect, 0, node.Avoid(avoided))
			g.setTime(detect, 2, 2*peerTime)
			g.film(2*time.Second, call)
			g.frames.Wait()
			g.setTime(detect, 1, 10*peerTime)
			shots := g.burst(60, 1, call)
			for _, s := range shots {
				duplicates += s.placement.Duplicates
			}
			if shots.failed() > 0 {
				t.Error(shots)
			}
			return duplicates
		}
		if got := burst(detectFaces, "n0"); got < 5 || got > 11 {
			t.Errorf("%d duplicates on peers, want the reserve of ten", got)
		}
		if got := burst(detectCars, "n2"); got < 50 {
			t.Errorf("%d duplicates on idle local cores, which need no budget; want about 60", got)
		}
	}, manyCores)
}

// TestOffloadCancelsEveryRun checks that cancelling a call also cancels its duplicates.
func TestOffloadCancelsEveryRun(t *testing.T) {
	withGateway(t, 2, func(t *testing.T, g *gateway) {
		n, stopped := g.Node(0), errors.New("stopped")
		running := func() int64 {
			time.Sleep(10 * time.Millisecond) // for the cancellation to cross the network
			return g.detector(detectFaces, 0).running.Load() + g.detector(detectFaces, 1).running.Load()
		}
		hungCall := func(ctx context.Context, o ...node.CallOption) *node.Future[string] {
			g.film(4*time.Second, g.offloading(detectFaces, 0))
			g.frames.Wait()
			f := detectFaces.Go(ctx, n, frame{Effort: 1e5}, append(o, node.Offload())...)
			time.Sleep(400 * time.Millisecond)
			if got := running(); got != 2 {
				t.Fatalf("%d runs of an overdue call, want 2", got)
			}
			return f
		}
		check := func(how string, f *node.Future[string], want error) {
			if _, err := f.Wait(t.Context()); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", how, err, want)
			}
			if got := running(); got > 0 {
				t.Errorf("%s: %d runs are left", how, got)
			}
		}
		ctx, cancel := context.WithCancelCause(t.Context())
		f := hungCall(ctx)
		cancel(stopped)
		check("context", f, stopped)
		check("context that is done", detectFaces.Go(ctx, n, frame{}, node.Offload()), stopped)

		f = hungCall(t.Context())
		f.Cancel(stopped)
		check("Cancel", f, stopped)

		f = hungCall(t.Context(), node.Timeout(500*time.Millisecond))
		began := time.Now()
		if check("Timeout", f, node.ErrTimedOut); time.Since(began) > 110*time.Millisecond {
			t.Errorf("the backup has extended the timeout: the call ended after another %v", time.Since(began))
		}

		g.film(10*time.Second, g.offloading(detectFaces, 0))
		g.frames.Wait()
		g.setTime(detectFaces, 1, forever)
		check("a backup wins", detectFaces.Go(t.Context(), n, frame{Effort: 1}, node.Offload()), nil)

		f = detectFaces.Go(t.Context(), n, frame{Effort: 1e5}, node.Offload())
		_ = n.Drain(t.Context())
		if _, err := f.Wait(t.Context()); !errors.Is(err, node.ErrDraining) {
			t.Errorf("Drain: %v", err)
		}
	})
}

func TestOffloadReturnsErrorsExceptThoseOfProbes(t *testing.T) {
	withGateway(t, 2, func(t *testing.T, g *gateway) {
		call, peer := g.offloading(detectFaces, 0), g.detector(detectFaces, 1)
		g.film(2*time.Second, call)
		g.frames.Wait()
		peer.fails.Store(true)
		if s := g.burst(1, 1, call)[0]; s.err == nil || !strings.Contains(s.err.Error(), "n1 is broken") {
			t.Errorf("got %v, want the peer's error", s.err)
		}
		peer.fails.Store(false)
		g.during(outages[0], time.Second, call)
		peer.fails.Store(true)
		probed := g.film(4*time.Second, call)
		g.frames.Wait()
		if probed.failed() > 0 || probed.duplicated() == 0 {
			t.Errorf("while probes fail: %v", probed)
		}
	})
}

var (
	stubbornSaw atomic.Int64

	// stubborn ignores cancellation on n0, and reads its argument late.
	stubborn = node.Define("stubborn", func(ctx context.Context, b []byte) (int, error) {
		if node.Here(ctx).Name() == "n0" {
			time.Sleep(time.Duration(b[0]) * time.Millisecond)
			stubbornSaw.Store(int64(b[1]))
		} else {
			time.Sleep(20 * time.Millisecond)
		}
		return 0, nil
	})

	offloadsChild = node.Define("offloads-child", func(ctx context.Context, x int) (int, error) {
		return square.Call(ctx, nil, x, node.Offload())
	})

	callsBack = node.Define("calls-back", func(_ context.Context, v any) (int, error) { return v.(func() int)(), nil })
)

func TestOffloadLetsTheCallerReuseTheArgument(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.Start(t, 2, nodetest.Unencoded).Node(0)
		for _, at := range slices.Repeat([]string{"n0", "n1"}, 5) {
			if _, err := stubborn.Call(t.Context(), n, []byte{2, 0}, node.At(at)); err != nil {
				t.Fatal(err)
			}
		}
		buffer, duplicates := []byte{250, 7}, 0
		count := node.OnPlacement(func(p node.Placement) { duplicates = p.Duplicates })
		if _, err := stubborn.Call(t.Context(), n, buffer, node.Offload(), count); err != nil || duplicates != 1 {
			t.Fatalf("%d duplicates, %v", duplicates, err)
		}
		buffer[1] = 8
		time.Sleep(time.Second)
		if got := stubbornSaw.Load(); got != 7 {
			t.Errorf("the losing run read %d from its argument, want 7", got)
		}
	})
}

func TestOffloadWithOtherWaysOfCalling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, ctx := nodetest.Start(t, 2, nodetest.Unencoded).Node(0), t.Context()
		var placed atomic.Int64
		offload := []node.CallOption{node.Offload(), node.OnPlacement(func(node.Placement) { placed.Add(1) })}
		for o := range square.Map(ctx, n, slices.Values([]int{0, 1, 2}), append(offload, node.AsTheyEnd())...) {
			if o.Err != nil || o.Value != o.Index*o.Index || o.Node == "" {
				t.Errorf("Map: %+v", o)
			}
		}
		if v, err := square.After(ctx, n, square.After(ctx, n, node.Ready(2), offload...), offload...).Wait(ctx); v != 16 || err != nil {
			t.Errorf("After: %d, %v", v, err)
		}
		if v, err := callsBack.Call(ctx, n, func() int { return 3 }, offload...); v != 3 || err != nil {
			t.Errorf("an argument that cannot be sent: %d, %v", v, err)
		}
		if got := placed.Load(); got != 6 {
			t.Errorf("%d placements were reported for 6 calls", got)
		}
		if v, err := offloadsChild.Call(ctx, n, 3); v != 9 || err != nil {
			t.Errorf("inside a function: %d, %v", v, err)
		}
		for range 2 {
			one := []node.CallOption{node.Offload(), node.MaxInFlight(1)}
			first, began := waits.TryGo(ctx, n, time.Second, one...)
			if _, second := waits.TryGo(ctx, n, time.Second, one...); !began || second {
				t.Fatalf("with room for one call, TryGo returned %v and then %v", began, second)
			}
			if _, err := first.Wait(ctx); err != nil {
				t.Error(err)
			}
		}
		for want, o := range map[string]node.CallOption{
			"Rate": node.Rate("1/s"), "Durable": node.Durable("key"), "zones": node.Zones("moon"), "no node": node.Require("gpu=yes"),
		} {
			if _, err := square.Call(ctx, n, 2, node.Offload(), o); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		}
	})
}
