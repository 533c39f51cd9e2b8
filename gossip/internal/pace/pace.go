// Package pace keeps the queues of a multiplexed connection short, so that a heartbeat does not wait behind files.
//
// A connection through ssh is one sequence of bytes. yamux, ssh and the kernel together buffer more than 6 MB of it,
// which takes 24 seconds at 2 Mbit/s, and a lease expires after 10. None of these buffers can be configured. This
// package therefore holds data back before it enters them, where a small write can still overtake it.
//
// The first stream of the connection carries markers, which the other side echoes. Everything arrives in order, so an
// echo shows that the data before its marker has left all buffers. Streams may write only while little data is
// unconfirmed (see window). Large writes take turns in chunks, and small writes have an allowance of their own.
//
// A second ssh connection for heartbeats was rejected. It would share the queue of the first one whenever ssh
// multiplexes both (ControlMaster), and every protocol would have to be classified as urgent or not.
//
// This package is internal and is not stable API.
package pace

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
)

const (
	maxChunk = 16 << 10 // the most that one stream writes in its turn, in bytes
	maxSmall = 2 << 10  // the size of the largest write that does not wait for large writes, in bytes
	// smallAllowance is how far small writes may exceed the window, in bytes. Large writes exceed it by less than
	// maxChunk, so they cannot use up this allowance.
	smallAllowance = 2 * maxChunk
)

// These are the messages on the stream of markers.
const (
	marker byte = 'm'
	echo   byte = 'e'
)

// A Conn is a multiplexed connection whose streams are paced. Both sides of a connection must use it. A write that
// waits for the window ignores its deadline, so the multiplexer must close a connection that has gone silent.
type Conn struct {
	network.MuxedConn
	markers network.MuxedStream
	// A writer holds one of these locks while it waits for the window. They are channels, which serve in order.
	largeTurn, smallTurn chan struct{}
	readerDone           chan struct{}

	mu       sync.Mutex
	changed  *sync.Cond // signalled when window or isClosed changes
	window   window
	isClosed bool
}

// New paces a connection that has no streams yet. Exactly one side is the server. New closes muxed if it fails.
func New(muxed network.MuxedConn, isServer bool) (_ *Conn, err error) {
	c := &Conn{
		MuxedConn: muxed, window: window{size: minWindow},
		largeTurn: make(chan struct{}, 1), smallTurn: make(chan struct{}, 1), readerDone: make(chan struct{}),
	}
	c.changed = sync.NewCond(&c.mu)
	if isServer {
		c.markers, err = muxed.AcceptStream()
	} else {
		c.markers, err = muxed.OpenStream(context.Background())
	}
	if err != nil {
		muxed.Close()
		return nil, err
	}
	go c.readMarkers()
	return c, nil
}

// readMarkers answers markers and counts echoes until the connection ends.
func (c *Conn) readMarkers() {
	defer close(c.readerDone)
	var message [1]byte
	for {
		n, err := c.markers.Read(message[:])
		if n > 0 && message[0] == marker {
			_, err = c.markers.Write([]byte{echo})
		}
		c.mu.Lock()
		if n > 0 && message[0] == echo {
			c.window.confirm(time.Now())
		}
		c.isClosed = err != nil
		c.changed.Broadcast()
		c.mu.Unlock()
		if err != nil {
			c.MuxedConn.Close()
			return
		}
	}
}

// admit waits until n more bytes may be written. The marker precedes the bytes that it stands for, because their
// stream may be blocked by a slow reader, and must not occupy the window meanwhile.
func (c *Conn) admit(n int) error {
	turn, allowance := c.largeTurn, 0
	if n <= maxSmall {
		turn, allowance = c.smallTurn, smallAllowance
	}
	turn <- struct{}{}
	c.mu.Lock()
	for c.window.unconfirmed >= c.window.size+allowance && !c.isClosed {
		c.changed.Wait()
	}
	isClosed, needsMarker := c.isClosed, c.window.add(n, time.Now())
	c.mu.Unlock()
	<-turn
	if isClosed {
		return net.ErrClosed
	}
	if !needsMarker {
		return nil
	}
	_, err := c.markers.Write([]byte{marker})
	return err
}

// OpenStream implements network.MuxedConn.
func (c *Conn) OpenStream(ctx context.Context) (network.MuxedStream, error) {
	return c.paced(c.MuxedConn.OpenStream(ctx))
}

// AcceptStream implements network.MuxedConn.
func (c *Conn) AcceptStream() (network.MuxedStream, error) {
	return c.paced(c.MuxedConn.AcceptStream())
}

func (c *Conn) paced(s network.MuxedStream, err error) (network.MuxedStream, error) {
	if err != nil {
		return nil, err
	}
	return &stream{s, c}, nil
}

// Close closes the connection, and waits until its goroutine has ended.
func (c *Conn) Close() error {
	err := c.MuxedConn.Close()
	<-c.readerDone
	return err
}

type stream struct {
	network.MuxedStream
	conn *Conn
}

// Write writes b in chunks, each of which waits for the window.
func (s *stream) Write(b []byte) (written int, _ error) {
	for written < len(b) {
		chunk := b[written:min(len(b), written+maxChunk)]
		if err := s.conn.admit(len(chunk)); err != nil {
			return written, err
		}
		n, err := s.MuxedStream.Write(chunk)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}
