//go:build system

package host

import (
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/testbed/steady"
)

func dialTunnelSocket(t *testing.T, to *Host) net.Conn {
	t.Helper()
	conn, err := net.Dial("unix", TunnelSocket(to.ID().String()))
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// TestATunnelServesBothSidesUntilThereIsADirectConnection also checks that the tunnel's address is not announced.
func TestATunnelServesBothSidesUntilThereIsADirectConnection(t *testing.T) {
	a, b := start(t), start(t)
	serveEcho(a)
	serveEcho(b)
	if err := a.AddTunnel(within(t, patience), b.ID(), dialTunnelSocket(t, b)); err != nil {
		t.Fatal(err)
	}
	says(t, a, b.ID(), "there")
	says(t, b, a.ID(), "and back")
	if a.Route(b.ID()) == NoRoute || len(a.Addrs()) != 2 {
		t.Errorf("route %v, addresses %v", a.Route(b.ID()), a.Addrs())
	}
	steady.Until(t, "both sides prefer a direct connection", func() bool {
		a.dialTunnelledPeers()
		return a.Route(b.ID()) == DirectRoute && b.Route(a.ID()) == DirectRoute
	})
}

func TestATunnelAdmitsOnlyMembers(t *testing.T) {
	stranger, member := start(t, func(c *Config) { c.Secret = identity.Secret(seed(7)) }), start(t)
	err := stranger.AddTunnel(within(t, patience), member.ID(), dialTunnelSocket(t, member))
	if wrong := new(identity.WrongClusterError); !errors.As(err, &wrong) || member.Route(stranger.ID()) != NoRoute {
		t.Errorf("%v, route %v", err, member.Route(stranger.ID()))
	}
}

// A stallingConn stands for a link with large buffers. While it is stalled, it accepts writes but delivers nothing.
type stallingConn struct {
	net.Conn
	mu        sync.Mutex
	isStalled bool
	buffered  []byte
	// aheadOfMessage is how much had been buffered when a write of about messageSize came, or 0 before that.
	aheadOfMessage atomic.Int64
}

const messageSize = 500

func (c *stallingConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isStalled {
		return c.Conn.Write(b)
	}
	if len(b) >= messageSize && len(b) < messageSize+100 { // with the headers of the stream, yamux and TLS
		c.aheadOfMessage.Store(int64(len(c.buffered)))
	}
	c.buffered = append(c.buffered, b...)
	return len(b), nil
}

func (c *stallingConn) setStalled(isStalled bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, _ = c.Conn.Write(c.buffered) // a failure shows in the streams
	c.isStalled, c.buffered = isStalled, nil
}

func (c *stallingConn) backlog() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.buffered)
}

// TestASmallMessageOvertakesFilesInATunnel: however much the streams have to send, little of it gets ahead of a heartbeat.
func TestASmallMessageOvertakesFilesInATunnel(t *testing.T) {
	const files, fileSize = 8, 1 << 20
	a, b := start(t), start(t)
	var received atomic.Int64
	b.Handle(echo, func(s network.Stream) {
		n, _ := io.Copy(io.Discard, s)
		received.Add(n)
		s.Close()
	})
	link := &stallingConn{Conn: dialTunnelSocket(t, b)}
	if err := a.AddTunnel(within(t, patience), b.ID(), link); err != nil {
		t.Fatal(err)
	}
	var streams []network.Stream
	for range files + 1 {
		s, err := a.swarm.NewStream(within(t, patience), b.ID())
		if err != nil || !isTunnel(s.Conn()) {
			t.Fatal("no stream in the tunnel:", err)
		}
		lazy := newLazyStream(s, echo)
		// Send the name of the protocol now, so that it does not lengthen the message.
		if err := lazy.rw.(interface{ Flush() error }).Flush(); err != nil {
			t.Fatal(err)
		}
		streams = append(streams, lazy)
	}
	link.setStalled(true)
	var senders sync.WaitGroup
	for _, s := range streams[1:] {
		senders.Go(func() {
			s.Write(make([]byte, fileSize))
			s.CloseWrite()
		})
	}
	steady.Until(t, "the files fill the window", func() bool { return link.backlog() >= 32<<10 })
	if _, err := streams[0].Write(make([]byte, messageSize)); err != nil {
		t.Error(err)
	}
	streams[0].CloseWrite()
	steady.Until(t, "the message is on the link", func() bool { return link.aheadOfMessage.Load() > 0 })
	if ahead := link.aheadOfMessage.Load(); ahead > 64<<10 {
		t.Errorf("%d bytes are ahead of the small message", ahead)
	}
	link.setStalled(false)
	senders.Wait()
	steady.Until(t, "everything has arrived", func() bool { return received.Load() == files*fileSize+messageSize }, received.Load)
}

// A laptop is the relay between two servers that it reaches only through ssh.
func TestARelayServesItsTunnels(t *testing.T) {
	t.Parallel()
	a, laptop, b := startWithRelays(t), startWithRelays(t, dialOnly), startWithRelays(t)
	for _, server := range []*Host{a, b} {
		if err := laptop.AddTunnel(within(t, patience), server.ID(), dialTunnelSocket(t, server)); err != nil {
			t.Fatal(err)
		}
	}
	near, far := bothEnds(t, a, b)
	pass(t, near, far, 1<<20)
	if relayOf(near.Conn()) != laptop.ID() {
		t.Errorf("the stream goes to %s", near.Conn().RemoteMultiaddr())
	}
}
