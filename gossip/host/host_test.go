package host

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/protocol"
)

// A pipeStream is a stream over a pipe, as far as a lazyStream needs one.
type pipeStream struct {
	network.Stream
	pipe net.Conn
}

func (s pipeStream) Read(b []byte) (int, error)        { return s.pipe.Read(b) }
func (s pipeStream) Write(b []byte) (int, error)       { return s.pipe.Write(b) }
func (s pipeStream) Close() error                      { return s.pipe.Close() }
func (s pipeStream) SetDeadline(t time.Time) error     { return s.pipe.SetDeadline(t) }
func (s pipeStream) SetReadDeadline(t time.Time) error { return s.pipe.SetReadDeadline(t) }
func (s pipeStream) SetWriteDeadline(time.Time) error  { return nil }
func (s pipeStream) SetProtocol(protocol.ID) error     { return nil }

// TestClosingAStreamDoesNotWaitForTheDead: a peer that was killed after a stream was opened never answers the protocol's name.
func TestClosingAStreamDoesNotWaitForTheDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		here, there := net.Pipe()
		defer there.Close()
		go io.Copy(io.Discard, there)
		s := newLazyStream(pipeStream{pipe: here}, packetProtocol)
		if _, err := s.Write([]byte("goodbye")); err != nil {
			t.Fatal(err)
		}
		closed := make(chan struct{})
		go func() { s.Close(); close(closed) }()
		select {
		case <-closed:
		case <-time.After(2 * lazyCloseTimeout):
			t.Error("it waits")
			there.Close()
			<-closed
		}
	})
}
