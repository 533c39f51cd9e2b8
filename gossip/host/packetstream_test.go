package host

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
)

// TestANewConnectionEndsThePauseAfterAFailure counts the attempts to reach a peer. If packets were dropped although a
// tunnel has reconnected, the peer could not refute a suspicion in time.
func TestANewConnectionEndsThePauseAfterAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int32
		var connectedAt atomic.Pointer[time.Time]
		open := func(context.Context, peer.ID) (network.Stream, error) {
			attempts.Add(1)
			return nil, errors.New("no route")
		}
		s := newPacketStreams(open, func(peer.ID) bool { return true }, new(packetCounts))
		s.connectedAt = func(peer.ID) time.Time { return *connectedAt.Load() }
		defer s.close()
		sendAfter := func(delay time.Duration, wantAttempts int32, when string) {
			t.Helper()
			time.Sleep(delay)
			if err := s.send("peer", []byte{0}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if got := attempts.Load(); got != wantAttempts {
				t.Errorf("%s, there have been %d attempts, want %d", when, got, wantAttempts)
			}
		}
		connectedAt.Store(new(time.Now()))
		sendAfter(time.Second, 1, "after the first packet")
		sendAfter(time.Second, 1, "during the pause")
		connectedAt.Store(new(time.Now()))
		sendAfter(time.Second, 2, "after a new connection")
		sendAfter(time.Second, 2, "during the second pause")
		sendAfter(packetStreamRetryDelay, 3, "after that pause")
	})
}
