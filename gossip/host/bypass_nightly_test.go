//go:build system && nightly && linux

package host

import (
	"io"
	"testing"
)

// A NAT router forgets a bypass, but not its connection. Both ends notice that without a deadline of their own, and
// the next transfer stays on QUIC. The kernel's timers make this test take half a minute.
func TestABypassThatGoesSilentFails(t *testing.T) {
	t.Parallel()
	namespaced(t, func(t *testing.T) {
		a, b := start(t, at("10.77.0.1:0")), start(t, at("10.77.0.1:0"))
		connect(t, a, only("quic-v1", info(b)))
		w, r := bothEnds(t, a, b)
		passUntilBypassed(t, a, w, r)
		command(t, "iptables -A INPUT -p tcp -j DROP")
		if _, err := w.Write(make([]byte, 64<<20)); err == nil {
			t.Error("the writer notices nothing")
		}
		if _, err := io.ReadAll(r); err == nil {
			t.Error("the reader takes the data for complete")
		}
		w, r = bothEnds(t, a, b)
		pass(t, w, r, 4<<20)
	})
}
