//go:build system

package host

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/filchsched/filch/testbed/steady"
)

// bulk is a protocol whose streams the tests handle themselves.
const bulk protocol.ID = "/test/bulk/1"

// bothEnds opens a stream, and returns it together with the peer's end.
func bothEnds(t *testing.T, from, to *Host) (opened, accepted network.Stream) {
	t.Helper()
	streams := make(chan network.Stream, 1)
	to.Handle(bulk, func(s network.Stream) { streams <- s })
	opened, err := from.OpenStream(AllowRelay(within(t, patience)), to.ID(), bulk)
	if err != nil {
		t.Fatal(err)
	}
	opened.Write([]byte{0})
	accepted = <-streams
	t.Cleanup(func() {
		opened.Reset()
		accepted.Reset()
	})
	if _, err := io.ReadFull(accepted, make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	return opened, accepted
}

// pass sends a number of random bytes, and requires that they arrive unchanged.
func pass(t *testing.T, w io.Writer, r io.Reader, size int) {
	t.Helper()
	sent, got := make([]byte, size), make([]byte, size)
	rand.NewChaCha8([32]byte{byte(rand.Int())}).Read(sent)
	written := make(chan error, 1)
	go func() {
		_, err := w.Write(sent)
		written <- err
	}()
	if _, err := io.ReadFull(r, got); err != nil || !bytes.Equal(sent, got) {
		t.Fatalf("the data arrived changed or incomplete: %v", err)
	}
	if err := <-written; err != nil {
		t.Fatal(err)
	}
}

// passUntilBypassed keeps a stream busy until its data takes a bypass.
func passUntilBypassed(t *testing.T, writer *Host, w, r network.Stream) {
	t.Helper()
	steady.Until(t, "the stream has a bypass", func() bool {
		pass(t, w, r, 1<<20)
		return writer.Stats().Bypasses > 0
	})
	pass(t, w, r, 8<<20)
}

func waitForNoBypass(t *testing.T, hosts ...*Host) {
	t.Helper()
	for _, h := range hosts {
		steady.Until(t, "all bypasses are closed", func() bool { return h.Stats().Bypasses == 0 })
	}
}

// A busy stream leaves its connection in either direction, also if one node can only dial, and ends as any other.
func TestABusyStreamMovesToTCP(t *testing.T) {
	t.Parallel()
	overBoth(t, func(t *testing.T, transport string) {
		device, server := start(t, func(c *Config) { c.Listen = nil }), start(t)
		connect(t, device, only(transport, info(server)))
		for _, writer := range []*Host{device, server} {
			w, r := bothEnds(t, device, server)
			if writer == server {
				w, r = r, w
			}
			passUntilBypassed(t, writer, w, r)
			w.Write([]byte("the end"))
			w.CloseWrite()
			if rest, err := io.ReadAll(r); string(rest) != "the end" || err != nil {
				t.Errorf("the stream ends with %q, %v", rest, err)
			}
			pass(t, r, w, 100)
			waitForNoBypass(t, device, server)
		}
		if refused := server.Stats().Refused; len(refused) > 0 {
			t.Errorf("the bypasses count as refused connections: %v", refused)
		}
	})
}

// Streams that end while their bypass is being set up lose nothing, and leave nothing open.
func TestStreamsMayEndAtAnyStageOfABypass(t *testing.T) {
	t.Parallel()
	a, b := start(t), start(t)
	connect(t, a, info(b))
	for k := range 40 {
		w, r := bothEnds(t, a, b)
		if k%2 == 1 {
			w, r = r, w
		}
		pass(t, w, r, 1<<20+k<<15)
		w.Write([]byte("the end"))
		w.Close()
		if rest, err := io.ReadAll(r); string(rest) != "the end" || err != nil {
			t.Fatalf("stream %d ends with %q, %v", k, rest, err)
		}
		r.Close()
	}
	waitForNoBypass(t, a, b)
}

func TestAnAbortedBypassIsAnErrorAtBothEnds(t *testing.T) {
	t.Parallel()
	for name, abort := range map[string]func(network.Stream) error{
		"reset":           network.Stream.Reset,
		"lost connection": func(s network.Stream) error { return s.Conn().Close() },
	} {
		a, b := start(t), start(t)
		connect(t, a, info(b))
		w, r := bothEnds(t, a, b)
		passUntilBypassed(t, a, w, r)
		abort(w)
		if _, err := io.ReadAll(r); err == nil {
			t.Errorf("%s: the reader takes the data for complete", name)
		}
		waitForNoBypass(t, a, b)

		w, r = bothEnds(t, a, b)
		passUntilBypassed(t, a, w, r)
		abort(r)
		if _, err := w.Write(make([]byte, 64<<20)); err == nil {
			t.Errorf("%s: the writer notices nothing", name)
		}
		waitForNoBypass(t, a, b)
	}
}

func TestDeadlinesApplyToABypass(t *testing.T) {
	t.Parallel()
	a, b := start(t), start(t)
	connect(t, a, info(b))
	w, r := bothEnds(t, a, b)
	passUntilBypassed(t, a, w, r)
	r.SetReadDeadline(time.Now().Add(time.Millisecond))
	if _, err := r.Read(make([]byte, 1)); !os.IsTimeout(err) {
		t.Errorf("the read returns %v", err)
	}
	r.SetReadDeadline(time.Time{})
	pass(t, w, r, 100)
	w.SetWriteDeadline(time.Now().Add(10 * time.Millisecond))
	if _, err := w.Write(make([]byte, 64<<20)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the write returns %v", err)
	}
}

func TestHeartbeatsStayOnTheirConnection(t *testing.T) {
	t.Parallel()
	a, b := start(t, func(c *Config) { c.Urgent = []protocol.ID{bulk} }), start(t)
	connect(t, a, info(b))
	w, r := bothEnds(t, a, b)
	for range 16 {
		pass(t, w, r, 1<<20)
		if n := a.Stats().Bypasses; n > 0 {
			t.Fatalf("there are %d bypasses", n)
		}
	}
}
