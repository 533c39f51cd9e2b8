//go:build system && nightly

package gossip

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/transport"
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

// joinInTurn starts the nodes from an index on, a fifth of a second apart, and has each join through the first node.
func (w *world) joinInTurn(from int) {
	for _, n := range w.nodes[from:] {
		n.startWithBook(w.nodes[0])
		go n.cluster.Join(context.Background(), []peer.AddrInfo{w.seed(0)}) // if it fails, the node redials
		time.Sleep(200 * time.Millisecond)
	}
}

// totals adds up the handshakes, suspicions and reported failures of all running nodes.
func (w *world) totals() (handshakes int64, suspicions, failures uint64) {
	for _, n := range w.running() {
		s := n.cluster.Stats()
		handshakes, suspicions, failures = handshakes+n.net.Traffic().Handshakes, suspicions+s.Suspicions, failures+s.Failures
	}
	return handshakes, suspicions, failures
}

// TestSimAJoinIsNotRepeatedByEveryNode counts memberlist's packets after one node has joined a large cluster. If every
// node repeated the announcement, each would send eight packets beside its probes.
func TestSimAJoinIsNotRepeatedByEveryNode(t *testing.T) {
	const n, window = 25, 3 * time.Second
	inBubble(t, 12, n, func(w *world) {
		last := w.nodes[n-1]
		w.nodes = w.nodes[:n-1]
		w.nodes[0].startWithBook()
		w.joinInTurn(1)
		w.await(time.Minute, "complete views", (*simNode).complete)
		time.Sleep(10 * time.Second)

		var packets atomic.Int64
		w.net.Tap(func(_, _ peer.ID, kind byte, _ []byte) {
			if kind == transport.PacketKind {
				packets.Add(1)
			}
		})
		w.nodes = append(w.nodes, last)
		w.joinInTurn(n - 1)
		time.Sleep(window - 200*time.Millisecond)
		probing := 2 * window.Seconds() / probeInterval.Seconds()
		if each := float64(packets.Load())/n - probing; each > 6 {
			t.Errorf("each node sent %.1f packets for one join, want at most 6", each)
		}
		w.await(time.Second, "the newcomer", (*simNode).complete)
	})
}

// TestSimLateAnswersAreNoFailure delays every packet by more than memberlist waits, as a lack of CPU time does. Once the
// nodes have noticed that, they neither suspect nor dial each other. When the delay is over, a crash is detected in the
// usual time. Before they have noticed, such a sudden delay can still get a live member declared failed.
func TestSimLateAnswersAreNoFailure(t *testing.T) {
	inBubble(t, 13, 10, func(w *world) {
		w.burst()
		w.await(time.Minute, "complete views", (*simNode).complete)
		time.Sleep(2 * time.Minute) // the connections close

		w.net.SetHandshakeCost(time.Second)
		w.net.SetLatency(func(_, _ peer.ID) time.Duration { return 1200 * time.Millisecond })
		time.Sleep(40 * time.Second)
		handshakesBefore, suspicionsBefore, failuresBefore := w.totals()
		time.Sleep(time.Minute)
		handshakes, suspicions, failures := w.totals()
		if handshakes > handshakesBefore || suspicions > suspicionsBefore || failures > failuresBefore {
			t.Errorf("a minute of late answers caused %d handshakes, %d suspicions and %d false failures",
				handshakes-handshakesBefore, suspicions-suspicionsBefore, failures-failuresBefore)
		}

		w.net.SetHandshakeCost(0)
		w.net.SetLatency(func(_, _ peer.ID) time.Duration { return time.Millisecond })
		time.Sleep(30 * time.Second)
		w.nodes[3].crash()
		w.detect(w.id(3), core.Failed, 30*time.Second)
	})
}
