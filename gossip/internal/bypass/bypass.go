// Package bypass moves the busy streams of a multiplexed connection to TCP connections of their own.
//
// QUIC suits heartbeats and short requests, but not files. It costs several times the CPU time of TCP, and its
// congestion control (NewReno) collapses on a long link that loses packets. yamux copies each byte twice more, and
// queues heartbeats behind megabytes of data. A bypass is a plain TLS connection that carries one direction of one
// stream, so the kernel does the flow control, with BBR if it can.
//
// Every stream begins on its connection. Both ends count its bytes, and once a direction is busy, the end that has
// dialled the connection dials a bypass. The other end tries a little later, in case only it can get through. Data
// keeps flowing meanwhile, so a bypass that cannot be made delays nothing. After the TLS handshake, the ends exchange:
//
//	dialler → listener   the request, which names the connection, the stream and the direction
//	writer  → reader     an offer: the writer will end this bypass properly if it is accepted
//	reader  → writer     the acceptance, for at most one bypass
//
// At its next write, the writer closes its direction of the original stream, and continues on the bypass. The reader
// reads the original stream to its end, and then the bypass. Only TLS's close_notify ends a bypass without an error.
// A bypass never outlives its connection, so a peer that is dead, cut off or expelled loses both.
//
// A second multiplexed connection for certain protocols was rejected. Its first stream would have to wait for a
// handshake although most streams are short, and small answers would queue behind the files of other streams.
//
// This package is internal and is not stable API.
package bypass

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
)

const (
	// A direction of a stream is busy if it carries a certain number of bytes within busyPeriod. On a short link, a
	// bypass must save the CPU time of its handshake. It is needed earlier to replace NewReno on a long link, and to
	// keep the queue of an ordered connection short.
	busyPeriod     = 10 * time.Second
	busyBytesLate  = 1 << 20
	busyBytesEarly = 128 << 10
	longLinkRTT    = 5 * time.Millisecond

	// secondDialDelay is how long the end that has accepted the connection leaves the dialling to the other end.
	secondDialDelay = 2 * time.Second
	// setupTimeout limits the dial, the handshake, the request and the offer.
	setupTimeout = 10 * time.Second
	// retryDelay is how long a connection makes no bypass after one could not be dialled or has gone silent.
	retryDelay = time.Minute
	// maxPerConn limits the bypasses of one connection, including those that are being dialled.
	maxPerConn = 32
)

// A Token identifies a connection. Both of its ends derive the same one.
type Token [16]byte

// Config describes the connection whose streams a Conn moves.
type Config struct {
	Token     Token
	IsDialler bool // this end has dialled the connection
	// IsOrdered says that all streams of the connection share one queue, so that a file delays heartbeats.
	IsOrdered bool
	// RTT returns the connection's round-trip time, or 0 if it is unknown.
	RTT func() time.Duration
	// Dial connects to the same peer over TCP, and completes the handshake.
	Dial func(context.Context) (*Pipe, error)
}

// busyBytes returns how many bytes within busyPeriod make a direction of a stream busy.
func (c Config) busyBytes() int {
	if c.IsOrdered || c.RTT() >= longLinkRTT {
		return busyBytesEarly
	}
	return busyBytesLate
}

// A Conn manages the bypasses of one multiplexed connection. The zero value makes none until Enable is called. It is
// safe for concurrent use.
type Conn struct {
	mu       sync.Mutex
	config   Config
	ctx      context.Context // nil until Enable; ends with Close
	cancel   context.CancelFunc
	isClosed bool
	streams  map[uint64]*stream
	pipes    map[*Pipe]struct{}
	dials    int       // the number of dials in progress
	retryAt  time.Time // no bypass is dialled before this time
	wg       sync.WaitGroup
}

// Enable allows bypasses from now on. The caller must call Close when the connection ends.
func (c *Conn) Enable(config Config) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.config, c.pipes = config, make(map[*Pipe]struct{})
	c.ctx, c.cancel = context.WithCancel(context.Background())
}

// Close aborts all bypasses, and waits until their goroutines have ended.
func (c *Conn) Close() {
	c.mu.Lock()
	c.isClosed = true
	if c.cancel != nil {
		c.cancel()
	}
	c.mu.Unlock()
	for _, p := range c.openPipes() {
		p.abort()
	}
	c.wg.Wait()
}

// Count returns the number of open bypasses.
func (c *Conn) Count() int { return len(c.openPipes()) }

// AbortStalled aborts the bypasses whose data is no longer acknowledged, as happens when a NAT router forgets them but
// the connection survives. The kernel would keep trying for a quarter of an hour. The caller calls it periodically.
func (c *Conn) AbortStalled() {
	for _, p := range c.openPipes() {
		if isStalled(p.socket.TCP) {
			c.pauseDials()
			p.abort()
		}
	}
}

func (c *Conn) openPipes() []*Pipe {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.pipes))
}

type forbiddenKey struct{}

// Forbid returns a context for opening a stream that stays on its connection, however busy it is.
func Forbid(ctx context.Context) context.Context {
	return context.WithValue(ctx, forbiddenKey{}, true)
}

// Wrap returns s as a stream that moves to a bypass when it is busy. id must identify s at both ends of the
// connection. ctx is the context with which s was opened.
func (c *Conn) Wrap(ctx context.Context, s network.MuxedStream, id uint64) network.MuxedStream {
	if ctx.Value(forbiddenKey{}) != nil {
		return s
	}
	wrapped := &stream{MuxedStream: s, conn: c, id: id}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.streams == nil {
		c.streams = make(map[uint64]*stream)
	}
	c.streams[id] = wrapped
	return wrapped
}

func (c *Conn) removeStream(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.streams, id)
}

func (c *Conn) pauseDials() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.retryAt = time.Now().Add(retryDelay)
}

// spawn runs f in a goroutine for which Close waits. It does nothing after Close, which aborts all pipes.
func (c *Conn) spawn(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isClosed {
		c.wg.Go(f)
	}
}

// dialIfBusy begins to dial a bypass for one direction of a stream, if that has become busy and the limits allow it.
// It is called by the direction's reader or writer, after n more bytes.
func (c *Conn) dialIfBusy(s *stream, d *direction, n int) {
	now := time.Now()
	recent := d.meter.add(n, now)
	if recent < busyBytesEarly || d.isDialled.Load() {
		return
	}
	c.mu.Lock()
	config, mayDial := c.config, c.hasRoomLocked() && !now.Before(c.retryAt)
	c.mu.Unlock()
	if !mayDial || recent < config.busyBytes() {
		return
	}
	if d.busySince.IsZero() {
		d.busySince = now
	}
	if !config.IsDialler && now.Sub(d.busySince) < secondDialDelay {
		return
	}
	d.isDialled.Store(true)
	c.countDials(1)
	c.spawn(func() { c.dial(s, d) })
}

// hasRoomLocked reports whether the connection may have another bypass.
func (c *Conn) hasRoomLocked() bool {
	return c.ctx != nil && !c.isClosed && len(c.pipes)+c.dials < maxPerConn
}

func (c *Conn) countDials(delta int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dials += delta
}

// dial makes a bypass for one direction of a stream. If the peer declines it, the direction gets no other.
func (c *Conn) dial(s *stream, d *direction) {
	ctx, cancel := context.WithTimeout(c.ctx, setupTimeout)
	defer cancel()
	p, err := c.config.Dial(ctx)
	c.countDials(-1)
	if err != nil {
		c.pauseDials()
		d.isDialled.Store(false)
		return
	}
	r := request{token: c.config.Token, stream: s.id, isFromWriter: d == &s.out}
	if !c.addPipe(p) {
		p.abort()
		return
	}
	if _, err := p.write(r.marshal()); err != nil {
		p.abort()
		return
	}
	s.negotiate(p, r.isFromWriter)
}

// addPipe makes the Conn responsible for p, and reports whether there was room for it.
func (c *Conn) addPipe(p *Pipe) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.hasRoomLocked() {
		return false
	}
	c.pipes[p], p.conn = struct{}{}, c
	return true
}

func (c *Conn) removePipe(p *Pipe) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.pipes, p)
}

// Accept reads the request on a pipe that a peer has dialled, and hands the pipe to the stream that it names. conns
// must hold only connections to that peer. Accept closes the pipe if there is no such stream.
func Accept(p *Pipe, conns []*Conn) {
	b := make([]byte, requestLen)
	_, err := io.ReadFull(p.tls, b)
	r, invalid := parseRequest(b)
	if err != nil || invalid != nil {
		p.abort()
		return
	}
	for _, c := range conns {
		if s := c.findStream(r); s != nil && c.addPipe(p) {
			c.spawn(func() { s.negotiate(p, !r.isFromWriter) })
			return
		}
	}
	p.abort()
}

// findStream returns the open stream that r names, or nil if this connection has none.
func (c *Conn) findStream(r request) *stream {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.config.Token != r.token {
		return nil
	}
	return c.streams[r.stream]
}

// A request is the first message on a bypass.
type request struct {
	token        Token
	stream       uint64
	isFromWriter bool // the dialler writes the stream's data
}

const requestLen = len(Token{}) + 8 + 1

var errMalformedRequest = errors.New("malformed request for a bypass")

func (r request) marshal() []byte {
	b := binary.BigEndian.AppendUint64(r.token[:], r.stream)
	if r.isFromWriter {
		return append(b, 1)
	}
	return append(b, 0)
}

func parseRequest(b []byte) (request, error) {
	if len(b) != requestLen || b[requestLen-1] > 1 {
		return request{}, errMalformedRequest
	}
	token, rest := Token(b), b[len(Token{}):]
	return request{token: token, stream: binary.BigEndian.Uint64(rest), isFromWriter: rest[8] == 1}, nil
}

// A meter counts the bytes of the current busyPeriod.
type meter struct {
	bytes   int
	begunAt time.Time
}

// add counts n bytes, and returns the count.
func (m *meter) add(n int, now time.Time) int {
	if now.Sub(m.begunAt) > busyPeriod {
		*m = meter{begunAt: now}
	}
	m.bytes = min(m.bytes+n, busyBytesLate)
	return m.bytes
}
