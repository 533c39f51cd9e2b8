package nodetest_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

// This file checks that Offload is not misled by what it has seen of other calls.

func TestOldHardInputsRefuseNoBurst(t *testing.T) {
	withGateway(t, 1, func(t *testing.T, g *gateway) {
		g.burst(10, 9, g.offloading(detectFaces, 0))
		time.Sleep(2 * time.Minute)
		if easy := g.burst(10, 0.1, g.offloading(detectFaces, 0, node.Timeout(5*localTime))); easy.failed() > 0 {
			t.Errorf("ten calls of 10 ms on an idle node: %v", easy)
		}
	}, nodetest.Workers(1))
}

func TestLargeFramesReturnToALinkThatSmallFramesKeepUsing(t *testing.T) {
	withGateway(t, 2, func(t *testing.T, g *gateway) {
		g.Latency(5 * time.Millisecond)
		g.setTime(detectFaces, 1, localTime/10)
		largeOffloaded := func(pairs int) (n int) {
			for range pairs {
				detectFaces.Call(t.Context(), g.Node(0), frame{Effort: 1, Pixels: make([]byte, 2000)}, node.Offload())
				if at, _ := detectFaces.Call(t.Context(), g.Node(0), frame{Effort: 1, Pixels: make([]byte, 100_000)}, node.Offload()); at == "n1" {
					n++
				}
				time.Sleep(500 * time.Millisecond)
			}
			return n
		}
		largeOffloaded(25)
		g.Rate(1e6)
		largeOffloaded(25)
		g.Rate(0)
		if n := largeOffloaded(200); n < 30 {
			t.Errorf("after the link has recovered, %d of 200 large frames were offloaded", n)
		}
	})
}
