package speed

import "math"

// An Estimate is the speed of a node's cores.
type Estimate struct {
	Log      float64 // the natural logarithm of the speed; only differences between nodes have a meaning
	Variance float64 // the variance of Log
	Measured bool    // the estimate rests on several tasks, and later tasks have not kept contradicting it
}

// A Timing says how much longer tasks took on a node than comparable tasks took on a reference node.
type Timing struct {
	Log      float64 // the natural logarithm of the ratio of the run times
	Variance float64 // the variance of Log
	Single   bool    // the timing rests on one task
}

const (
	// announcedVariance is the variance of a speed that a node has measured with its brief benchmark.
	announcedVariance = 0.2 * 0.2
	// overratedShare is the assumed share of nodes that are much slower than their benchmark says, for example because
	// of a slow disk, and overratedVariance is the variance of their speeds.
	overratedShare, overratedVariance = 0.1, 1.0
	// minOverrating is the logarithm of how much slower a node must seem before it may count as overrated.
	minOverrating = math.Ln2
	// measuredVariance is the variance below which an estimate counts as measured.
	measuredVariance = announcedVariance / 2
	// doubtVariance is what an odd task adds to the variance of a measured speed. After three, the next one counts.
	doubtVariance = announcedVariance / 3
	// surprise is the squared number of standard errors beyond which chance does not explain a timing.
	surprise = 6
	// minGap is the logarithm of the smallest ratio at which one node counts as faster than another, about 1.2.
	minGap = 0.18
	// gapErrors is the number of standard errors by which one node must lead in order to count as faster. Announced
	// speeds must thus differ by a factor of 1.5.
	gapErrors = 1.45
	// maxLog bounds the logarithm of any speed.
	maxLog = 8
)

// Unknown is the estimate for a node about which nothing is assumed.
var Unknown = Estimate{Variance: 100 * maxLog}

// Announced returns the estimate for a node that has announced a speed, in thousandths of a reference core's speed.
func Announced(thousandths int) Estimate {
	return Estimate{Log: math.Log(float64(max(thousandths, 1)) / 1000), Variance: announcedVariance}
}

// Refine returns the estimate after a timing that compares the node with a reference node.
func (e Estimate) Refine(reference Estimate, t Timing) Estimate {
	miss := reference.Log - t.Log - e.Log
	expected := t.Variance
	if e.Measured {
		expected += e.Variance
	}
	surprising := miss*miss > surprise*expected
	if surprising && t.Single && e.Measured {
		e.Variance += doubtVariance
		e.Measured = e.Variance < announcedVariance
		return e
	}
	if surprising {
		e.Variance = max(e.Variance, surprise*miss*miss)
	} else if miss < -minOverrating && !e.Measured && t.isPrecise() {
		e.Variance += e.chanceOfOverrating(miss, t) * overratedVariance
	}
	weight := e.Variance / (e.Variance + t.Variance)
	e.Log = min(max(e.Log+weight*miss, -maxLog), maxLog)
	e.Variance = min(weight*t.Variance, e.Variance)
	e.Measured = e.Measured || surprising && !t.Single || e.Variance < measuredVariance
	return e
}

// isPrecise reports whether the timing can tell a node that is overrated from one that has got large tasks.
func (t Timing) isPrecise() bool { return !t.Single && t.Variance < overratedVariance/2 }

// chanceOfOverrating returns the probability that a node is much slower than its unmeasured estimate, after a timing
// that has missed the estimate by miss. It applies Bayes' rule to two normal distributions.
func (e Estimate) chanceOfOverrating(miss float64, t Timing) float64 {
	density := func(variance float64) float64 { return math.Exp(-miss*miss/(2*variance)) / math.Sqrt(variance) }
	overrated := overratedShare * density(overratedVariance+t.Variance)
	accurate := (1 - overratedShare) * density(e.Variance+t.Variance)
	return overrated / (overrated + accurate)
}

// IsInDoubt reports whether another task could well change the estimate.
func (e Estimate) IsInDoubt() bool { return !e.Measured || e.Variance >= doubtVariance }

// Doubt returns how far the Log of a measured speed may be off because its tasks were few or unequal. It is 0 for a speed
// that is well known, and for one that was never measured.
func (e Estimate) Doubt() float64 {
	if !e.Measured {
		return 0
	}
	return math.Sqrt(max(0, e.Variance-measuredVariance))
}

// FasterThan reports whether the node is clearly faster than another.
func (e Estimate) FasterThan(other Estimate) bool {
	gap := e.Log - other.Log
	return gap > minGap && gap*gap > gapErrors*gapErrors*(e.Variance+other.Variance)
}

// Factor returns the speed itself.
func (e Estimate) Factor() float64 { return math.Exp(e.Log) }
