//go:build nightly

package gossip

import (
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// TestSimAnOutageRarelyFailsOthers cuts one node off for about as long as its suspicions of the others last. When it
// returns, it reports them as failed. Without disputeFailure, the others believe that after half of the outages. With
// it, they do after one in a thousand, when a refutation is lost (see hearsay.go).
func TestSimAnOutageRarelyFailsOthers(t *testing.T) {
	var harmful []time.Duration
	for seed := range uint64(100) {
		outage := 15*time.Second + time.Duration(seed)*250*time.Millisecond
		inBubble(t, seed, 5, func(w *world) {
			w.burst()
			w.await(time.Minute, "complete views", (*simNode).complete)
			w.net.Partition([]peer.ID{w.id(4)}, []peer.ID{w.id(0), w.id(1), w.id(2), w.id(3)})
			time.Sleep(outage)
			w.net.Heal()
			time.Sleep(time.Minute)
			for _, n := range w.nodes[:4] {
				if n.cluster.Stats().Failures > 1 { // the node that was cut off has really failed
					harmful = append(harmful, outage)
					return
				}
			}
		})
	}
	if len(harmful) > 3 { // memberlist is not seeded, so the limit must be beyond chance
		t.Errorf("a healthy node counted as failed after outages of %v", harmful)
	}
}
