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
	maxTimed   = 64 // jobs that a Timer follows
	leastTimed = 5  // pieces of a job, before their times are announced
	timedFor   = 24 * time.Hour
	// leastRan is how long pieces have to take: shorter ones show how a process is started, which differs between a run and a node.
	leastRan = 20 * time.Millisecond
	// memory is how many pieces count at most, so that a node that becomes slow shows it.
	memory = 1000

	perLog    = 256  // units of Times in a factor of e
	mostDoubt = 0.25 // standard error of a speed, as a logarithm, beyond which it is not known
	slowBy    = 1.5
)

// Times is how long the tasks of a job took at a node.
type Times struct {
	Job   uint32 // a hash of its ID
	Mean  uint16 // of the logarithms of their nanoseconds, in 1/256
	Doubt uint8  // the standard error of Mean, likewise
}

// A Timer follows how long the tasks of the latest jobs take. The zero value is ready. Its methods must not be called concurrently.
type Timer struct {
	jobs map[core.JobID]*timed
	last *timed
}

type timed struct {
	id                     core.JobID
	at                     time.Duration // of the latest piece
	n, mean, variance, ran float64       // ran is the mean of whole pieces, in seconds
}

// Add records that some tasks of a job are done, which ran so long together.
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
	if len(t.jobs) >= maxTimed { // runs of one command do not push out the jobs that have something to say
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

// Times returns those of the latest jobs, for a Reading. At most one has this node as its home: other nodes may not run such jobs at all.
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
		// A few equal times do not prove that all are equal: one more counts that is off by half.
		doubt := math.Sqrt((j.variance + 0.25/j.n) / (j.n - 1))
		all = append(all, Times{crc32.ChecksumIEEE([]byte(j.id.String())), uint16(j.mean * perLog), uint8(min(math.Ceil(doubt*perLog), math.MaxUint8))})
	}
	slices.SortFunc(all, func(a, b Times) int { return cmp.Compare(a.Job, b.Job) })
	return all
}

// alikeTimes reports whether both are of the same jobs, differ by less than a tenth, and are about as sure.
func alikeTimes(a, b []Times) bool {
	return slices.EqualFunc(a, b, func(a, b Times) bool {
		return a.Job == b.Job && !apart(int(a.Mean), int(b.Mean), perLog/10) && !apart(int(a.Doubt), int(b.Doubt), max(int(b.Doubt)/2, perLog/32))
	})
}

// A Speed compares a member with the others. The zero value is: not known.
type Speed struct {
	Factor float64 // 0.5: tasks take twice as long there
	Slow   bool    // they take at least 1.5 times as long, by more than three standard errors
}

// Speeds compares each member with the median of the others, over the jobs that it shares with any. members has the Times of each.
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
		// A member may have had only the long tasks, which agree with each other. The others show how much tasks differ.
		slices.SortFunc(all, func(a, b entry) int { return cmp.Compare(a.Doubt, b.Doubt) })
		usual := all[len(all)/2].Doubt
		slices.SortFunc(all, func(a, b entry) int { return cmp.Or(cmp.Compare(a.Mean, b.Mean), a.member-b.member) })
		for k := 0; k < len(all) && len(all) > 1; k++ {
			other := func(i int) entry { // of all without the kth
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

// square returns a variance from a Times.Doubt.
func square(doubt uint8) float64 { return float64(doubt) * float64(doubt) / (perLog * perLog) }
