package gauge

import (
	"cmp"
	"hash/crc32"
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/steal/core"
)

const (
	maxTimes   = 3  // jobs in a Reading
	maxTimed   = 64 // jobs that a Timer tracks
	leastTimed = 5  // pieces that a job needs before its times are announced
	timedFor   = 24 * time.Hour
	// leastRan is the minimum mean duration of a job's pieces. Shorter pieces mostly measure process startup, which
	// differs between a run and a node.
	leastRan = 20 * time.Millisecond
	// memory caps the number of pieces in the moving averages, so that they reveal a node that becomes slow.
	memory = 1000

	perLog    = 256  // units of Times per factor of e
	mostDoubt = 0.25 // standard error of a speed's logarithm above which the speed is unknown
	slowBy    = 1.5
)

// Times summarizes how long the tasks of one job took on a node.
type Times struct {
	Job   uint32 // a hash of the job's ID
	Mean  uint16 // mean natural logarithm of the durations in nanoseconds, in units of 1/256
	Doubt uint8  // standard error of Mean, in units of 1/256
}

// A Timer tracks how long the tasks of recent jobs take. The zero value is ready to use. Its methods must not be called
// concurrently.
type Timer struct {
	jobs map[core.JobID]*timed
	last *timed
}

type timed struct {
	id                     core.JobID
	at                     time.Duration // time of the latest piece
	n, mean, variance, ran float64       // ran is the mean duration of whole pieces, in seconds
}

// Add records that the given number of a job's tasks are done, and that together they took the time ran.
func (t *Timer) Add(now time.Duration, id core.JobID, tasks uint64, ran time.Duration) {
	if tasks == 0 || ran <= 0 {
		return
	}
	if t.last == nil || t.last.id != id {
		t.last = t.timedOf(id)
	}
	j := t.last
	j.at, j.n = now, min(j.n+1, memory)
	off := math.Log(max(1, float64(ran)/float64(tasks))) - j.mean
	j.mean += off / j.n
	j.variance += (off*off*(1-1/j.n) - j.variance) / j.n
	j.ran += (ran.Seconds() - j.ran) / j.n
}

func (t *Timer) timedOf(id core.JobID) *timed {
	if j := t.jobs[id]; j != nil {
		return j
	}
	if t.jobs == nil {
		t.jobs = make(map[core.JobID]*timed)
	}
	if len(t.jobs) >= maxTimed { // evict jobs with few samples first, such as runs of a single command
		var drop *timed
		for _, j := range t.jobs {
			if drop == nil || cmp.Or(cmp.Compare(min(j.n, leastTimed), min(drop.n, leastTimed)), cmp.Compare(j.at, drop.at)) < 0 {
				drop = j
			}
		}
		delete(t.jobs, drop.id)
	}
	t.jobs[id] = &timed{id: id}
	return t.jobs[id]
}

// Times returns the times of the most recent jobs, for a Reading. It includes at most one of the node's own jobs,
// because other nodes may not run such jobs at all.
func (t *Timer) Times(now time.Duration, self core.PeerID) (all []Times) {
	var latest []*timed
	for _, j := range t.jobs {
		if j.n >= leastTimed && j.ran >= leastRan.Seconds() && now-j.at < timedFor {
			latest = append(latest, j)
		}
	}
	slices.SortFunc(latest, func(a, b *timed) int { return cmp.Or(cmp.Compare(b.at, a.at), cmp.Compare(a.id.Seq, b.id.Seq)) })
	own := false
	for _, j := range latest {
		if len(all) == maxTimes || own && j.id.Home == self {
			continue
		}
		own = own || j.id.Home == self
		// A few equal samples do not prove that the variance is zero, so assume one more sample that is off by 0.5.
		doubt := math.Sqrt((j.variance + 0.25/j.n) / (j.n - 1))
		all = append(all, Times{crc32.ChecksumIEEE([]byte(j.id.String())), uint16(j.mean * perLog), uint8(min(math.Ceil(doubt*perLog), math.MaxUint8))})
	}
	slices.SortFunc(all, func(a, b Times) int { return cmp.Compare(a.Job, b.Job) })
	return all
}

// alikeTimes reports whether a and b cover identical jobs, with means within about 10 % and similar standard errors.
func alikeTimes(a, b []Times) bool {
	return slices.EqualFunc(a, b, func(a, b Times) bool {
		return a.Job == b.Job && !apart(int(a.Mean), int(b.Mean), perLog/10) && !apart(int(a.Doubt), int(b.Doubt), max(int(b.Doubt)/2, perLog/32))
	})
}

// A Speed compares a member with the other members. The zero value means unknown.
type Speed struct {
	Factor float64 // at 0.5, tasks take twice as long on this member
	Slow   bool    // tasks take at least 1.5 times as long, by at least three standard errors
}

// Speeds compares each member with the median of the other members, over the jobs that it shares with any of them.
// members holds each member's Times.
func Speeds(members [][]Times) []Speed {
	type entry struct {
		Times
		member int
	}
	byJob := make(map[uint32][]entry)
	for m, times := range members {
		for _, t := range times {
			byJob[t.Job] = append(byJob[t.Job], entry{t, m})
		}
	}
	sums, weights := make([]float64, len(members)), make([]float64, len(members))
	for _, all := range byJob {
		// A member may have run only the long tasks, which agree with each other. Use the median error of all members
		// as a lower bound, since it shows how much the tasks really differ.
		slices.SortFunc(all, func(a, b entry) int { return cmp.Compare(a.Doubt, b.Doubt) })
		usual := all[len(all)/2].Doubt
		slices.SortFunc(all, func(a, b entry) int { return cmp.Or(cmp.Compare(a.Mean, b.Mean), a.member-b.member) })
		for k := 0; k < len(all) && len(all) > 1; k++ {
			other := func(i int) entry { // indexes all without element k
				if i >= k {
					i++
				}
				return all[i]
			}
			e, low, high := all[k], other((len(all)-2)/2), other((len(all)-1)/2)
			weight := 1 / max(square(max(e.Doubt, usual))+square(max(low.Doubt, high.Doubt)), 1e-4)
			sums[e.member] += weight * ((float64(low.Mean)+float64(high.Mean))/2 - float64(e.Mean)) / perLog
			weights[e.member] += weight
		}
	}
	speeds := make([]Speed, len(members))
	for m, weight := range weights {
		if doubt := 1 / math.Sqrt(weight); doubt <= mostDoubt {
			log := sums[m] / weight
			speeds[m] = Speed{math.Exp(log), -log >= max(math.Log(slowBy), 3*doubt)}
		}
	}
	return speeds
}

// square converts a Times.Doubt to a variance.
func square(doubt uint8) float64 { return float64(doubt) * float64(doubt) / (perLog * perLog) }
