package steal

import (
	"bufio"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/steal/wire"
)

// A channel is the control stream of one epoch with one peer.
type channel struct {
	d      *Driver
	peer   core.PeerID
	up     bool // this process is the holder and opened the stream
	epoch  uint64
	inc    uint64 // the peer's incarnation; if up, unknown until the peer's preface arrives
	speaks uint8  // protocol version

	// Owned by the loop.
	fresh   []byte                  // encoded frames not yet handed to the writer
	held    core.Frame              // if Msg is set, a delayed frame to write next; see supersedes
	dirty   bool                    // listed in loop.written
	haste   haste                   // urgency of the most urgent unflushed frame
	leaves  time.Duration           // when fresh is due to be flushed
	seq     uint64                  // sequence number of the last frame written
	headers map[core.JobID]struct{} // jobs whose header has been sent
	over    bool
	slow    time.Duration // until this time, writeNow is disabled

	awaited    int           // grants that wait for their bodies; see awaitBodies
	awaitUntil time.Duration // when the wait for them ends

	mu     sync.Mutex
	next   []byte        // bytes queued for the writer
	spare  []byte        // buffer that the writer has returned for reuse
	wake   chan struct{} // signals that next is not empty
	done   chan struct{} // closed when the channel shuts down
	closed bool
	busy   bool   // the writer is in the middle of a write
	stream Stream // nil while dialling
}

func (d *Driver) newChannel(peer core.PeerID, up bool, epoch uint64, version uint8) *channel {
	c := &channel{d: d, peer: peer, up: up, epoch: epoch, speaks: version, wake: make(chan struct{}, 1), done: make(chan struct{}), headers: make(map[core.JobID]struct{})}
	c.next = wire.Preface{Inc: d.config.Core.Incarnation, Epoch: epoch}.AppendIn(nil, version)
	c.wake <- struct{}{}
	return c
}

// open starts dialling the channel for a new epoch. Frames are queued until the stream is open.
func (l *loop) open(e core.Open) {
	if old := l.ups[e.Peer]; old != nil {
		old.end()
	}
	c := l.newChannel(e.Peer, true, e.Epoch, l.version(e.Peer))
	l.ups[e.Peer] = c
	l.start(c.dial)
}

func (l *loop) close(e core.Close) {
	if c := l.ups[e.Peer]; c != nil && c.epoch == e.Epoch {
		delete(l.ups, e.Peer)
		c.end()
	}
}

// dial opens the stream, starts its reader, and then acts as its writer.
func (c *channel) dial() {
	ctx, cancel := context.WithTimeout(c.d.ctx, dialPatience)
	stop := make(chan struct{})
	c.d.start(func() { // abort the dial if the channel is closed
		select {
		case <-c.done:
			cancel()
		case <-stop:
		}
	})
	s, err := c.d.config.Network.Open(ctx, c.peer, controlProtocol)
	close(stop)
	cancel()
	if err != nil {
		c.broken(err)
		return
	}
	if !c.attach(s) {
		return
	}
	if !c.d.start(func() { c.read(s, bufio.NewReaderSize(s, wire.MaxControl), false) }) {
		return
	}
	c.write(s)
}

// attach sets the channel's stream. If the channel or the driver has already shut down, it resets s and returns false.
func (c *channel) attach(s Stream) bool {
	if !c.d.own(s) {
		return false
	}
	c.mu.Lock()
	closed := c.closed
	c.stream = s
	c.mu.Unlock()
	if closed {
		c.d.disown(s)
	}
	return !closed
}

// end closes the channel on behalf of the loop. Its goroutines exit soon afterwards, and no Broken event is generated.
func (c *channel) end() {
	c.over = true
	c.shut()
}

func (c *channel) shut() {
	c.mu.Lock()
	s, was := c.stream, c.closed
	c.closed = true
	c.next, c.spare = nil, nil
	c.mu.Unlock()
	if was {
		return
	}
	close(c.done)
	if s != nil {
		// Reset the stream outside the loop: a reset is written to the peer, and may block if the peer is stopped. If
		// the driver is shutting down, it resets all streams itself.
		c.d.start(func() { c.d.disown(s) })
	}
}

// broken closes the channel after an error and notifies the loop.
func (c *channel) broken(err error) {
	c.mu.Lock()
	was := c.closed
	c.mu.Unlock()
	c.shut()
	if was {
		return
	}
	c.d.config.Logger.Debug("a connection to a peer has closed", "peer", c.peer, "epoch", c.epoch, "up", c.up, "err", err)
	c.d.counts.broken.Add(1)
	c.d.mail.put(mail{do: func(l *loop) { l.brokenChannel(c) }})
}

func (l *loop) brokenChannel(c *channel) {
	side := l.downs
	if c.up {
		side = l.ups
	}
	if side[c.peer] != c {
		return
	}
	delete(side, c.peer)
	c.over = true
	l.step(core.Broken{Peer: c.peer, Up: c.up, Epoch: c.epoch})
}

// write is the writer goroutine. It sends the bytes that the loop queues until the channel is closed.
func (c *channel) write(s Stream) {
	for {
		select {
		case <-c.wake:
		case <-c.done:
			return
		}
		c.mu.Lock()
		b := c.next
		c.busy = len(b) > 0
		c.next, c.spare = c.spare[:0], nil
		c.mu.Unlock()
		if len(b) == 0 {
			continue
		}
		if _, err := s.Write(b); err != nil {
			c.broken(err)
			return
		}
		c.d.counts.controlOut.Add(uint64(len(b)))
		c.mu.Lock()
		c.busy = false
		if !c.closed && cap(b) <= 1<<20 {
			c.spare = b[:0]
		}
		c.mu.Unlock()
	}
}

// flush sends the buffered frames, either directly or by queueing them for the writer.
func (c *channel) flush(l *loop) {
	c.dirty = false
	if c.held.Msg != nil {
		held := c.held
		c.held = core.Frame{}
		l.write(c, held)
	}
	if c.over || len(c.fresh) == 0 {
		c.fresh = nil
		return
	}
	if c.writeNow(l) {
		return
	}
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		c.fresh = nil
		return
	}
	first := len(c.next) == 0
	if first {
		c.next, c.fresh = c.fresh, c.next[:0]
		if c.spare != nil && c.fresh == nil {
			c.fresh, c.spare = c.spare, nil
		}
	} else {
		c.next = append(c.next, c.fresh...)
		c.fresh = c.fresh[:0]
	}
	size := len(c.next)
	c.mu.Unlock()
	if size > maxQueued {
		l.counts.overflows.Add(1)
		c.broken(errors.New("the peer has stopped reading from the connection"))
		return
	}
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// A boundedStream is a Stream with write deadlines. After a timeout, Write returns the number of bytes written.
type boundedStream interface {
	SetWriteDeadline(t time.Time) error
}

const (
	// writeNowBytes is the most that the loop writes directly. It fits into one packet, so a stream without a backlog
	// accepts it immediately.
	writeNowBytes = 1200
	// writeNowPatience is the timeout of a direct write. After a failed one, the channel uses only its writer for
	// slowFor.
	writeNowPatience = time.Millisecond
	slowFor          = time.Second
)

// writeNow writes a small buffer directly from the loop, to avoid waking the writer. It reports whether the whole
// buffer was written.
func (c *channel) writeNow(l *loop) bool {
	if len(c.fresh) > writeNowBytes || l.now < c.slow {
		return false
	}
	c.mu.Lock()
	s, idle := c.stream, !c.closed && !c.busy && len(c.next) == 0
	c.mu.Unlock()
	bounded, ok := s.(boundedStream)
	if !idle || !ok || bounded.SetWriteDeadline(time.Now().Add(writeNowPatience)) != nil {
		return false
	}
	n, err := s.Write(c.fresh)
	bounded.SetWriteDeadline(time.Time{})
	c.d.counts.controlOut.Add(uint64(n))
	if err == nil {
		c.fresh = c.fresh[:0]
		return true
	}
	c.fresh = c.fresh[n:]
	c.slow = l.now + slowFor // the writer sends the rest, or runs into the error again
	return false
}

// handleControl serves a control stream that a peer has opened.
func (d *Driver) handleControl(from core.PeerID, s Stream) {
	d.start(func() {
		if !d.own(s) {
			return
		}
		p, version, r, err := d.readPreface(from, s)
		if err != nil {
			d.disown(s)
			return
		}
		c := d.newChannel(from, false, p.Epoch, version)
		c.inc = p.Inc
		if !c.attach(s) || !d.start(func() { c.write(s) }) {
			return
		}
		if p.Epoch != 0 && !d.mail.put(mail{do: func(l *loop) { l.accept(c) }}) {
			return
		}
		c.read(s, r, true)
	})
}

// version returns the protocol version for streams to a peer. If there is no common version, it returns the oldest,
// which the peer will refuse.
func (d *Driver) version(to core.PeerID) uint8 {
	v, err := d.config.Versions.With(d.config.Speaks(to))
	if err != nil {
		return d.config.Versions.Oldest
	}
	return v
}

// readPreface reads the preface of a stream that a peer has opened. If the peer's version is not supported, it replies
// with a preface in the newest supported version and returns the error.
func (d *Driver) readPreface(from core.PeerID, s Stream) (p wire.Preface, version uint8, r *bufio.Reader, err error) {
	late := time.AfterFunc(prefacePatience, func() { s.Reset() })
	defer late.Stop()
	r = bufio.NewReaderSize(s, wire.MaxControl)
	p, version, err = wire.ReadPrefaceIn(r, d.config.Versions)
	d.countFault(from, err)
	if errors.As(err, new(*wire.VersionError)) {
		s.Write(wire.Preface{Inc: d.config.Core.Incarnation}.AppendIn(nil, d.config.Versions.Newest))
		s.CloseWrite()
	}
	return p, version, r, err
}

// readAnswer reads the peer's preface on a stream that this process opened with the given version.
func (d *Driver) readAnswer(from core.PeerID, s Stream, r *bufio.Reader, version uint8) (wire.Preface, error) {
	late := time.AfterFunc(prefacePatience, func() { s.Reset() })
	defer late.Stop()
	p, _, err := wire.ReadPrefaceIn(r, wire.Versions{Oldest: version, Newest: version})
	d.countFault(from, err)
	return p, err
}

// countFault counts and logs err if it is the peer's fault: an incompatible version or invalid data.
func (d *Driver) countFault(from core.PeerID, err error) {
	var version *wire.VersionError
	switch {
	case err == nil:
	case errors.As(err, &version):
		d.counts.versions.Add(1)
		d.config.Logger.Warn("a peer uses an incompatible protocol version", "peer", from, "err", err)
	case wire.IsGarbage(err):
		d.counts.garbage.Add(1)
		d.config.Logger.Warn("closed a stream because the peer sent invalid data", "peer", from, "err", err)
	}
}

// accept registers c as the channel on which this process grants tasks to the peer, unless a newer channel exists.
func (l *loop) accept(c *channel) {
	c.mu.Lock()
	closed := c.closed
	c.mu.Unlock()
	if closed { // its failure notice may have reached the mailbox before this call
		return
	}
	if old := l.downs[c.peer]; old != nil {
		if old.inc > c.inc || old.inc == c.inc && old.epoch > c.epoch {
			c.end()
			return
		}
		old.end()
	}
	l.downs[c.peer] = c
}

// read reads frames until the stream ends. preface indicates that the peer's preface has already been read.
func (c *channel) read(s Stream, r *bufio.Reader, preface bool) {
	if !preface {
		p, err := c.d.readAnswer(c.peer, s, r, c.speaks)
		if err != nil {
			c.broken(err)
			return
		}
		c.inc = p.Inc
	}
	err := c.readFrames(r)
	if err != io.EOF {
		c.d.countFault(c.peer, err)
	}
	c.broken(err)
}

func (c *channel) readFrames(r *bufio.Reader) error {
	var (
		dec   = wire.NewDecoder()
		buf   []byte
		whole core.Grant // the parts of a split grant received so far
		batch []mail
		bytes int
		used  = newCredit()
	)
	for {
		var err error
		if buf, err = wire.ReadRecord(r, buf, wire.MaxControl); err != nil {
			return err
		}
		c.d.counts.controlIn.Add(uint64(len(buf)))
		rec, err := dec.Decode(buf)
		if err != nil {
			return err
		}
		bytes += len(buf)
		switch rec := rec.(type) {
		case wire.Frame:
			f, complete, err := c.admit(rec, &whole)
			if err != nil {
				return err
			}
			if complete {
				batch = append(batch, mail{ev: core.Received{From: c.peer, Up: !c.up && f.Epoch != 0, Frame: f}, credit: used, bytes: bytes})
				bytes = 0
			}
		case wire.Header:
			if c.up {
				c.d.bodies.putHeader(bodyKey{c.peer, rec.Job}, rec.Data)
			}
		case wire.Bodies:
			if c.up {
				c.d.bodies.put(bodyKey{c.peer, rec.Job}, rec.Lo, rec.Data)
			}
		default:
			return wire.Garbage("unexpected record on a control stream")
		}
		if r.Buffered() > 0 && len(batch) < 64 || len(batch) == 0 {
			continue
		}
		if !c.hand(batch, used, r.Buffered() == 0) {
			return io.EOF
		}
		clear(batch)
		batch = batch[:0]
	}
}

// hand delivers a batch of frames to the loop, and returns false if the loop has stopped. If quiet is set, no more
// input is buffered, so the calling goroutine tries to handle the frames itself.
func (c *channel) hand(batch []mail, used *credit, quiet bool) bool {
	sum := 0
	for k := range batch {
		sum += batch[k].bytes
	}
	used.acquire(sum)
	c.d.counts.framesIn.Add(uint64(len(batch)))
	if !quiet {
		return c.d.mail.put(batch...)
	}
	return c.d.loop.bring(batch...)
}

// admit validates a frame and reassembles split grants in whole. It reports whether the returned frame is complete and
// ready for the core.
func (c *channel) admit(f wire.Frame, whole *core.Grant) (core.Frame, bool, error) {
	switch {
	case f.Inc != c.inc:
		return f.Frame, false, wire.Garbage("a message was sent by a different process than the one that opened the connection")
	case f.Epoch == 0:
		if _, ok := f.Msg.(core.Invite); !ok {
			return f.Frame, false, wire.Garbage("a message has no session number")
		}
		return f.Frame, true, nil
	case f.Epoch != c.epoch:
		return f.Frame, false, wire.Garbage("a message has the wrong session number")
	}
	g, ok := f.Msg.(core.Grant)
	if !ok || !f.More && len(whole.Parts) == 0 {
		return f.Frame, true, nil
	}
	if len(whole.Parts) > 0 {
		g.Parts = append(whole.Parts, g.Parts...)
	}
	*whole = g
	if f.More {
		if len(g.Parts) > maxGrantParts {
			return f.Frame, false, wire.Garbage("a task assignment has too many parts")
		}
		return f.Frame, false, nil
	}
	*whole = core.Grant{}
	f.Msg = g
	return f.Frame, true, nil
}

// maxGrantParts limits the parts of a reassembled grant. The core grants at most 256 at once.
const maxGrantParts = 4096
