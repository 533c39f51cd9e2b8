package bypass

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
)

// These are the messages that follow the request.
const (
	offer      byte = 'o'
	acceptance byte = 'a'
)

// maxOriginalWrite is the most that is written to the original stream at once, in bytes, so that a long write can move
// to a bypass in its middle.
const maxOriginalWrite = 64 << 10

// A stream is a stream of a Conn. Each of its directions continues on a bypass once it has one.
type stream struct {
	network.MuxedStream // the original stream
	conn                *Conn
	id                  uint64

	mu      sync.Mutex
	in, out direction
}

// A direction is the reading or the writing half of a stream.
type direction struct {
	isDialled atomic.Bool // there is a bypass, or one has been dialled, so this end dials no other

	turn      sync.Mutex // held during a Read or a Write; guards the fields of this group
	meter     meter
	busySince time.Time
	current   *Pipe // the bypass, once the data has moved to it

	// These fields are guarded by stream.mu.
	state    state
	pipe     *Pipe // the accepted bypass, or nil
	deadline time.Time
}

type state uint8

const (
	open    state = iota
	ended         // the direction has reached its regular end
	aborted       // this end has reset the direction, or has stopped reading
)

// negotiate exchanges the offer and the acceptance on p. It closes p unless the stream takes it.
func (s *stream) negotiate(p *Pipe, isWriter bool) {
	if isWriter {
		s.offerPipe(p)
	} else {
		s.acceptPipe(p)
	}
}

func (s *stream) offerPipe(p *Pipe) {
	p.prepareToWrite(s.conn.config.RTT() >= longLinkRTT)
	// The reader may have accepted the offer, and then relies on this pipe, so there is no time limit any more.
	p.socket.SetDeadline(time.Time{})
	if _, err := p.write([]byte{offer}); err != nil || !p.receives(acceptance) {
		p.abort()
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.out.state == aborted || s.out.pipe != nil:
		p.abort()
	case s.out.state == ended:
		s.conn.spawn(p.finish)
	default:
		s.out.pipe = p
		s.out.isDialled.Store(true)
		p.socket.SetWriteDeadline(s.out.deadline)
	}
}

func (s *stream) acceptPipe(p *Pipe) {
	if !p.receives(offer) {
		p.abort()
		return
	}
	p.prepareToRead()
	s.mu.Lock()
	isWanted := s.in.state == open && s.in.pipe == nil
	if isWanted {
		s.in.pipe = p
		s.in.isDialled.Store(true)
		p.socket.SetReadDeadline(s.in.deadline)
	}
	s.mu.Unlock()
	if !isWanted {
		p.abort()
		return
	}
	p.write([]byte{acceptance}) // a failure closes the pipe, and appears when it is read
}

// Read reads the original stream to its end, and then the bypass if there is one.
func (s *stream) Read(b []byte) (int, error) {
	s.in.turn.Lock()
	defer s.in.turn.Unlock()
	if s.in.current != nil {
		return s.in.current.read(b)
	}
	n, err := s.MuxedStream.Read(b)
	if err != io.EOF {
		s.conn.dialIfBusy(s, &s.in, n)
		return n, err
	}
	s.mu.Lock()
	s.in.current = s.in.pipe
	if s.in.state == open && s.in.current == nil {
		s.in.state = ended
	}
	s.mu.Unlock()
	switch {
	case s.in.current == nil:
		return n, err
	case n > 0:
		return n, nil
	}
	return s.in.current.read(b)
}

// Write writes to the original stream until the reader has accepted a bypass, and then to that.
func (s *stream) Write(b []byte) (written int, _ error) {
	s.out.turn.Lock()
	defer s.out.turn.Unlock()
	for {
		s.mu.Lock()
		p, isOpen := s.out.pipe, s.out.state == open
		s.mu.Unlock()
		if p != nil && isOpen {
			n, err := s.writeToPipe(p, b[written:])
			return written + n, err
		}
		chunk := b[written:min(len(b), written+maxOriginalWrite)]
		s.conn.dialIfBusy(s, &s.out, len(chunk))
		n, err := s.MuxedStream.Write(chunk)
		written += n
		if err != nil || written == len(b) {
			return written, err
		}
	}
}

func (s *stream) writeToPipe(p *Pipe, b []byte) (int, error) {
	if s.out.current == nil {
		if err := s.MuxedStream.CloseWrite(); err != nil {
			return 0, err
		}
		s.out.current = p
	}
	return p.write(b)
}

// CloseWrite ends this side's data. It does not wait until the data has arrived.
func (s *stream) CloseWrite() error {
	s.endWriting()
	return s.MuxedStream.CloseWrite()
}

// endWriting ends the bypass of this side's data, if there is one. It aborts a Write that is in progress on it.
func (s *stream) endWriting() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.out.state != open {
		return
	}
	s.out.state = ended
	switch {
	case s.out.pipe == nil:
	case s.out.turn.TryLock():
		s.out.turn.Unlock()
		s.conn.spawn(s.out.pipe.finish)
	default:
		s.out.pipe.abort()
	}
}

// CloseRead discards the data that has not been read.
func (s *stream) CloseRead() error {
	s.abort(&s.in)
	return s.MuxedStream.CloseRead()
}

// Close ends both directions; written bytes still arrive.
func (s *stream) Close() error {
	s.conn.removeStream(s.id)
	s.abort(&s.in)
	s.endWriting()
	return s.MuxedStream.Close()
}

// Reset aborts both directions.
func (s *stream) Reset() error { return s.ResetWithError(0) }

// ResetWithError aborts both directions. The code does not reach a peer that is waiting on a bypass.
func (s *stream) ResetWithError(code network.StreamErrorCode) error {
	s.conn.removeStream(s.id)
	s.abort(&s.in)
	s.abort(&s.out)
	return s.MuxedStream.ResetWithError(code)
}

func (s *stream) abort(d *direction) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d.state = aborted
	if d.pipe != nil {
		d.pipe.abort()
	}
}

// SetDeadline sets the deadlines of both directions.
func (s *stream) SetDeadline(t time.Time) error {
	return errors.Join(s.SetReadDeadline(t), s.SetWriteDeadline(t))
}

// SetReadDeadline sets the deadline of the current Read and of later ones.
func (s *stream) SetReadDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.in.deadline = t
	if s.in.pipe != nil {
		s.in.pipe.socket.SetReadDeadline(t)
	}
	return s.MuxedStream.SetReadDeadline(t)
}

// SetWriteDeadline sets the deadline of the current Write and of later ones. A Write that times out on a bypass aborts
// this side's data.
func (s *stream) SetWriteDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.out.deadline = t
	if s.out.pipe != nil && s.out.state == open {
		s.out.pipe.socket.SetWriteDeadline(t)
	}
	return s.MuxedStream.SetWriteDeadline(t)
}
