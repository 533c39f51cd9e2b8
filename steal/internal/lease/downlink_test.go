package lease

import (
	"testing"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// TestAnOriginalConnectsAgainAfterItsCloneHasStopped: the clone has started once more often than the original.
func TestAnOriginalConnectsAgainAfterItsCloneHasStopped(t *testing.T) {
	l := newLedger("home")
	l.HandleHolderFrame("worker", &proto.Frame{Inc: 2, Epoch: 1, Seq: 1, Msg: proto.Hello{}})
	l.Downlink("worker").epochOpen = false // as after its lease has expired
	l.Now += IdleLinkTTL - time.Second
	if connect(l, "worker").IsConnected() {
		t.Fatal("a Hello that may have been in flight during a restart has opened a connection")
	}
	l.Now += time.Second
	if !connect(l, "worker").IsConnected() {
		t.Error("the original is still ignored")
	}
}
