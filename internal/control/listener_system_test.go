//go:build system

package control

import (
	"errors"
	"net"
	"testing"
)

// TestAListenerAtItsLimitAcceptsNothing until a connection is closed. It also shows the socket of each connection.
func TestAListenerAtItsLimitAcceptsNothing(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := limitListener(inner, 1).(*limitedListener)
	for i := range 2 {
		client, err := net.Dial("tcp", inner.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if _, ok := conn.(*limitedConn).NetConn().(*net.TCPConn); !ok || len(l.slots) != cap(l.slots) {
			t.Errorf("the socket is visible: %v, and %d slots are taken", ok, len(l.slots))
		}
		if i == 0 {
			conn.Close()
		}
		defer conn.Close() // a second call must not wait for a slot to free
	}
	go l.Close()
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("a closed listener at its limit returns %v", err)
	}
}
