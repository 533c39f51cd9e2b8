package transfer

import (
	"sync"
	"time"
)

// A speedMeter measures how fast files travel to a peer, from what is written on a stream: a write blocks while the line is busy. So the scheduler knows what it costs to
// send a task to a peer that lacks its files.
type speedMeter struct {
	report func(bytes int64, took time.Duration)

	mu                    sync.Mutex
	burstStart, lastWrite time.Time // of the writes that follow each other
	bytes                 int64     // after the first of them, which only fills buffers
}

const (
	// maxWriteGap is how long a stream may be quiet between two writes of one measurement.
	maxWriteGap = 20 * time.Millisecond
	// minSampleBytes is how many bytes measure a line, and maxSampleBytes how many are one measurement.
	minSampleBytes = 1 << 20
	maxSampleBytes = 16 << 20
)

// recordWrite takes in a write of so many bytes that took from from to to.
func (l *speedMeter) recordWrite(n int, from, to time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if from.Sub(l.lastWrite) > maxWriteGap || l.bytes >= maxSampleBytes {
		l.flushLocked()
		l.burstStart, l.lastWrite = to, to
		return
	}
	l.bytes += int64(n)
	l.lastWrite = to
}

// flushLocked reports a measurement. The caller has mu.
func (l *speedMeter) flushLocked() {
	if l.bytes >= minSampleBytes {
		l.report(l.bytes, l.lastWrite.Sub(l.burstStart))
	}
	l.bytes = 0
}

// flush is for when nothing more is written.
func (l *speedMeter) flush() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flushLocked()
}
