package transfer

import (
	"sync"
	"time"
)

// A fileLine measures how fast files travel to a peer, from what is written on a stream: a write blocks while the line is busy. So the scheduler knows what it costs to
// send a task to a peer that lacks its files.
type fileLine struct {
	tell func(bytes int64, took time.Duration)

	mu          sync.Mutex
	began, last time.Time // of the writes that follow each other
	bytes       int64     // after the first of them, which only fills buffers
}

const (
	// linePause is how long a stream may be quiet between two writes of one measurement.
	linePause = 20 * time.Millisecond
	// leastMeasured is how many bytes measure a line, and mostMeasured how many are one measurement.
	leastMeasured = 1 << 20
	mostMeasured  = 16 << 20
)

// wrote takes in a write of so many bytes that took from from to to.
func (l *fileLine) wrote(n int, from, to time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if from.Sub(l.last) > linePause || l.bytes >= mostMeasured {
		l.done()
		l.began, l.last = to, to
		return
	}
	l.bytes += int64(n)
	l.last = to
}

// done reports a measurement. The caller has mu.
func (l *fileLine) done() {
	if l.bytes >= leastMeasured {
		l.tell(l.bytes, l.last.Sub(l.began))
	}
	l.bytes = 0
}

// end is for when nothing more is written.
func (l *fileLine) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.done()
}
