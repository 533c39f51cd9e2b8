package sim

import (
	"container/heap"
	"fmt"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// scaleStats holds the counters of one large simulation.
type scaleStats struct {
	steps, datagramsSent, dials, streams uint64
	frames                               [16]uint64 // indexed by messageKind
	grants, stolen                       [numLevels]uint64
	bytes                                [numLevels]uint64
	tasks, remoteTasks                   uint64
	submitted                            int
	totalRunTime                         time.Duration

	longestStarved time.Duration

	busyCores   int
	firstBusyAt [3]time.Duration // when 50 %, 90 % and 99 % of the cores were first busy
	lastBusyAt  [3]time.Duration // when these shares of the cores were last busy

	directHolders map[int32]struct{} // nodes that got a grant directly from the first workload's home
}

// messageNames holds the names of the messages, indexed by messageKind.
var messageNames = [...]string{"hello", "beat", "page", "report", "offer", "withdraw", "ack", "grant", "recorded", "nowork", "news", "refused", "other"}

func messageKind(m core.Message) int {
	switch m.(type) {
	case core.Hello:
		return 0
	case core.Beat:
		return 1
	case core.Page:
		return 2
	case core.Report:
		return 3
	case core.Offer:
		return 4
	case core.Withdraw:
		return 5
	case core.Ack:
		return 6
	case core.Grant:
		return 7
	case core.Recorded:
		return 8
	case core.NoWork:
		return 9
	case core.News:
		return 10
	case core.Refused:
		return 11
	}
	return 12
}

func (p *scaleWorld) countFrame(m core.Message, from, to int32, level, size int) {
	p.frames[messageKind(m)]++
	p.bytes[level] += uint64(size)
	if g, ok := m.(core.Grant); ok {
		p.grants[level]++
		if len(p.loads) > 0 && p.loads[0].home == from {
			p.directHolders[to] = struct{}{}
		}
		for k := range g.Parts {
			p.stolen[level] += g.Parts[k].Len()
		}
	}
}

var busyThresholds = [...]float64{0.5, 0.9, 0.99}

func (p *scaleWorld) coresAt(share float64) int { return int(share * float64(len(p.nodes)*p.cores)) }

func (p *scaleWorld) addBusyCore(at time.Duration) {
	p.busyCores++
	for k, share := range busyThresholds {
		if p.firstBusyAt[k] == 0 && p.busyCores >= p.coresAt(share) {
			p.firstBusyAt[k] = at
		}
	}
}

func (p *scaleWorld) removeBusyCore() {
	for k, share := range busyThresholds {
		if p.busyCores == p.coresAt(share) {
			p.lastBusyAt[k] = p.now
		}
	}
	p.busyCores--
}

// listScheduleTime returns the makespan under a central list scheduler that has no latency and starts the oldest task
// first. No scheduler is much faster unless it knows the run times in advance.
func (l *workload) listScheduleTime(cores int) time.Duration {
	type at struct {
		seed  uint64
		depth uint8
	}
	now, busy, ready, next := time.Duration(0), make(taskEndHeap, 0, cores), []at{}, uint64(0)
	if l.tree != nil {
		ready = append(ready, at{l.seeds[0], 0})
	}
	for {
		for len(busy) < cores {
			x := at{}
			switch {
			case l.tree == nil && next < l.n:
				x.seed = l.seed(next)
				next++
			case len(ready) > 0:
				x, ready = ready[0], ready[1:]
			}
			if x.seed == 0 { // no task has seed 0
				break
			}
			heap.Push(&busy, taskEnd{now + lognormal(x.seed, l.mean, l.sigma), x.seed, x.depth})
		}
		if len(busy) == 0 {
			return now
		}
		e := heap.Pop(&busy).(taskEnd)
		now = e.at
		if l.tree != nil {
			for k := range l.tree.childCount(e.seed, e.depth) {
				ready = append(ready, at{childSeed(e.seed, k), e.depth + 1})
			}
		}
	}
}

// A taskEnd is a running task in listScheduleTime, with the time at which it ends.
type taskEnd struct {
	at    time.Duration
	seed  uint64
	depth uint8
}

type taskEndHeap []taskEnd

func (m taskEndHeap) Len() int           { return len(m) }
func (m taskEndHeap) Less(i, j int) bool { return m[i].at < m[j].at }
func (m taskEndHeap) Swap(i, j int)      { m[i], m[j] = m[j], m[i] }
func (m *taskEndHeap) Push(x any)        { *m = append(*m, x.(taskEnd)) }
func (m *taskEndHeap) Pop() any {
	last := len(*m) - 1
	x := (*m)[last]
	*m = (*m)[:last]
	return x
}

func formatPercent(part, whole uint64) string {
	if whole == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f%%", 100*float64(part)/float64(whole))
}
