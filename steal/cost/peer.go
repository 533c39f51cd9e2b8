package cost

import (
	"math"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// A Peer describes a member of the cluster: its announced properties, its distance and its load.
type Peer struct {
	ID        string
	Self      bool   // it is this node
	Away      string // why the peer cannot take tasks, such as "it does not answer"; empty if it can
	Machine   Machine
	Cores     int           // 0 if unknown
	Memory    int64         // bytes; 0 if unknown
	Has       []task.Supply // other resources
	Kinds     []task.Kind   // kinds of tasks that it accepts from other nodes; ignored for this node
	Labels    []string      // "key=value"
	Zone      string        // zone of the data sent to it; empty if not announced
	Knows     bool          // it has all the functions of this node
	Functions []uint32      // hashes of other functions that it has
	RTT       time.Duration // 0 if not measured
	Pace      Pace
	Load      Load
}

// A Load is the load that a member has announced. The older it is, the more uncertain the estimate.
type Load struct {
	Heard  bool
	Free   int           // cores without a task
	Queued time.Duration // core time of the waiting tasks
	At     time.Duration // time of the announcement, by this node's clock
}

// A peer is a Peer together with this node's measurements of it.
type peer struct {
	Peer
	slot int32
	born uint32 // generation of the slot, so that tracks of its earlier occupants are ignored

	announced float64 // logarithm of the speed it announced
	by        int     // source of that speed: byScore, byClock or byGuess
	pull      pull
	logSpeed  float64 // announced plus pull, as of the beginning of the choice
	slower    float64 // e^−logSpeed
	doubt     float64 // variance of logSpeed
	perByte   float64 // transfer time per byte, in nanoseconds
	waits     waits
	placed    float64       // nanoseconds of core time placed on the peer since its last announcement
	placedAt  time.Duration // when placed was last updated
	flying    int           // flights of all functions that have not ended
}

// become updates the peer's description. It keeps the previous load unless from has a newer one.
func (p *peer) become(from Peer) {
	if from.Load.Heard && from.Load.At > p.Load.At {
		p.waits.hear(from.Load, from.Cores)
		if from.Load.At > p.placedAt {
			p.placed = 0 // the new announcement includes the placed tasks
		}
	} else if p.Load.Heard {
		from.Load = p.Load
	}
	p.Peer = from
	speed, by := from.Machine.speed()
	p.announced, p.by, p.doubt = math.Log(speed), by, speedDoubt[by]
	p.settle()
	p.perByte = from.Pace.perByte()
}

// settle recomputes logSpeed and slower.
func (p *peer) settle() {
	p.logSpeed = p.announced + p.pull.of()
	p.slower = math.Exp(-p.logSpeed)
}

// way returns the time to transfer the given number of bytes to or from the peer, like Way.To but as a distribution.
func (p *peer) way(bytes float64) Dist {
	if p.Self {
		return Dist{}
	}
	rtt, sure := p.RTT, rttSpread
	if rtt <= 0 {
		rtt, sure = RTTGuess, rttGuessed
	}
	half := about(float64(rtt)/2, sure)
	sure = paceGuessed
	if p.Pace.Known() {
		sure = paceSpread
	}
	return half.Add(about(bytes*p.perByte, sure))
}

// Standard deviations of transfer times, as fractions of the mean.
const (
	rttSpread   = 0.3
	rttGuessed  = 1.0
	paceSpread  = 0.3
	paceGuessed = 0.8
)

// A Machine describes a member's cores, as the member announces them. Zero fields are unknown.
type Machine struct {
	Score float64 // calibration result; the Reference core scores 1
	MHz   float64 // highest clock rate of a core
	Wide  int     // width of the widest vector instructions, in bits
}

// Reference is the clock of the core that has speed 1.
const Reference = 3000 // MHz, with vectors of 256 bits

// Sources of a peer's announced speed, from most to least accurate. They index speedDoubt, the variance of the speed's
// logarithm.
const (
	byScore = iota // a calibration
	byClock        // the clock rate
	byGuess        // no information
)

var speedDoubt = [...]float64{byScore: 0.3 * 0.3, byClock: 0.5 * 0.5, byGuess: 0.7 * 0.7}

// speed returns the announced speed of a core relative to the reference, and its source. Individual functions may run
// faster or slower.
func (m Machine) speed() (times float64, by int) {
	switch {
	case m.Score > 0:
		return min(max(m.Score, 1.0/64), 64), byScore
	case m.MHz > 0:
		times = m.MHz / Reference
		if m.Wide > 0 {
			times *= math.Pow(float64(m.Wide)/256, 0.25) // most programs gain little from wide vectors
		}
		return min(max(times, 1.0/16), 16), byClock
	}
	return 1, byGuess
}

// A pull is a learnt logarithmic correction that is shrunk towards zero while it has few samples. A peer's pull is how
// much faster than announced it has been across all functions, and serves for functions that have not run on it. A
// function that has run on the peer uses its own track, because a single speed per peer is misleading (icecream#458).
type pull struct {
	n, mean float64
}

const pullMemory, pullPrior = 64, 4

func (p *pull) learn(off float64) {
	p.n = min(p.n+1, pullMemory)
	p.mean += (min(max(off, -3), 3) - p.mean) / p.n
}

// of returns the correction.
func (p *pull) of() float64 { return p.mean * p.n / (p.n + pullPrior) }

// logOf returns the logarithm of t in nanoseconds. It raises t to at least a microsecond, the resolution of clocks.
func logOf(t time.Duration) float64 { return math.Log(float64(max(t, time.Microsecond))) }

// logSize returns the logarithm of an input's size. Below a cache line the size makes no difference.
func logSize(bytes int64) float64 { return math.Log(float64(max(bytes, 64))) }

// The rest of this file estimates the wait for a core. A peer's announced load is exact only at the moment of the
// announcement. Afterwards the estimate moves towards the peer's usual queue (a mean-reverting walk) and its variance
// grows. A stale announcement never excludes a peer.

// waits holds the discounted mean and variance of the wait for a core on a peer.
type waits struct {
	n, mean, v float64
}

const (
	waitsMemory = 50
	stale       = 20 * time.Second // age at which the announcement and the usual queue have equal weight
	saidSpread  = 0.2              // relative error of the announced queue, which is itself an estimate
)

// hear adds an announced load.
func (w *waits) hear(l Load, cores int) {
	each := 0.0
	if l.Free <= 0 {
		each = float64(l.Queued) / float64(max(1, cores))
	}
	w.learn(each)
}

// learn adds a measured wait, in nanoseconds.
func (w *waits) learn(wait float64) {
	w.n = min(w.n+1, waitsMemory)
	d := wait - w.mean
	w.mean += d / w.n
	w.v += (d*d*(1-1/w.n) - w.v) / w.n
}

// queue returns the estimated wait on p for a task that takes run nanoseconds.
func (p *peer) queue(now time.Duration, run float64) Dist {
	usual, spread := p.usually(run)
	if !p.Load.Heard {
		return Dist{usual, spread, spread}
	}
	said := p.said(now, run)
	age := max(0, float64(now-p.Load.At))
	keep := float64(stale) / (float64(stale) + age)
	v := keep*said*said*saidSpread*saidSpread + (1-keep)*spread + keep*(1-keep)*(said-usual)*(said-usual)
	return Dist{keep*said + (1-keep)*usual, v, v}
}

// usually returns the mean and variance of the peer's usual wait, for use when there is no recent announcement.
func (p *peer) usually(run float64) (mean, variance float64) {
	const prior = 2.0
	w := &p.waits
	count := 1 / (prior + w.n)
	mean = (prior*run/4 + w.n*w.mean) * count
	variance = (prior*run*run/4 + w.n*w.v) * count
	return mean, variance + 2*w.mean*w.mean*count // a few equal samples do not prove a small variance
}

// said returns the wait implied by the peer's announced load and the tasks placed on it since.
func (p *peer) said(now time.Duration, run float64) float64 {
	cores := float64(max(1, p.Cores))
	placed := max(0, p.placed-cores*float64(now-p.placedAt))
	if free := float64(p.Load.Free) * run; p.Load.Free > 0 {
		if placed < free {
			return 0
		}
		return (placed - free + run) / cores
	}
	wait := (float64(p.Load.Queued) + placed) / cores
	return wait + float64(Ahead(time.Duration(run)))/cores
}

// place records that a task was sent to the peer, so that the next choice does not count on the same free core before
// the peer's next announcement.
func (p *peer) place(now time.Duration, run float64) {
	cores := float64(max(1, p.Cores))
	p.placed = max(0, p.placed-cores*float64(now-p.placedAt)) + run
	p.placedAt = now
}
