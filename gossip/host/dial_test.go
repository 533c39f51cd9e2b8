package host

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	ma "github.com/multiformats/go-multiaddr"
)

// TestADialOfManyAddressesFailsInOneLine, which names each cause once; errors.As still finds the causes.
func TestADialOfManyAddressesFailsInOneLine(t *testing.T) {
	dial := &swarm.DialError{Cause: swarm.ErrAllDialsFailed}
	add := func(addr string, cause error) {
		dial.DialErrors = append(dial.DialErrors, swarm.TransportError{Address: ma.StringCast(addr), Cause: cause})
	}
	for i := range 7 {
		add(fmt.Sprintf("/ip4/172.17.0.%d/udp/7447/quic-v1", i), fmt.Errorf("dialling: %w", context.DeadlineExceeded))
		add(fmt.Sprintf("/ip4/172.17.0.%d/tcp/7447", i), &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)})
	}
	err := shortenDialError(dial)
	want := "no answer at udp 172.17.0.0:7447, udp 172.17.0.1:7447 and 5 more; connection refused at tcp 172.17.0.0:7447, tcp 172.17.0.1:7447 and 5 more"
	if err.Error() != want {
		t.Errorf("%s\nwant %s", err, want)
	}
	if !errors.Is(err, syscall.ECONNREFUSED) || !errors.As(err, new(*swarm.DialError)) {
		t.Error("the causes are lost")
	}
	if other := errors.New("other"); shortenDialError(other) != other {
		t.Error("another error is not left as it is")
	}
}
