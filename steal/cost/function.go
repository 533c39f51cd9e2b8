package cost

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// A function is the measured cost of one function, or of one program.
type function struct {
	tracks []track // sorted by peer slot
	usual  track   // over all peers, converted to a core of speed 1
	sxx    float64 // discounted sum of squared deviations of log input size
	sxy    float64 // discounted sum of products of the deviations of log input size and log time
	out    float64 // discounted mean size of a result, in bytes
	outs   float64 // number of samples in out
	cold   pull    // logarithm of the factor by which the first run on a peer is slower
	stay   stay
	credit float64 // for trials; see explore.go
	asked  float64 // log input size of the last choice
	trial  trial
	looked int32 // slot up to which newcomers were searched for

	healths    []*health // of the nodes that calls were sent to, sorted by peer slot
	choices    uint64    // number of choices so far
	probed     uint64    // choices at the last probe
	nextProbe  int       // index in healths at which the search for a probe continues
	duplicates budget
}

const (
	guess      = 100 * time.Millisecond // run time assumed before the first sample
	slopePrior = 1.0                    // most functions read their input once, in linear time
	slopeCount = 2.0                    // weight of slopePrior relative to sxx
	slopeFade  = 0.99
	maxTracks  = 1024 // peers per function; the least recently sampled track is evicted
)

// slope returns the estimated exponent b in time ∝ size^b (0 for constant time, 1 for linear time), and its variance.
func (f *function) slope() (b, doubt float64) {
	b = (f.sxy + slopeCount*slopePrior) / (f.sxx + slopeCount)
	return min(max(b, 0), 2), 0.25 * slopeCount / (f.sxx + slopeCount)
}

// find returns the function's track at a peer, or nil.
func (f *function) find(p *peer) *track {
	k, ok := f.at(p.slot)
	if !ok || f.tracks[k].born != p.born {
		return nil
	}
	return &f.tracks[k]
}

func (f *function) at(slot int32) (int, bool) {
	return slices.BinarySearchFunc(f.tracks, slot, func(t track, s int32) int { return cmp.Compare(t.peer, s) })
}

// track returns the function's track at a peer, and creates it if needed.
func (f *function) track(p *peer) *track {
	k, ok := f.at(p.slot)
	switch {
	case ok && f.tracks[k].born == p.born:
	case ok:
		f.tracks[k] = track{peer: p.slot, born: p.born}
	default:
		if len(f.tracks) >= maxTracks {
			f.forget()
			k, _ = f.at(p.slot)
		}
		f.tracks = slices.Insert(f.tracks, k, track{peer: p.slot, born: p.born})
	}
	return &f.tracks[k]
}

// forget drops the track that has had no sample for the longest time.
func (f *function) forget() {
	oldest := 0
	for k := range f.tracks {
		if f.tracks[k].last < f.tracks[oldest].last {
			oldest = k
		}
	}
	f.tracks = slices.Delete(f.tracks, oldest, oldest+1)
}

// A Sample is the measured cost of one task of a function on a peer.
type Sample struct {
	In, Out int64         // input and result bytes, or −1 if unknown; In then defaults to that of the last choice
	Ran     time.Duration // run time, excluding queueing and transfers
}

// learn adds a sample from a peer.
func (f *function) learn(now time.Duration, p *peer, s Sample) {
	x, y := f.asked, logOf(s.Ran)
	if s.In >= 0 {
		x = logSize(s.In)
	}
	f.tried(p, float64(s.Ran))
	b, _ := f.slope()
	t := f.track(p)
	if t.n == 1 { // the first run includes one-time costs
		first := t.y + b*(x-t.x)
		f.cold.learn(max(first-y, 0))
		if first-y > coldClear {
			t.n = 0
		}
	}
	if t.n >= 1 {
		dx, dy := x-t.x, y-t.y
		f.sxx = slopeFade*f.sxx + dx*dx
		f.sxy = slopeFade*f.sxy + dx*dy
	}
	t.learn(now, y, x, b)
	t.choices = f.choices
	if f.usual.n >= 1 {
		p.pull.learn(f.usual.y + b*(x-f.usual.x) - y - p.announced)
	}
	f.usual.learn(now, y+p.announced, x, b)
	if s.Out >= 0 {
		f.outs = min(f.outs+1, memory)
		f.out += (float64(s.Out) - f.out) / f.outs
	}
}

// coldClear is the logarithm of the factor (1.5) by which a first run must be slower than the second to be discarded as
// a cold start.
const coldClear = 0.4

// A view holds the peer-independent values for one function and input size. It is computed once per choice.
type view struct {
	f           *function
	x           float64
	slope       float64
	size        float64 // variance of slope
	usual       float64 // nanoseconds on a core of speed 1
	log         float64 // logarithm of usual
	doubt, vary float64 // variances of log: of its estimate, and of individual runs
	cold        float64 // extra time of a first run, as a fraction of the run time
	out         float64 // bytes of the result
	// least is the 90th percentile of the run time, in nanoseconds, on a peer of speed 1 that has no samples. It is
	// indexed by the source of the peer's speed.
	least [len(speedDoubt)]float64
	known bool
	reach float64 // how far the slope is extrapolated from the sampled input sizes, as a logarithm
	guess bool    // the input size is beyond reach
}

// reach limits extrapolation to inputs within this log distance of the sampled sizes, or further if those sizes varied.
// Otherwise a function that has only seen a few bytes of parameters would be expected to take weeks on a file.
const reach = 2.8 // a factor of 16

// from returns the log input size minus x, clamped to the reach.
func (v *view) from(x float64) float64 { return min(max(v.x-x, -v.reach), v.reach) }

func square(x float64) float64 { return x * x }

// see computes the view for a choice.
func (f *function) see(now time.Duration, a *Ask) view {
	v := view{f: f, x: logSize(a.In), vary: spread * spread, out: float64(a.Out)}
	if a.Out < 0 {
		v.out = f.out
	}
	v.slope, v.size = f.slope()
	v.reach = reach + 2*math.Sqrt(f.sxx)
	switch {
	case f.usual.n > 0:
		dx := v.from(f.usual.x)
		v.guess = dx != v.x-f.usual.x
		v.log, v.known = f.usual.y+v.slope*dx, true
		v.doubt, v.vary = min(f.usual.doubt(now), 0.25)+v.size*square(v.x-f.usual.x), f.usual.variance()
	case a.Hint > 0:
		v.log, v.doubt = logOf(a.Hint), 0.25
	default:
		v.log, v.doubt = math.Log(float64(guess)), 1
	}
	v.usual = math.Exp(v.log)
	for by, doubt := range speedDoubt {
		v.least[by] = logNormal(v.usual, v.vary+v.doubt+doubt, 0).p90()
	}
	v.cold = math.Expm1(min(f.cold.of(), 3))
	return v
}

// floor returns a cheap lower bound of the 90th percentile of the total time on p. If the function has not run on p,
// the bound is the 90th percentile of the run alone, since the other parts can only add to it. Otherwise it is the
// lowest possible mean, since a mean never exceeds the 90th percentile.
func (v *view) floor(a *Ask, p *peer, t *track) float64 {
	if t == nil {
		return v.least[p.by] * p.slower
	}
	run := min(v.usual*p.slower, t.mid*(1+v.slope*v.from(t.x))) // e^z ≥ 1+z; the estimate lies between the two
	if p.Self {
		return run
	}
	return run + float64(p.RTT) + (float64(a.In)+v.out)*p.perByte
}

// run returns the function's estimated run time on p. t is its track for p, or nil.
func (v *view) run(now time.Duration, p *peer, t *track) Dist {
	if t == nil {
		doubt := v.doubt + p.doubt
		return logNormal(v.usual*p.slower, v.vary+doubt, doubt)
	}
	dx := v.from(t.x)
	prior, own := v.doubt+p.doubt, t.doubt(now)+v.size*square(v.x-t.x)
	own = max(own, 1e-6)
	log := (prior*(t.y+v.slope*dx) + own*(v.log-p.logSpeed)) / (prior + own)
	doubt := prior * own / (prior + own)
	return logNormal(math.Exp(log), t.variance()+doubt, doubt)
}

// A track summarizes the run times of one function on one peer. It works with logarithms, because run times vary by
// factors. The environment is assumed to be piecewise stationary, that is, constant between abrupt changes (arXiv
// 2008.06302). Old samples therefore lose weight with time and with each new sample, two consecutive surprises
// (outliers) in the same direction reset the track, and its variance grows while no samples arrive.
type track struct {
	peer int32  // slot
	born uint32 // generation of the slot
	side int8   // number of consecutive surprises; the sign is their direction
	n    float64
	y, x float64 // discounted means of log run time and log input size
	mid  float64 // e^y
	v    float64 // discounted variance around y
	last time.Duration
	seen time.Duration // when the last outcome with a run time arrived; 0 if all times were inferred from reports
	ran  float64       // run time of one task in that outcome, in nanoseconds
	toll toll

	slowed  float64 // logarithm of the factor by which the run time exceeds its lowest level so far
	choices uint64  // function.choices at the last sample
}

const (
	memory      = 20.0 // maximum effective number of samples
	halfLife    = 10 * time.Minute
	spread      = 0.25 // prior standard deviation of log run time
	spreadCount = 4.0  // weight of spread, in samples
	surprise    = 2.5  // standard deviations that make a first surprise; the next needs only half
	inARow      = 2    // surprises that reset the track
	drift       = 4e-4 // growth of the log variance per second without a sample: a factor of 1.5 in 7 minutes
	maxDrift    = 1.0
)

// learn adds a sample with log run time y and log input size x. slope is the result of function.slope.
func (t *track) learn(now time.Duration, y, x, slope float64) {
	if t.n == 0 {
		t.n, t.y, t.x, t.v, t.side, t.last, t.mid = 1, y, x, 0, 0, now, math.Exp(y)
		return
	}
	established := t.n >= formerCount || t.slowed > 0 // the first samples are too noisy to define a level
	t.n = max(t.n*math.Exp2(-float64(now-t.last)/float64(halfLife)), 0.25)
	t.last = now
	r := (y - t.y) - slope*(x-t.x)
	if t.surprised(r) {
		t.n, t.v, t.side = 0.5, t.variance(), 0
	}
	t.n = min(t.n+1, memory)
	k := 1 / t.n
	t.y += k * (y - t.y)
	t.x += k * (x - t.x)
	t.v += k * (r*r*(1-k) - t.v)
	t.mid = math.Exp(t.y)
	if established {
		t.slowed = max(0, t.slowed+k*r)
	}
}

// surprised records the residual r of a new sample and reports whether the latest samples contradict the track.
func (t *track) surprised(r float64) bool {
	side, bound := int8(sign(r)), surprise
	if side*t.side > 0 {
		bound = surprise / 2 // the earlier surprises have already widened the variance
	}
	switch {
	case r*r < bound*bound*t.variance():
		t.side = 0
	case side*t.side > 0:
		t.side += side
	default:
		t.side = side
	}
	return t.side >= inARow || t.side <= -inARow
}

// variance returns the variance of individual log run times.
func (t *track) variance() float64 {
	return (spread*spread*spreadCount + t.v*t.n) / (spreadCount + t.n)
}

// doubt returns the variance of the mean.
func (t *track) doubt(now time.Duration) float64 {
	return t.variance()/t.n + min(drift*(now-t.last).Seconds(), maxDrift)
}
