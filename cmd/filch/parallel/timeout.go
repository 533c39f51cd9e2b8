package parallel

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// A Timeout limits the run time of a command, either to a fixed time or to a percentage of the median run time of
// finished commands. The zero value sets no limit.
type Timeout struct {
	Fixed   time.Duration
	Percent float64
}

// ParseTimeout reads the argument of --timeout: a time in the syntax of ParseDuration, or N%.
func ParseTimeout(s string) (Timeout, error) {
	digits, percent := strings.CutSuffix(s, "%")
	if !percent {
		d, err := ParseDuration(s)
		if err == nil && d == 0 {
			err = fmt.Errorf("%q would stop every command immediately: give a longer time, or omit the flag for no limit", s)
		}
		return Timeout{Fixed: d}, err
	}
	n, err := strconv.ParseFloat(digits, 64)
	if err != nil || !(n > 0) || math.IsInf(n, 0) {
		return Timeout{}, fmt.Errorf("%q is not a valid percentage of the median run time: give one above zero, such as 200%%", s)
	}
	return Timeout{Percent: n}, nil
}

// minMedianSamples is the number of commands that must have ended before their median is used, as in GNU parallel.
const minMedianSamples = 3

// Limit returns the maximum run time of a command, given the run times in m. It returns 0 if there is no limit yet.
func (t Timeout) Limit(m *Median) time.Duration {
	if t.Percent == 0 {
		return t.Fixed
	}
	if m.Count() < minMedianSamples {
		return 0
	}
	limit := float64(m.Value()) * t.Percent / 100
	return max(smallestBucketRunTime, time.Duration(min(limit, float64(maxDuration))))
}

// A Median estimates the median of any number of durations in constant memory. It counts them in buckets that are 2%
// wide, so the result is accurate to 1%. The zero value is ready to use. It is not safe for concurrent use.
type Median struct {
	counts [bucketCount]uint32
	total  uint64
}

const (
	smallestBucketRunTime = 100 * time.Microsecond // shorter run times are rounded up to this; no process is faster
	logBucketWidth        = 0.0198026272961797     // math.Log(1.02), since each bucket of a Median is 2% wider than the last
	bucketCount           = 1550                   // log(maxDuration / smallestBucketRunTime) / logBucketWidth, rounded up
)

// Add records a duration.
func (m *Median) Add(d time.Duration) {
	m.counts[bucketOf(d)]++
	m.total++
}

// Count returns the number of durations that were added.
func (m *Median) Count() uint64 { return m.total }

// Value returns the median, or 0 if no duration was added.
func (m *Median) Value() time.Duration {
	var seen uint64
	for i, n := range m.counts {
		if seen += uint64(n); seen > 0 && seen*2 >= m.total {
			return time.Duration(float64(smallestBucketRunTime) * math.Exp((float64(i)+0.5)*logBucketWidth))
		}
	}
	return 0
}

func bucketOf(d time.Duration) int {
	if d <= smallestBucketRunTime {
		return 0
	}
	i := int(math.Log(float64(d)/float64(smallestBucketRunTime)) / logBucketWidth)
	return min(i, bucketCount-1)
}

// maxDuration is the longest accepted duration. A hundred years is practically forever, and far from overflowing
// time.Duration.
const maxDuration = 100 * 365 * 24 * time.Hour

// durationUnits maps the suffixes that ParseDuration accepts to their lengths.
var durationUnits = map[string]time.Duration{
	"": time.Second, "ms": time.Millisecond, "s": time.Second, "m": time.Minute, "h": time.Hour, "d": 24 * time.Hour,
}

// ParseDuration reads a time in the syntax of parallel's flags: seconds, with an optional fraction, or numbers
// with units (ms, s, m, h, d) one after another, such as 1m30s.
func ParseDuration(s string) (time.Duration, error) {
	var total float64
	for rest := s; ; {
		n := len(rest) - len(strings.TrimLeft(rest, ".0123456789"))
		number, err := strconv.ParseFloat(rest[:n], 64)
		if err != nil {
			return 0, invalidDurationError(s)
		}
		rest = rest[n:]
		n = len(rest) - len(strings.TrimLeft(rest, "dhms"))
		unit, ok := durationUnits[rest[:n]]
		if !ok || rest[:n] == "" && (rest != "" || strings.ContainsAny(s, "dhms")) {
			return 0, invalidDurationError(s)
		}
		total += number * float64(unit)
		if rest = rest[n:]; rest == "" {
			break
		}
	}
	if total > float64(maxDuration) {
		return 0, fmt.Errorf("%q is more than a hundred years", s)
	}
	return time.Duration(math.Round(total)), nil
}

func invalidDurationError(s string) error {
	return fmt.Errorf("%q is not a duration: give seconds (10, 0.5), or numbers with units (500ms, 90s, 1m30s, 2h, 1d)", s)
}
