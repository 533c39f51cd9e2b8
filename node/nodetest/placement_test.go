package nodetest_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

func TestABatchRefusesNoUrgentCall(t *testing.T) {
	for name, batch := range map[string]node.Func[frame, string]{"another function": detectCars, "the same function": detectFaces} {
		t.Run(name, func(t *testing.T) {
			withGateway(t, 1, func(t *testing.T, g *gateway) {
				g.burst(5, 1, g.offloading(detectFaces, 0))
				g.burst(5, 1, g.offloading(batch, 0))
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				for range 200 {
					batch.Go(ctx, g.Node(0), frame{Effort: 1, Pixels: make([]byte, 100)}, node.Offload(), node.Weight(19))
				}
				urgent := g.film(time.Second, g.offloading(detectFaces, 0, node.Timeout(time.Second)))
				g.frames.Wait()
				if urgent.failed() > 0 {
					t.Errorf("behind a batch of the lowest weight: %v", urgent)
				}
			}, nodetest.Workers(4))
		})
	}
}

// TestAHarderBatchDelaysNoUrgentCall uses a batch of the urgent calls' own function, whose calls take five times as long.
func TestAHarderBatchDelaysNoUrgentCall(t *testing.T) {
	for name, target := range map[string]int{"on the gateway": 0, "on a server": 1} {
		t.Run(name, func(t *testing.T) {
			withGateway(t, 2, func(t *testing.T, g *gateway) {
				at := node.At(g.Node(target).ID())
				g.setTime(detectFaces, target, 20*time.Millisecond)
				g.burst(100, 1, g.offloading(detectFaces, 0, at))
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				for range 300 {
					detectFaces.Go(ctx, g.Node(0), frame{Effort: 5, Pixels: make([]byte, 100)}, node.Offload(), node.Weight(19), at)
				}
				time.Sleep(2 * time.Second) // the batch's run times become the estimate
				deadline := time.Duration(1+target) * 180 * time.Millisecond
				urgent := g.film(2*time.Second, g.offloading(detectFaces, 0, at, node.Timeout(deadline)))
				g.frames.Wait()
				if urgent.failed() > 0 {
					t.Errorf("behind a batch of the lowest weight: %v", urgent)
				}
			}, nodetest.Workers(4))
		})
	}
}

// TestALostGatewayDoesNotStallTheServer cuts off a second gateway from which the server still expects calls.
func TestALostGatewayDoesNotStallTheServer(t *testing.T) {
	withGateway(t, 3, func(t *testing.T, g *gateway) {
		server := node.At(g.Node(1).ID())
		call := g.offloading(detectFaces, 0, server, node.Timeout(time.Second))
		g.film(2*time.Second, call)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for range 200 {
			detectCars.Go(ctx, g.Node(2), frame{Effort: 1}, server, node.Weight(5))
		}
		g.film(time.Second, call)
		g.Cut(2)
		later := g.film(5*time.Second, call)
		g.frames.Wait()
		if later.failed() > 0 {
			t.Errorf("after the other gateway was cut off: %v", later)
		}
	})
}

// TestADistantAcceleratorIsFound uses a server that would miss the deadline if it were only as fast as its processor.
func TestADistantAcceleratorIsFound(t *testing.T) {
	withGateway(t, 2, func(t *testing.T, g *gateway) {
		g.setTime(detectFaces, 1, 5*time.Millisecond)
		g.Latency(20 * time.Millisecond)
		time.Sleep(time.Minute) // the nodes measure the round trip
		g.film(2*time.Second, g.offloading(detectFaces, 0, node.Local()))
		call := g.offloading(detectFaces, 0, node.Timeout(135*time.Millisecond))
		g.film(5*time.Second, call)
		later := g.film(2*time.Second, call)
		g.frames.Wait()
		if later.share("n1") < 0.8 {
			t.Errorf("the server needs 45 ms and the gateway 100 ms: %v", later)
		}
	})
}

func TestDecideLearnsANameThatNobodyHasRegistered(t *testing.T) {
	withGateway(t, 2, func(t *testing.T, g *gateway) {
		n := g.Node(0)
		for name, remoteTime := range map[string]time.Duration{"slow peer": 100 * localTime, "fast peer": localTime / 20} {
			wrong := 0
			for range 100 {
				d, err := n.Decide(t.Context(), node.Spec{Function: name, InBytes: 1000})
				if err != nil || !d.Placeable() {
					t.Fatalf("%s: %v: %s", name, err, d.Explain())
				}
				took := remoteTime
				if d.Local {
					took = localTime
				}
				if took > min(localTime, remoteTime) {
					wrong++
				}
				time.Sleep(took)
				n.Report(d, took, nil)
			}
			if wrong > 10 {
				t.Errorf("%s: %d of 100 decisions chose the slower node", name, wrong)
			}
		}
	})
}

func TestARefusalSaysThatThePeersAreLost(t *testing.T) {
	withGateway(t, 1, func(t *testing.T, g *gateway) {
		checkRefusal := func(ending string) {
			t.Helper()
			time.Sleep(time.Minute) // the gateway notices the change
			g.burst(20, 1, g.offloading(detectFaces, 0))
			for _, s := range g.burst(100, 1, g.offloading(detectFaces, 0, node.Timeout(2*localTime))) {
				if errors.Is(s.err, node.ErrTooLate) && strings.HasSuffix(s.err.Error(), ending) {
					return
				}
			}
			t.Errorf("no call was refused with an error that ends with %q", ending)
		}
		checkRefusal("has no peers")
		g.Add()
		g.setTime(detectFaces, 1, peerTime)
		checkRefusal("before its deadline")
		g.Kill(1)
		checkRefusal("have left or do not answer")
	})
}
