package cost

import (
	"math/bits"
	"time"
)

// A Way describes the network link between two nodes. Both Decide and stealing derive transfer times from it.
type Way struct {
	RTT  time.Duration
	Pace Pace
}

// To returns the time to send a task with an input of the given size: half a round trip plus the transfer.
func (w Way) To(bytes int64) time.Duration { return w.RTT/2 + w.Pace.Of(bytes) }

// Back returns the time to send back an outcome of the given size. To and Back together include one round trip.
func (w Way) Back(bytes int64) time.Duration { return w.RTT/2 + w.Pace.Of(bytes) }

// Ahead returns the expected wait for a core when all cores are busy with tasks of duration each and no other task is
// waiting: half a task.
func Ahead(each time.Duration) time.Duration { return each / 2 }

// RTTGuess is the round trip that is assumed before the first measurement: that of a local network.
const RTTGuess = time.Millisecond

// A Pace is the measured time per byte of transfers to or from a peer, weighted towards recent transfers. The zero Pace
// has no measurements.
type Pace struct {
	bytes int64
	took  time.Duration
}

// defaultPace is the pace assumed before the first measurement: 100 MiB/s, as on a shared gigabit link. It has the
// weight of a 4 MiB transfer.
var defaultPace = Pace{4 << 20, 40 * time.Millisecond}

const (
	paceHalfLifeBytes = 32 << 20 // bytes after which earlier measurements count half
	// maxPaceDeviation is the largest factor by which one transfer may differ from the estimate. Larger deviations are
	// clamped, so that a single stall does not make a link look slow.
	maxPaceDeviation = 8
)

// Known reports whether there is a measurement.
func (p Pace) Known() bool { return p.bytes > 0 }

// Learn adds one transfer.
func (p *Pace) Learn(bytes int64, took time.Duration) {
	if bytes <= 0 || took < 0 {
		return
	}
	if p.bytes == 0 {
		*p = defaultPace
	}
	bytes = min(bytes, paceHalfLifeBytes)
	believed := p.Of(bytes)
	p.took += min(max(took, believed/maxPaceDeviation, 1), maxPaceDeviation*believed+1)
	p.bytes += bytes
	if p.bytes > paceHalfLifeBytes {
		p.bytes, p.took = p.bytes/2, p.took/2
	}
}

// Of returns the time to transfer the given number of bytes.
func (p Pace) Of(bytes int64) time.Duration {
	if p.bytes == 0 {
		p = defaultPace
	}
	hi, lo := bits.Mul64(uint64(min(max(bytes, 0), 1<<32)), uint64(p.took))
	if hi >= uint64(p.bytes) {
		return time.Hour // slower than any useful transfer
	}
	ns, _ := bits.Div64(hi, lo, uint64(p.bytes))
	return time.Duration(min(ns, uint64(time.Hour)))
}

// nanosPerByte returns the time per byte, in nanoseconds.
func (p Pace) nanosPerByte() float64 {
	if p.bytes == 0 {
		p = defaultPace
	}
	return float64(p.took) / float64(p.bytes)
}
