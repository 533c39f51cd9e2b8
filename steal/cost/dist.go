package cost

import (
	"math"
	"time"
)

// A Dist is an estimated distribution of a duration: its mean, the variance of individual durations, and the variance
// of the estimated mean. Add sums consecutive durations. Quantiles come from the log-normal distribution with the same
// mean and variance (the Fenton-Wilkinson approximation of sums). The zero Dist is a duration of zero.
type Dist struct {
	Mean  float64 // the mean duration, in nanoseconds
	Var   float64 // variance of individual durations, including Doubt, in nanoseconds squared
	Doubt float64 // variance of the estimated mean; at most Var
}

// uncertainDist returns a Dist with mean ns and standard deviation share*ns. All of its variance is Doubt.
func uncertainDist(ns, share float64) Dist {
	v := ns * ns * share * share
	return Dist{ns, v, v}
}

// logNormal returns the Dist with the given median. variance and doubt are variances of the duration's logarithm.
func logNormal(median, variance, doubt float64) Dist {
	variance = min(variance, maxLogVar)
	mean := median * (1 + variance/2*(1+variance/4)) // e^(variance/2), to the third term
	square := mean * mean
	grow := variance * (1 + variance/2*(1+variance/3)) // e^variance − 1
	return Dist{mean, square * grow, square * grow * min(1, doubt/max(variance, 1e-12))}
}

// maxLogVar caps the variance of a logarithm. An estimate that may be off by more than a factor of nine in either
// direction is useless.
const maxLogVar = 1.5

// Add returns the distribution of the sum of d and e.
func (d Dist) Add(e Dist) Dist {
	return Dist{d.Mean + e.Mean, d.Var + e.Var, d.Doubt + e.Doubt}
}

// times returns the distribution of a multiple of d.
func (d Dist) times(factor float64) Dist {
	return Dist{factor * d.Mean, factor * factor * d.Var, factor * factor * d.Doubt}
}

// z90 is the normal distribution's 90th percentile.
const z90 = 1.2815515655446004

// logVar converts v, a variance of d, into the variance of the logarithm.
func (d Dist) logVar(v float64) float64 {
	if d.Mean <= 0 {
		return 0
	}
	return math.Log1p(min(v/(d.Mean*d.Mean), 64)) // capped to the range of p90RatioTable, where P90 is at least Mean
}

// P50 returns the median.
func (d Dist) P50() time.Duration { return toDuration(d.Mean * math.Exp(-d.logVar(d.Var)/2)) }

// P90 returns the 90th percentile.
func (d Dist) P90() time.Duration { return toDuration(d.p90()) }

// Sooner returns the probability that d is shorter than e on average. It compares the two means, not two individual
// durations.
func (d Dist) Sooner(e Dist) float64 {
	if d.Mean <= 0 || e.Mean <= 0 {
		return 0.5 + 0.5*float64(sign(e.Mean-d.Mean))
	}
	vd, ve := d.logVar(d.Doubt), e.logVar(e.Doubt)
	by := math.Log(e.Mean) - ve/2 - math.Log(d.Mean) + vd/2
	return normalCDF(by / math.Sqrt(max(vd+ve, 1e-9)))
}

// normalCDF is the standard normal distribution function.
func normalCDF(z float64) float64 { return 0.5 * math.Erfc(-z/math.Sqrt2) }

func sign(x float64) int {
	switch {
	case x > 0:
		return 1
	case x < 0:
		return -1
	}
	return 0
}

// toDuration converts nanoseconds to a Duration, saturating on overflow.
func toDuration(ns float64) time.Duration {
	if ns >= math.MaxInt64 {
		return math.MaxInt64
	}
	return time.Duration(ns)
}

// p90RatioTable maps the squared coefficient of variation of a log-normal distribution to the ratio of its 90th
// percentile to its mean. It is precomputed because a choice among a thousand peers needs a thousand of these values.
// The table has a few entries per doubling, and interpolation is accurate to one part in a thousand.
var p90RatioTable = func() (table [tableOctaves*tableStepsPerOctave + 1]float64) {
	for k := range table {
		s := math.Log1p(math.Exp2(float64(k)/tableStepsPerOctave) * tableLowestValue * tableSpacingRatio(k))
		table[k] = math.Exp(z90*math.Sqrt(s) - s/2)
	}
	return table
}()

const (
	tableStepBits       = 3
	tableStepsPerOctave = 1 << tableStepBits
	tableOctaves        = 24
	tableLowestValue    = 1.0 / (1 << 17)
)

// tableSpacingRatio returns the ratio of the k-th table position to the position on a logarithmic scale. They differ
// because entries are spaced linearly within each doubling.
func tableSpacingRatio(k int) float64 {
	even := 1 + float64(k%tableStepsPerOctave)/tableStepsPerOctave
	return even / math.Exp2(float64(k%tableStepsPerOctave)/tableStepsPerOctave)
}

// p90 returns the 90th percentile in nanoseconds.
func (d Dist) p90() float64 {
	if d.Mean <= 0 {
		return 0
	}
	square := d.Var / (d.Mean * d.Mean)
	if square < tableLowestValue {
		return d.Mean * (1 + z90*math.Sqrt(square))
	}
	bits := math.Float64bits(square) - math.Float64bits(tableLowestValue)
	k := bits >> (52 - tableStepBits)
	if k >= tableOctaves*tableStepsPerOctave {
		return d.Mean * p90RatioTable[tableOctaves*tableStepsPerOctave]
	}
	part := float64(bits&(1<<(52-tableStepBits)-1)) / (1 << (52 - tableStepBits))
	return d.Mean * (p90RatioTable[k] + part*(p90RatioTable[k+1]-p90RatioTable[k]))
}
