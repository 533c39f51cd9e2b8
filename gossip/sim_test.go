package gossip

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
)

// The simulations run in virtual time, on memnet, with real Serf, memberlist and news.
// `go test` runs them small; `make gossip-sim` sets GOSSIP_SIM and runs them as the tables
// in the package comment were made.
func simulateAll() bool { return os.Getenv("GOSSIP_SIM") != "" }

// inBubble runs f with a world of n nodes. It then checks that nodes which exchange packets agree on the members, and
// that nothing unusual was logged.
func inBubble(t *testing.T, seed uint64, n int, f func(w *world)) {
	t.Helper()
	real := time.Now()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, seed, n)
		defer w.stop()
		f(w)
		w.checkAgreement()
		if log := w.logs.String(); log != "" && !t.Failed() {
			t.Errorf("a healthy cluster is quiet, this one logged:\n%.2000s", log)
		}
	})
	t.Logf("%d nodes, seed %d: %v of real time", n, seed, time.Since(real).Round(time.Millisecond))
}

// detect waits until every running node has a member in a state, and returns when half
// of them had it and when all had.
func (w *world) detect(id peer.ID, state core.State, limit time.Duration) (half, all time.Duration) {
	w.t.Helper()
	begun := time.Now()
	for {
		knows := 0
		for _, s := range w.running() {
			if m, ok := s.cluster.Member(id); ok && m.State == state {
				knows++
			}
		}
		took := time.Since(begun)
		if half == 0 && 2*knows >= len(w.running()) {
			half = took
		}
		if knows == len(w.running()) {
			return half, took
		}
		if took > limit {
			w.t.Fatalf("after %v only %d of %d nodes have %s as %s", took, knows, len(w.running()), id, state)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (w *world) ids(from, to int) (ids []peer.ID) {
	for i := from; i < to; i++ {
		ids = append(ids, w.id(i))
	}
	return ids
}

// TestIdleMembersDoNotWakeUpToPassOn: without changes no node starts rounds, and a change still
// reaches all within a second or two.
func TestIdleMembersDoNotWakeUpToPassOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 6, 5)
		defer w.stop()
		w.burst()
		w.await(time.Minute, "complete views", (*simNode).complete)
		time.Sleep(time.Minute)
		before := make(map[*simNode]uint64)
		for _, n := range w.nodes {
			before[n] = n.cluster.Stats().Rounds
		}
		time.Sleep(time.Minute)
		for n, rounds := range before {
			if more := n.cluster.Stats().Rounds - rounds; more > 3 {
				t.Errorf("node %d looked %d times in a minute", n.i, more)
			}
		}
		w.nodes[4].crash()
		w.nodes[4].start()
		w.await(3*time.Second, "the record of the one that was restarted", (*simNode).agrees)
	})
}
