package retained

import (
	"context"
	"errors"
	"io"
	"maps"
	"time"

	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

const (
	// dialTimeout is the timeout for opening a stream.
	dialTimeout = 10 * time.Second
	// idleTimeout is how long a stream may go without progress. There is no limit on the duration of a transfer.
	idleTimeout = 20 * time.Second
	// unreachableTTL is how long a node counts as unreachable after it has failed to answer.
	unreachableTTL = time.Minute
	// writeChunkBytes is the number of bytes that must be written within idleTimeout.
	writeChunkBytes = 16 << 10
)

// ErrGone is the error for a retained result if the node that stored it no longer has it, or cannot be reached.
var ErrGone = errors.New("the result of the call is no longer available from the node that stored it")

// Reachable reports whether a node is in the cluster and has not recently failed to answer.
func (x Exchange) Reachable(node string) bool {
	x.mu.Lock()
	since, silent := x.unreachableSince[node]
	x.mu.Unlock()
	return (!silent || time.Since(since) >= unreachableTTL) && x.Host.Present(node)
}

// markUnreachable makes a node unreachable for unreachableTTL.
func (x Exchange) markUnreachable(node string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.unreachableSince == nil {
		x.unreachableSince = make(map[string]time.Time)
	}
	maps.DeleteFunc(x.unreachableSince, func(_ string, since time.Time) bool { return time.Since(since) >= unreachableTTL })
	x.unreachableSince[node] = time.Now()
}

// openStream opens a stream to a node. The stream is reset when ctx is done. The caller must call end.
func (x Exchange) openStream(ctx context.Context, node, protocol string) (s *idleTimeoutStream, end func(), err error) {
	dial, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	raw, err := x.Host.Network().Open(dial, core.PeerID(node), protocol)
	if err != nil {
		return nil, nil, err
	}
	s = withIdleTimeout(raw)
	stop := context.AfterFunc(ctx, func() { raw.Reset() })
	return s, func() { stop(); s.idleTimer.Stop(); raw.Reset() }, nil
}

// An idleTimeoutStream is reset when it has made no progress for idleTimeout.
type idleTimeoutStream struct {
	raw       steal.Stream
	idleTimer *time.Timer // must be stopped by the stream's owner
}

func withIdleTimeout(s steal.Stream) *idleTimeoutStream {
	return &idleTimeoutStream{s, time.AfterFunc(idleTimeout, func() { s.Reset() })}
}

// Read implements io.Reader.
func (s *idleTimeoutStream) Read(b []byte) (int, error) {
	n, err := s.raw.Read(b)
	s.idleTimer.Reset(idleTimeout)
	return n, err
}

// ReadByte implements io.ByteReader.
func (s *idleTimeoutStream) ReadByte() (byte, error) {
	var b [1]byte
	_, err := io.ReadFull(s, b[:])
	return b[0], err
}

// Write implements io.Writer.
func (s *idleTimeoutStream) Write(b []byte) (written int, err error) {
	for written < len(b) && err == nil {
		var n int
		s.idleTimer.Reset(idleTimeout)
		n, err = s.raw.Write(b[written:min(len(b), written+writeChunkBytes)])
		written += n
	}
	return written, err
}
