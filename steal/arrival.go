package steal

import (
	"bufio"
	"sync"
	"time"

	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/steal/wire"
)

// This file measures links. Only a receiver can do that, because a sender's bytes disappear into buffers. A sender
// writes each record at once, so a receiver that waits in the middle of a record is waiting for the link.

// A recordReader reads the records of a stream, and measures how fast they arrive.
type recordReader struct {
	r     *bufio.Reader
	clock func() time.Duration
	// onArrival, if not nil, receives each measurement at once, so that a record counts even if it is never completed.
	onArrival func(wire.Arrival)

	buf      []byte
	inRecord bool         // the first bytes of the current record have arrived
	total    wire.Arrival // the measurements since the last call of finishTransfer
}

// next returns the next record, which is valid until the following call.
func (m *recordReader) next(maxBytes int) (record []byte, err error) {
	m.inRecord = false
	m.buf, err = wire.ReadRecord(m, m.buf, maxBytes)
	return m.buf, err
}

// Read implements io.Reader for next.
func (m *recordReader) Read(b []byte) (int, error) {
	if !m.inRecord || m.r.Buffered() > 0 {
		m.inRecord = true
		return m.r.Read(b)
	}
	began := m.clock()
	n, err := m.r.Read(b)
	if n > 0 {
		arrival := wire.Arrival{Bytes: int64(n + m.r.Buffered()), Took: m.clock() - began}
		m.total = m.total.Plus(arrival)
		if m.onArrival != nil {
			m.onArrival(arrival)
		}
	}
	return n, err
}

// minThroughputSampleBytes is the smallest transfer that the core learns from.
const minThroughputSampleBytes = 128 << 10

// finishTransfer reports the records that have arrived since its last call to the core, as one transfer.
func (m *recordReader) finishTransfer(d *Driver, from core.PeerID) {
	if m.total.Bytes >= minThroughputSampleBytes {
		d.mailbox.put(mail{event: core.Moved{Peer: from, Bytes: m.total.Bytes, Took: m.total.Took}})
	}
	m.total = wire.Arrival{}
}

// An arrivalLog collects the measurements of task descriptions, until a frame to their sender can carry them.
type arrivalLog struct {
	mu     sync.Mutex
	byPeer map[core.PeerID]wire.Arrival
}

// minReportedArrivalBytes is the smallest measurement that is reported. The gap between two packets is mostly noise.
const minReportedArrivalBytes = 4 << 10

// maxArrivalPeers limits an arrivalLog, in which departed peers leave measurements that were too small to report.
const maxArrivalPeers = 1024

// recorder returns a function that adds measurements of the link from a peer.
func (a *arrivalLog) recorder(from core.PeerID) func(wire.Arrival) {
	return func(arrival wire.Arrival) {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.byPeer == nil || len(a.byPeer) >= maxArrivalPeers {
			a.byPeer = make(map[core.PeerID]wire.Arrival)
		}
		a.byPeer[from] = a.byPeer[from].Plus(arrival)
	}
}

// take removes and returns the measurements of the link from a peer. It returns zero while they are too small.
func (a *arrivalLog) take(from core.PeerID) wire.Arrival {
	a.mu.Lock()
	defer a.mu.Unlock()
	arrival := a.byPeer[from]
	if arrival.Bytes < minReportedArrivalBytes {
		return wire.Arrival{}
	}
	delete(a.byPeer, from)
	return arrival
}
