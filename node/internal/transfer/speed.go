package transfer

import (
	"sync"
	"time"
)

// A speedMeter measures the throughput to a peer by timing the writes on a stream, which block while the link is busy.
// The scheduler uses the samples to estimate the cost of sending a task to a peer that lacks its files.
type speedMeter struct {
	report func(bytes int64, took time.Duration)

	mu                    sync.Mutex
	burstStart, lastWrite time.Time // when the first and the latest write of the current sample ended
	bytes                 int64     // bytes in the sample, except for the first write, which only fills buffers
}

const (
	// maxWriteGap is the longest pause between two writes of the same sample.
	maxWriteGap = 20 * time.Millisecond
	// A measurement of the speed is reported only if it covers minSampleBytes. A new measurement begins after
	// maxSampleBytes.
	minSampleBytes = 1 << 20
	maxSampleBytes = 16 << 20
	// On a slow link, a measurement is complete after slowSampleTime, provided that it covers minSlowSampleBytes.
	slowSampleTime, minSlowSampleBytes = 250 * time.Millisecond, 128 << 10
)

// recordWrite records a write of n bytes that began at from and ended at to.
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
	if took := to.Sub(l.burstStart); took >= slowSampleTime && l.bytes >= minSlowSampleBytes {
		l.report(l.bytes, took)
		l.burstStart, l.bytes = to, 0
	}
}

// flushLocked reports the current sample if it is large enough, and resets it. The caller must hold l.mu.
func (l *speedMeter) flushLocked() {
	if l.bytes >= minSampleBytes {
		l.report(l.bytes, l.lastWrite.Sub(l.burstStart))
	}
	l.bytes = 0
}

// flush reports the final sample when the stream is closed.
func (l *speedMeter) flush() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flushLocked()
}
