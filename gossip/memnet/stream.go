package memnet

import (
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

const (
	// retransmitDelay is the extra delay of stream data each time it is lost.
	retransmitDelay = 200 * time.Millisecond
	// maxBytesInFlight is how many unread bytes one direction of a stream holds before Write blocks.
	maxBytesInFlight = 1 << 20
)

var errReset = errors.New("stream reset")

// A stream is one end of a simulated stream between two nodes.
type stream struct {
	node, remote                *Node
	in, out                     *pipe // the data that this end reads and writes; its in is the other end's out
	readDeadline, writeDeadline deadline
}

func newStreamPair(a, b *Node) (*stream, *stream) {
	ab, ba := newPipe(), newPipe()
	return newStream(a, b, ba, ab), newStream(b, a, ab, ba)
}

func newStream(n, remote *Node, in, out *pipe) *stream {
	return &stream{node: n, remote: remote, in: in, out: out, readDeadline: newDeadline(), writeDeadline: newDeadline()}
}

// Peer returns the peer at the other end.
func (s *stream) Peer() peer.ID { return s.remote.id }

// Read waits for bytes that have arrived.
func (s *stream) Read(b []byte) (int, error) {
	n, err := s.in.read(b, s.readDeadline.done())
	s.node.streamBytesReceived.Add(int64(n))
	return n, err
}

// Write sends bytes, and waits while too many are in transit.
func (s *stream) Write(b []byte) (int, error) {
	sent := 0
	for sent < len(b) {
		part := b[sent:min(len(b), sent+maxBytesInFlight)]
		if err := s.out.waitForRoom(len(part), s.writeDeadline.done()); err != nil {
			return sent, err
		}
		n, delay := s.node.world.reserve(path{s.node.id, s.remote.id}, len(part))
		s.node.streamBytesSent.Add(int64(n))
		s.send(part[:n], false, delay)
		sent += n
		if sent < len(b) {
			time.Sleep(delay)
		}
	}
	return sent, nil
}

// send sends a segment of data, or the end of the stream if end is set, after a delay. If the path is cut, this
// direction of the stream delivers nothing from then on.
func (s *stream) send(b []byte, end bool, delay time.Duration) {
	latency, open := s.node.world.latencyIfOpen(s.node.id, s.remote.id)
	if !open || !s.node.hasState(running) {
		s.out.cut()
		return
	}
	for s.node.world.shouldDrop() {
		latency += retransmitDelay
	}
	s.out.enqueue(b, end, time.Now().Add(delay+latency))
}

// CloseWrite signals the end of the data to the other end.
func (s *stream) CloseWrite() error {
	s.send(nil, true, 0)
	return nil
}

// Close closes both directions. Bytes that are already in transit still arrive.
func (s *stream) Close() error {
	s.node.untrackStream(s)
	s.in.fail(io.ErrClosedPipe)
	return s.CloseWrite()
}

// Reset ends both directions at once.
func (s *stream) Reset() error {
	s.node.untrackStream(s)
	s.reset(true)
	return nil
}

// reset resets this end of the stream. If tell is true and the path is open, the other end gets the reset too.
func (s *stream) reset(tell bool) {
	s.in.fail(errReset)
	if _, open := s.node.world.latencyIfOpen(s.node.id, s.remote.id); tell && open {
		s.out.fail(errReset)
	} else {
		s.out.cut()
	}
}

func (s *stream) SetDeadline(t time.Time) error {
	s.readDeadline.set(t)
	s.writeDeadline.set(t)
	return nil
}

func (s *stream) SetReadDeadline(t time.Time) error {
	s.readDeadline.set(t)
	return nil
}

func (s *stream) SetWriteDeadline(t time.Time) error {
	s.writeDeadline.set(t)
	return nil
}

// A pipe is one direction of a stream.
type pipe struct {
	mu            sync.Mutex
	segments      []segment
	bytesInFlight int
	lastArrival   time.Time     // when the last written data arrives; later data never overtakes it
	writeClosed   bool          // the writer has sent the end of the stream
	isCut         bool          // the path was cut, so further data is dropped without an error
	err           error         // if set, reads and writes fail with it
	changed       chan struct{} // closed and replaced to wake blocked readers and writers
}

type segment struct {
	b         []byte
	isEOF     bool
	arrivesAt time.Time
}

func newPipe() *pipe { return &pipe{changed: make(chan struct{})} }

// wakeWaiters wakes all blocked readers and writers. h.mu must be held.
func (h *pipe) wakeWaiters() {
	close(h.changed)
	h.changed = make(chan struct{})
}

func (h *pipe) enqueue(b []byte, end bool, at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.isCut || h.writeClosed || h.err != nil {
		return
	}
	if at.Before(h.lastArrival) {
		at = h.lastArrival
	}
	h.lastArrival, h.writeClosed = at, end
	h.segments = append(h.segments, segment{append([]byte(nil), b...), end, at})
	h.bytesInFlight += len(b)
	h.wakeWaiters()
}

func (h *pipe) cut() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.isCut = true
}

func (h *pipe) fail(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err == nil {
		h.err = err
		h.segments, h.bytesInFlight = nil, 0
		h.wakeWaiters()
	}
}

// waitForRoom blocks until n more bytes fit within maxBytesInFlight, the pipe fails, or the deadline passes.
func (h *pipe) waitForRoom(n int, deadline <-chan struct{}) error {
	for {
		h.mu.Lock()
		err, full, change := h.err, h.bytesInFlight > 0 && h.bytesInFlight+n > maxBytesInFlight && !h.isCut, h.changed
		if h.writeClosed && err == nil {
			err = io.ErrClosedPipe
		}
		h.mu.Unlock()
		if err != nil {
			return err
		}
		if !full {
			return nil
		}
		select {
		case <-change:
		case <-deadline:
			return os.ErrDeadlineExceeded
		}
	}
}

func (h *pipe) read(b []byte, deadline <-chan struct{}) (int, error) {
	for {
		n, wait, change, err := h.tryRead(b)
		if n > 0 || err != nil {
			return n, err
		}
		var arrival <-chan time.Time
		var timer *time.Timer
		if wait > 0 {
			timer = time.NewTimer(wait)
			arrival = timer.C
		}
		select {
		case <-change:
		case <-arrival:
		case <-deadline:
			err = os.ErrDeadlineExceeded
		}
		if timer != nil {
			timer.Stop()
		}
		if err != nil {
			return 0, err
		}
	}
}

// tryRead copies bytes that have arrived into b, without blocking. If there are none, it returns the time until the
// next segment arrives, or 0 if none is in transit, and a channel that signals the next change.
func (h *pipe) tryRead(b []byte) (n int, wait time.Duration, change <-chan struct{}, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err != nil {
		return 0, 0, nil, h.err
	}
	if len(h.segments) == 0 {
		return 0, 0, h.changed, nil
	}
	p := &h.segments[0]
	if wait = time.Until(p.arrivesAt); wait > 0 {
		return 0, wait, h.changed, nil
	}
	if p.isEOF {
		return 0, 0, nil, io.EOF
	}
	n = copy(b, p.b)
	if p.b = p.b[n:]; len(p.b) == 0 {
		h.segments = h.segments[1:]
	}
	h.bytesInFlight -= n
	h.wakeWaiters()
	return n, 0, nil, nil
}

// A deadline provides a channel that is closed when a set time has passed, as in net.Pipe.
type deadline struct {
	mu      *sync.Mutex
	timer   *time.Timer
	expired chan struct{}
}

func newDeadline() deadline {
	return deadline{mu: new(sync.Mutex), expired: make(chan struct{})}
}

func (d *deadline) done() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.expired
}

func (d *deadline) set(t time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.timer != nil && !d.timer.Stop() {
		<-d.expired // the timer has already fired; wait for its function
	}
	d.timer = nil
	select {
	case <-d.expired:
		d.expired = make(chan struct{})
	default:
	}
	if t.IsZero() {
		return
	}
	if wait := time.Until(t); wait > 0 {
		passed := d.expired
		d.timer = time.AfterFunc(wait, func() { close(passed) })
		return
	}
	close(d.expired)
}
