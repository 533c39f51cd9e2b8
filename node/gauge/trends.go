package gauge

import (
	"math"
	"slices"
	"time"
)

// This file follows the load and the disk over time.

const (
	// Step is the time of one value in the history of the load, and Steps how many there are at most.
	Step  = 20 * time.Second
	Steps = 30
)

// Loads is the history of a node's load. The zero value begins at time 0.
type Loads struct {
	at   time.Duration // up to which it is recorded
	sum  float64       // of the present step: share of the cores, times seconds
	past []uint8
}

// Add records that tasks held a share of the cores, from 0 to 1, from the last call until now.
func (l *Loads) Add(now time.Duration, share float64) {
	l.at = max(l.at, now-Steps*Step)
	for l.at < now {
		end := l.at.Truncate(Step) + Step
		l.sum += min(max(share, 0), 1) * (min(end, now) - l.at).Seconds()
		if l.at = min(end, now); l.at == end {
			l.past, l.sum = append(l.past[max(0, len(l.past)-(Steps-2)):], uint8(math.Round(10*l.sum/Step.Seconds()))), 0
		}
	}
}

// Past returns a copy for Reading.Past.
func (l *Loads) Past() []uint8 { return slices.Clone(l.past) }

// History returns the load in percent, by Step, up to the present of a reading that is so old. Since then it was as the reading says.
func (r *Reading) History(age time.Duration) []int {
	all := make([]int, 0, 2*Steps)
	for _, tens := range r.Past {
		all = append(all, 10*int(tens))
	}
	for range min(max(age, 0)/Step+1, Steps) {
		all = append(all, r.Busy)
	}
	return all[max(0, len(all)-Steps):]
}

const (
	diskLooks = 11 // that are kept, a minute apart
	leastLook = 4  // so that one large file is no trend
)

// A Disk follows the free space of one. The zero value is ready.
type Disk struct{ looks []diskLook }

type diskLook struct {
	at   time.Duration
	free int64
}

// Add records the free bytes, and returns Reading.FullIn: by the median of what was used up in each of the last minutes.
func (d *Disk) Add(now time.Duration, free int64) (fullIn time.Duration) {
	if n := len(d.looks); n == 0 || now-d.looks[n-1].at >= time.Minute {
		d.looks = append(d.looks[max(0, n+1-diskLooks):], diskLook{now, free})
	}
	if len(d.looks) < leastLook {
		return 0
	}
	var paces []float64 // bytes a minute
	for k, l := range d.looks[1:] {
		paces = append(paces, float64(d.looks[k].free-l.free)/(l.at-d.looks[k].at).Minutes())
	}
	slices.Sort(paces)
	// Files that come and go use up nothing in the end.
	first := d.looks[0]
	pace := min(paces[(len(paces)-1)/2], float64(first.free-free)/(now-first.at).Minutes())
	if pace <= 0 || float64(free)/pace > 24*60 {
		return 0
	}
	return time.Duration(max(1, float64(free)/pace)) * time.Minute
}

// Filling reports whether the disk needs attention: less than 5 % and 20 GiB are free, or it is full within six hours.
func (r *Reading) Filling() bool {
	return r.DiskFree < min(r.DiskSize/20, 20<<30) || r.FullIn > 0 && r.FullIn <= 6*time.Hour
}
