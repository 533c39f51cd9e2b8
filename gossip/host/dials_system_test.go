//go:build system

package host

import (
	"fmt"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

// TestAConnectionOverTCPDoesNotMakeAPathNarrow covers the busy machine on which TCP wins although QUIC would get through.
func TestAConnectionOverTCPDoesNotMakeAPathNarrow(t *testing.T) {
	a, b := start(t), start(t)
	connect(t, a, only("tcp", info(b)))
	sink := listenPackets(b, 1)
	steady.Until(t, "a long packet arrives as a datagram", func() bool {
		text := fmt.Sprintf("%01000d", time.Now().UnixNano())
		if err := a.SendPacket(b.ID(), 1, []byte(text)); err != nil {
			t.Fatal(err)
		}
		return sink.wait(t, text).ID == ""
	})
}
