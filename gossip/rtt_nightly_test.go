//go:build system && nightly

package gossip

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// TestRoundTripsAreMeasured: soon after joining every node has the round trip to every
// member: after one probe of each, which takes as many probe intervals as there are members.
func TestRoundTripsAreMeasured(t *testing.T) {
	const n, oneWay = 6, 12 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 9, n)
		defer w.stop()
		w.net.SetLatency(func(a, b peer.ID) time.Duration { return oneWay })
		w.burst()
		w.await(time.Minute, "complete views", (*simNode).complete)
		took := w.await(2*n*probeInterval, "all round trips", func(s *simNode) bool {
			for _, m := range s.cluster.Members() {
				if !m.Self && m.RTT == 0 {
					return false
				}
			}
			return true
		})
		for _, s := range w.nodes {
			for _, m := range s.cluster.Members() {
				if off := m.RTT - 2*oneWay; !m.Self && off.Abs() > oneWay/2 {
					t.Errorf("node %d: %v to %s, it is %v", s.i, m.RTT, m.Name, 2*oneWay)
				}
			}
		}
		t.Logf("all round trips are known %v after all members are", took)
	})
}
