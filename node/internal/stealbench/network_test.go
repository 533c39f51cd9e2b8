//go:build system

package stealbench

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/filchsched/filch/gossip/memnet"
	"github.com/filchsched/filch/gossip/transport"
)

// This file adds shared links to memnet. In each direction, a node has one link to its rack, two racks of a zone have one
// link, and a zone has one link to all other zones. Streams take turns on a link. Loss, congestion control and packet
// headers are not modelled, and gossip packets are delayed but use no bandwidth.

// The distances between two nodes, which index the arrays of this package.
const (
	inRack = iota
	inZone
	acrossZones
)

type link struct {
	rtt  time.Duration
	mbit float64
}

func (l link) bytesPerSecond() float64 { return l.mbit * 1e6 / 8 }

var cable = link{200 * time.Microsecond, 1000}

var linkSets = map[string][3]link{
	"lan":     {cable, cable, cable},
	"testbed": {cable, {2 * time.Millisecond, 100}, {30 * time.Millisecond, 50}},
	"wan":     {cable, {2 * time.Millisecond, 100}, {100 * time.Millisecond, 10}},
}

// A shape is a cluster. As in the testbed, two racks form a zone.
type shape struct{ nodes, cores int }

func (s shape) rack(i int) int {
	if s.nodes <= 9 {
		return i / 3
	}
	return i / 4
}
func (s shape) zone(i int) int { return s.rack(i) / 2 }
func (s shape) distance(a, b int) int {
	switch {
	case s.rack(a) == s.rack(b):
		return inRack
	case s.zone(a) == s.zone(b):
		return inZone
	}
	return acrossZones
}

// A network tracks when each link will be free, and counts the bytes at each distance.
type network struct {
	shape
	links [3]link

	mu        sync.Mutex
	index     map[peer.ID]int
	busyUntil map[[3]int]time.Time
	bytes     [3]int64
}

func (w *network) latency(from, to peer.ID) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.links[w.distance(w.index[from], w.index[to])].rtt / 2
}

// reserve queues bytes on the sender's and the receiver's link, and returns when they have passed both.
func (w *network) reserve(from, to peer.ID, bytes int) (wait time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a, b := w.index[from], w.index[to]
	d := w.distance(a, b)
	w.bytes[d] += int64(bytes)
	for direction, i := range []int{a, b} {
		key := [3]int{d, direction, [3]int{i, w.rack(i), w.zone(i)}[d]}
		done := max(0, time.Until(w.busyUntil[key])) + time.Duration(float64(bytes)/w.links[d].bytesPerSecond()*1e9)
		w.busyUntil[key], wait = time.Now().Add(done), max(wait, done)
	}
	return wait
}

func (w *network) traffic() [3]int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.bytes
}

// A port is one node's connection to the network.
type port struct {
	*memnet.Node
	net *network
}

func (p port) OpenStream(ctx context.Context, to peer.ID, id protocol.ID) (transport.Stream, error) {
	s, err := p.Node.OpenStream(ctx, to, id)
	if err != nil {
		return nil, err
	}
	return p.pace(s), nil
}

func (p port) HandleStreams(id protocol.ID, f func(transport.Stream)) {
	if f == nil {
		p.Node.HandleStreams(id, nil)
		return
	}
	p.Node.HandleStreams(id, func(s transport.Stream) { f(p.pace(s)) })
}

func (p port) pace(s transport.Stream) transport.Stream {
	paced := &pacedStream{Stream: s, port: p}
	paced.changed.L = &paced.mu
	return paced
}

const turnBytes, sendBufferBytes = 8 << 10, 64 << 10

// A pacedStream sends its bytes in turns, at the rate that its links allow.
type pacedStream struct {
	transport.Stream
	port port

	mu      sync.Mutex
	changed sync.Cond
	queue   []byte
	sending bool
	atEnd   []func() error
	err     error
}

func (s *pacedStream) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return 0, s.err
	}
	s.queue = append(s.queue, b...)
	if !s.sending {
		s.sending = true
		go s.send()
	}
	for len(s.queue) > sendBufferBytes && s.err == nil {
		s.changed.Wait()
	}
	return len(b), s.err
}

func (s *pacedStream) send() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.queue) > 0 && s.err == nil {
		turn := s.queue[:min(len(s.queue), turnBytes)]
		s.queue = s.queue[len(turn):]
		s.mu.Unlock()
		err := s.transmit(turn)
		s.mu.Lock()
		if err != nil {
			s.err = err
		}
		if len(s.queue) <= sendBufferBytes {
			s.changed.Broadcast()
		}
	}
	for _, f := range s.atEnd {
		f()
	}
	s.queue, s.sending, s.atEnd = nil, false, nil
	s.changed.Broadcast()
}

// transmit writes the bytes of one turn once they have passed the links.
func (s *pacedStream) transmit(turn []byte) error {
	time.Sleep(s.port.net.reserve(s.port.ID(), s.Peer(), len(turn)))
	_, err := s.Stream.Write(turn)
	return err
}

// afterSending calls f as soon as the queue is empty.
func (s *pacedStream) afterSending(f func() error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.sending {
		return f()
	}
	s.atEnd = append(s.atEnd, f)
	return nil
}

func (s *pacedStream) CloseWrite() error { return s.afterSending(s.Stream.CloseWrite) }
func (s *pacedStream) Close() error      { return s.afterSending(s.Stream.Close) }
func (s *pacedStream) Reset() error {
	s.mu.Lock()
	s.err = io.ErrClosedPipe
	s.mu.Unlock()
	return s.Stream.Reset()
}
