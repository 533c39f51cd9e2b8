package cost

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// functionStats holds the measured cost of one function, or of one program.
type functionStats struct {
	runTimesByPeer      []runTimeStats // the run time statistics on each peer, sorted by index in Model.peers
	overallRunTimes     runTimeStats   // the run time statistics over all peers, converted to a core of speed 1
	sumSquaresSize      float64        // discounted sum of squared deviations of log input size
	sumProductsSizeTime float64        // discounted sum of products of the deviations of log input size and log time
	meanResultBytes     float64        // discounted mean size of a result, in bytes
	resultSamples       float64        // number of samples in meanResultBytes
	coldStart           logCorrection  // logarithm of the factor by which the first run on a peer is slower
	lastPlacement       placement
	trialCredit         float64 // the credit that can be spent on trial runs on little-known peers; see explore.go
	lastLogInputSize    float64 // the logarithm of the input size at the last choice
	trial               trial
	trialCursor         int // the index in Model.peers at which the search for a peer to try continues

	// peerHealths is the record of unanswered calls for each node that was called, sorted by index in Model.peers.
	peerHealths        []*peerHealth
	choiceCount        uint64 // the number of times that a node was chosen for the function
	choicesAtLastProbe uint64 // choiceCount when a slow or silent node was last tested for recovery
	// probeCursor is the index in peerHealths at which the search for a node to test for recovery continues.
	probeCursor     int
	duplicateBudget duplicateBudget

	lastOutcomeAt time.Duration // when a call last ended on any node
}

const (
	defaultRunTime = 100 * time.Millisecond // run time assumed before the first sample
	// sizeExponentPrior is the assumed exponent b in time ∝ size^b: most functions take linear time.
	sizeExponentPrior       = 1.0
	sizeExponentPriorWeight = 2.0 // weight of sizeExponentPrior relative to sumSquaresSize
	sizeExponentDecay       = 0.99
	maxPeersPerFunction     = 1024 // the most peers with statistics per function; the least recently sampled is evicted
)

// sizeExponent returns the estimated exponent b in time ∝ size^b (0 for constant time, 1 for linear time), and its variance.
func (f *functionStats) sizeExponent() (b, doubt float64) {
	b = (f.sumProductsSizeTime + sizeExponentPriorWeight*sizeExponentPrior) / (f.sumSquaresSize + sizeExponentPriorWeight)
	return min(max(b, 0), 2), 0.25 * sizeExponentPriorWeight / (f.sumSquaresSize + sizeExponentPriorWeight)
}

// findRunTimeStats returns the function's run time statistics on a peer, or nil.
func (f *functionStats) findRunTimeStats(p *peerStats) *runTimeStats {
	k, ok := f.runTimeStatsIndex(p.slot)
	if !ok || f.runTimesByPeer[k].generation != p.generation {
		return nil
	}
	return &f.runTimesByPeer[k]
}

func (f *functionStats) runTimeStatsIndex(slot int32) (int, bool) {
	return slices.BinarySearchFunc(f.runTimesByPeer, slot, func(t runTimeStats, s int32) int { return cmp.Compare(t.slot, s) })
}

// ensureRunTimeStats returns the function's run time statistics on a peer, and creates them if needed.
func (f *functionStats) ensureRunTimeStats(p *peerStats) *runTimeStats {
	k, ok := f.runTimeStatsIndex(p.slot)
	switch {
	case ok && f.runTimesByPeer[k].generation == p.generation:
	case ok:
		f.runTimesByPeer[k] = runTimeStats{slot: p.slot, generation: p.generation}
	default:
		if len(f.runTimesByPeer) >= maxPeersPerFunction {
			f.evictOldestRunTimeStats()
			k, _ = f.runTimeStatsIndex(p.slot)
		}
		f.runTimesByPeer = slices.Insert(f.runTimesByPeer, k, runTimeStats{slot: p.slot, generation: p.generation})
	}
	return &f.runTimesByPeer[k]
}

// evictOldestRunTimeStats drops the run time statistics of the peer that has had no sample for the longest time.
func (f *functionStats) evictOldestRunTimeStats() {
	oldest := 0
	for k := range f.runTimesByPeer {
		if f.runTimesByPeer[k].lastSampleAt < f.runTimesByPeer[oldest].lastSampleAt {
			oldest = k
		}
	}
	f.runTimesByPeer = slices.Delete(f.runTimesByPeer, oldest, oldest+1)
}

// A Sample is the measured cost of one task of a function on a peer.
type Sample struct {
	In, Out int64         // input and result bytes, or −1 if unknown; In then defaults to that of the last choice
	Ran     time.Duration // run time, excluding queueing and transfers

	isExternal bool // the sample is of an external task, and says nothing about the speed of other functions
}

// learn adds a sample from a peer.
func (f *functionStats) learn(now time.Duration, p *peerStats, s Sample) {
	x, y := f.lastLogInputSize, logDuration(s.Ran)
	if s.In >= 0 {
		x = logSize(s.In)
	}
	f.finishTrial(p, float64(s.Ran))
	b, _ := f.sizeExponent()
	t := f.ensureRunTimeStats(p)
	if t.samples == 1 { // the first run includes one-time costs
		first := t.meanLogTime + b*(x-t.meanLogSize)
		f.coldStart.learn(max(first-y, 0))
		if first-y > minColdStartLogRatio {
			t.samples = 0
		}
	}
	began := now - s.Ran
	if began < t.lastUsualRunBegan {
		// The hardest inputs of a burst end last, one after another. The node is no slower if a later run was as usual.
		t.outlierStreak = min(t.outlierStreak, 0)
	}
	y = min(y, f.longestPlausibleLogTime(now, t, x))
	if t.samples >= 1 {
		dx, dy := x-t.meanLogSize, y-t.meanLogTime
		f.sumSquaresSize = sizeExponentDecay*f.sumSquaresSize + dx*dx
		f.sumProductsSizeTime = sizeExponentDecay*f.sumProductsSizeTime + dx*dy
		b, _ = f.sizeExponent() // otherwise the error of the old exponent would count as a spread of run times
	}
	t.learn(now, y, x, b)
	t.choicesAtLastSample = f.choiceCount
	if t.outlierStreak <= 0 {
		t.lastUsualRunBegan = max(t.lastUsualRunBegan, began)
	}
	if f.overallRunTimes.samples >= 1 && !s.isExternal {
		p.speedCorrection.learn(f.overallRunTimes.meanLogTime + b*(x-f.overallRunTimes.meanLogSize) - y - p.announcedLogSpeed)
	}
	f.overallRunTimes.learn(now, y+p.announcedLogSpeed, x, b)
	if s.Out >= 0 {
		f.resultSamples = min(f.resultSamples+1, maxEffectiveSamples)
		f.meanResultBytes += (float64(s.Out) - f.meanResultBytes) / f.resultSamples
	}
}

// minColdStartLogRatio is the logarithm of the factor (1.5) by which a first run must be slower than the second to be
// discarded as a cold start.
const minColdStartLogRatio = 0.4

// A taskProfile holds the peer-independent values for one function and input size. It is computed once per choice.
type taskProfile struct {
	fn                          *functionStats
	inputBytes                  int64 // the size of the whole input
	localFetchTime              Dist  // the time that this node needs to fetch the inputs that other nodes store
	logInputSize                float64
	sizeExponent                float64
	sizeExponentVariance        float64 // the variance of slope, the exponent in time ∝ size^slope
	referenceRunTime            float64 // run time in nanoseconds on a core of speed 1
	logRunTime                  float64 // logarithm of referenceRunTime
	varianceOfMean, runVariance float64 // variances of logRunTime: of its estimate, and of individual runs
	coldStartExtraFraction      float64 // extra time of a first run, as a fraction of the run time
	resultBytes                 float64 // bytes of the result
	// unsampledP90 is the 90th percentile of the run time, in nanoseconds, on a peer of speed 1 that has no samples. It
	// is indexed by the source of the peer's speed.
	unsampledP90         [len(speedVarianceBySource)]float64
	isRace               bool // the task is a call in a Race, so the model learns when it begins and ends
	hasSamples           bool
	maxLogSizeDelta      float64 // how far run times are extrapolated from the sampled input sizes, as a logarithm
	isSizeOutsideSamples bool    // the input size is further than maxLogSizeDelta from the sampled sizes
}

// maxLogSizeExtrapolation limits extrapolation to inputs within this log distance of the sampled sizes, or further if those
// sizes varied. Otherwise a function that has only seen a few bytes of parameters would be expected to take weeks on a
// file.
const maxLogSizeExtrapolation = 2.8 // the logarithm of a factor of 16

// clampedSizeDelta returns the log input size minus x, clamped to ±maxLogSizeDelta.
func (v *taskProfile) clampedSizeDelta(x float64) float64 {
	return min(max(v.logInputSize-x, -v.maxLogSizeDelta), v.maxLogSizeDelta)
}

func square(x float64) float64 { return x * x }

// newTaskProfile computes the taskProfile for a choice.
func (f *functionStats) newTaskProfile(now time.Duration, a *Ask) taskProfile {
	in := a.inputBytes()
	v := taskProfile{fn: f, inputBytes: in, logInputSize: logSize(in), runVariance: priorStdDev * priorStdDev, resultBytes: float64(a.Out)}
	if a.Out < 0 {
		v.resultBytes = f.meanResultBytes
	}
	v.sizeExponent, v.sizeExponentVariance = f.sizeExponent()
	v.maxLogSizeDelta = maxLogSizeExtrapolation + 2*math.Sqrt(f.sumSquaresSize)
	switch {
	case f.overallRunTimes.samples > 0:
		dx := v.clampedSizeDelta(f.overallRunTimes.meanLogSize)
		v.isSizeOutsideSamples = dx != v.logInputSize-f.overallRunTimes.meanLogSize
		v.logRunTime, v.hasSamples = f.overallRunTimes.meanLogTime+v.sizeExponent*dx, true
		v.varianceOfMean, v.runVariance = min(f.overallRunTimes.varianceOfMean(now), 0.25)+v.sizeExponentVariance*square(v.logInputSize-f.overallRunTimes.meanLogSize), f.overallRunTimes.variance()
	case a.Hint > 0:
		v.logRunTime, v.varianceOfMean = logDuration(a.Hint), 0.25
	default:
		v.logRunTime, v.varianceOfMean = math.Log(float64(defaultRunTime)), 1
	}
	v.referenceRunTime = math.Exp(v.logRunTime)
	for by, doubt := range speedVarianceBySource {
		v.unsampledP90[by] = logNormal(v.referenceRunTime, v.runVariance+v.varianceOfMean+doubt, 0).p90()
	}
	v.coldStartExtraFraction = math.Expm1(min(f.coldStart.value(), 3))
	return v
}

// p90LowerBound returns a cheap lower bound of the 90th percentile of the total time on p. If the function has not run
// on p, the bound is the 90th percentile of the run alone, since the other parts can only add to it. Otherwise it is
// the lowest possible mean, since a mean never exceeds the 90th percentile.
func (v *taskProfile) p90LowerBound(a *Ask, p *peerStats, t *runTimeStats) float64 {
	if t == nil {
		return v.unsampledP90[p.speedSource] * p.timeFactor
	}
	run := min(v.referenceRunTime*p.timeFactor, t.medianTime*(1+v.sizeExponent*v.clampedSizeDelta(t.meanLogSize))) // e^z ≥ 1+z; the estimate lies between the two
	if p.Self {
		return run
	}
	return run + float64(p.RTT) + float64(a.In)*p.uploadPace() + v.resultBytes*p.nanosPerByte
}

// runTime returns the function's estimated run time on p. t is its statistics on p, or nil.
func (v *taskProfile) runTime(now time.Duration, p *peerStats, t *runTimeStats) Dist {
	if t == nil {
		doubt := v.varianceOfMean + p.speedVariance
		return logNormal(v.referenceRunTime*p.timeFactor, v.runVariance+doubt, doubt)
	}
	dx := v.clampedSizeDelta(t.meanLogSize)
	prior, own := v.varianceOfMean+p.speedVariance, t.varianceOfMean(now)+v.sizeExponentVariance*square(v.logInputSize-t.meanLogSize)
	own = max(own, 1e-6)
	measured, guessed := t.meanLogTime+v.sizeExponent*dx, v.logRunTime-p.logSpeed
	// A guess that the samples contradict, as on a node with an accelerator, loses its weight.
	guessVariance := max(prior, square(measured-guessed))
	log := (guessVariance*measured + own*guessed) / (guessVariance + own)
	doubt := prior * own / (prior + own)
	return logNormal(math.Exp(log), t.variance()+doubt, doubt)
}

// A runTimeStats summarizes the run times of one function on one peer. It works with logarithms, because run times vary
// by factors. The environment is assumed to be piecewise stationary, that is, constant between abrupt changes (arXiv
// 2008.06302). Old samples therefore lose weight with time and with each new sample, two consecutive outliers in the
// same direction reset the track, and its variance grows while no samples arrive.
type runTimeStats struct {
	slot       int32  // the peer's index in Model.peers
	generation uint32 // tells the peer from others that have had the same index
	// outlierStreak is the number of consecutive outliers among the run times; the sign is their direction.
	outlierStreak            int8
	samples                  float64
	meanLogTime, meanLogSize float64 // discounted means of log run time and log input size
	medianTime               float64 // the median run time in nanoseconds, e^meanLogTime
	logVariance              float64 // discounted variance around meanLogTime
	lastSampleAt             time.Duration
	// lastOutcomeAt is when the last outcome with a run time arrived; 0 if run times were only inferred from total
	// times.
	lastOutcomeAt    time.Duration
	lastRunTime      float64 // the run time of one task in the last outcome, in nanoseconds
	unexplainedDelay unexplainedDelay

	logSlowdown         float64 // logarithm of the factor by which the run time exceeds its lowest level so far
	choicesAtLastSample uint64  // functionStats.choiceCount at the last sample

	lastUsualRunBegan time.Duration // the latest start of a run that was not unusually slow
}

const (
	maxEffectiveSamples    = 20.0 // the most samples that the run time statistics of a peer count as
	sampleHalfLife         = 10 * time.Minute
	priorStdDev            = 0.25 // prior standard deviation of log run time
	priorStdDevWeight      = 4.0  // weight of priorStdDev, in samples
	outlierStdDevs         = 2.5  // standard deviations that make a first outlier; the next needs only half
	outliersToReset        = 2    // consecutive outliers that reset a peer's run time statistics
	varianceDriftPerSecond = 4e-4 // growth of the log variance per second without a sample: a factor of 1.5 in 7 minutes
	maxDriftVariance       = 1.0
)

// learn adds a sample with log run time y and log input size x. slope is the result of functionStats.slope.
func (t *runTimeStats) learn(now time.Duration, y, x, slope float64) {
	if t.samples == 0 {
		t.samples, t.meanLogTime, t.meanLogSize, t.logVariance, t.outlierStreak, t.lastSampleAt, t.medianTime = 1, y, x, 0, 0, now, math.Exp(y)
		return
	}
	established := t.samples >= formerRunTimeWeight || t.logSlowdown > 0 // the first samples are too noisy to define a level
	t.samples = max(t.samples*math.Exp2(-float64(now-t.lastSampleAt)/float64(sampleHalfLife)), min(t.samples, formerRunTimeWeight))
	t.lastSampleAt = now
	r := (y - t.meanLogTime) - slope*(x-t.meanLogSize)
	if t.detectChange(r) {
		t.samples, t.logVariance, t.outlierStreak = 0.5, t.variance(), 0
	}
	t.samples = min(t.samples+1, maxEffectiveSamples)
	k := 1 / t.samples
	t.meanLogTime += k * (y - t.meanLogTime)
	t.meanLogSize += k * (x - t.meanLogSize)
	t.logVariance += k * (r*r*(1-k) - t.logVariance)
	t.medianTime = math.Exp(t.meanLogTime)
	if established {
		t.logSlowdown = max(0, t.logSlowdown+k*r)
	}
}

// detectChange records the residual r of a new sample and reports whether the latest samples contradict the statistics
// so far.
func (t *runTimeStats) detectChange(r float64) bool {
	side, bound := int8(sign(r)), outlierStdDevs
	if side*t.outlierStreak > 0 {
		bound = outlierStdDevs / 2 // the earlier outliers have already widened the variance
	}
	switch {
	case r*r < bound*bound*t.variance():
		t.outlierStreak = 0
	case side*t.outlierStreak > 0:
		t.outlierStreak += side
	default:
		t.outlierStreak = side
	}
	return t.outlierStreak >= outliersToReset || t.outlierStreak <= -outliersToReset
}

// variance returns the variance of individual log run times.
func (t *runTimeStats) variance() float64 {
	return (priorStdDev*priorStdDev*priorStdDevWeight + t.logVariance*t.samples) / (priorStdDevWeight + t.samples)
}

// varianceOfMean returns the variance of the estimated mean log run time, which grows while no samples arrive.
func (t *runTimeStats) varianceOfMean(now time.Duration) float64 {
	return t.variance()/t.samples + min(varianceDriftPerSecond*(now-t.lastSampleAt).Seconds(), maxDriftVariance)
}
