//go:build system

package host

import (
	"context"
	"fmt"
	"testing"
	"time"
)

// TestAProcessThatHasEndedIsToldFromOneThatIsSilent: only the machine of the peer knows.
func TestAProcessThatHasEndedIsToldFromOneThatIsSilent(t *testing.T) {
	for _, how := range []struct {
		transport string
		dialled   bool // by the peer
	}{{"quic-v1", false}, {"tcp", false}, {"quic-v1", true}, {"tcp", true}} {
		t.Run(fmt.Sprint(how), func(t *testing.T) {
			a, b := start(t), start(t)
			if how.dialled {
				connect(t, b, only(how.transport, info(a)))
			} else {
				connect(t, a, only(how.transport, info(b)))
			}
			a.Learn(b.ID(), b.Addrs())
			if a.Down(t.Context(), b.ID()) {
				t.Error("a peer that is there counts as ended")
			}
			if stranger := start(t); a.Down(t.Context(), stranger.ID()) {
				t.Error("a peer that was never met counts as ended")
			}
			b.Close()
			late, cancel := context.WithCancel(t.Context())
			cancel()
			if a.Down(late, b.ID()) {
				t.Error("no answer counts as the end of the peer")
			}
			known := a.Down(t.Context(), b.ID())
			for late := time.Now().Add(5 * time.Second); !known && time.Now().Before(late); known = a.Down(t.Context(), b.ID()) {
				time.Sleep(time.Millisecond) // a is told of the end of the connection by libp2p, some time after it
			}
			if again := a.Down(t.Context(), b.ID()); !known || !again {
				t.Errorf("a peer that has ended is not known to have: %v, %v", known, again)
			}
			a.peerstore.ClearAddrs(b.ID())
			if a.Down(t.Context(), b.ID()) {
				t.Error("an address that the peer has not named counts: a router may answer there")
			}
		})
	}
}
