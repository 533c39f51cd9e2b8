//go:build system && nightly

package gossip

import (
	"testing"
	"time"
)

// TestSimSlowNodesJoinWithFewHandshakes forms a cluster of nodes that need 100 ms of CPU time for a handshake. Nodes
// that fetch records from each other would connect with most members.
func TestSimSlowNodesJoinWithFewHandshakes(t *testing.T) {
	sizes := []int{30}
	if simulateAll() {
		sizes = []int{100, 300}
	}
	for _, n := range sizes {
		inBubble(t, 11, n, func(w *world) {
			w.net.SetHandshakeCost(100 * time.Millisecond)
			w.nodes[0].startWithBook()
			w.joinInTurn(1)
			took := w.await(10*time.Second, "complete views", (*simNode).complete)
			handshakes, _, failures := w.totals()
			each := float64(handshakes) / float64(n)
			t.Logf("complete %v after the last start, with %.1f handshakes per node", took, each)
			if each > 7 || failures > 0 {
				t.Errorf("%.1f handshakes per node and %d false failures, want at most 7 and none", each, failures)
			}
		})
	}
}

// TestSimARestartedRackSendsNoIntents restarts all nodes at once. No member remembers an intent to leave, so there is no
// need for intents to join, which every node would repeat.
func TestSimARestartedRackSendsNoIntents(t *testing.T) {
	inBubble(t, 14, 24, func(w *world) {
		for _, s := range w.nodes {
			s.startWithBook()
			s.crash()
		}
		for _, s := range w.nodes {
			s.start()
		}
		w.await(time.Minute, "complete views", (*simNode).complete)
		time.Sleep(2 * lastIntentCheck)
		for _, s := range w.nodes {
			if clock := s.cluster.serf.Stats()["member_time"]; clock != "1" {
				t.Errorf("node %d has seen an intent: Serf's clock is at %s", s.i, clock)
			}
		}
	})
}
