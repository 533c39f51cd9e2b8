package sim

import (
	"math"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// A load is a job of the large simulation. The tasks of a bag exist from the beginning. Those of a tree spawn
// others when they end, with the node that ran them as home (one job per node, extended): the set of tasks does
// not depend on where they run.
type workload struct {
	name         string
	home         int32
	job          core.JobID
	mean         time.Duration
	sigma        float64
	n            uint64
	nice         int8
	tenant       string
	where        core.Where
	seeds        []uint64 // of a tree's tasks; a bag's are counted
	depth        []uint8
	tree         *taskTree
	commitCounts []uint8     // how often each was committed
	files        *inputFiles // that they read; nil: none

	submittedAt, finishedAt    time.Duration
	firstStartDelay, totalWait time.Duration // until the first start; of all starts together
	starts, committed          uint64
	running                    int // cores

	share      float64       // cores, as of the last check for starvation
	starvedFor time.Duration // how long it has been far below that share
}

// A tree is the same tree wherever its tasks run: a task's seed determines the number of its children. Numbers
// of children are geometric, as in the Unbalanced Tree Search benchmark, and end at a depth.
type taskTree struct {
	meanChildren float64
	maxDepth     uint8
	rootChildren int // children of the root
}

func splitMix64(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func unitFloat(x uint64) float64 { return (float64(x>>11) + 0.5) / (1 << 53) }

func (t *taskTree) childCount(seed uint64, depth uint8) int {
	if depth == 0 {
		return t.rootChildren
	}
	if depth >= t.maxDepth {
		return 0
	}
	q := t.meanChildren / (1 + t.meanChildren)
	return int(math.Log(unitFloat(splitMix64(seed^0xc41d))) / math.Log(q))
}

func childSeed(seed uint64, k int) uint64 { return splitMix64(seed + uint64(k)*0x2545f4914f6cdd1d) }

func (l *workload) seed(i uint64) uint64 {
	if l.tree != nil {
		return l.seeds[i]
	}
	return splitMix64(uint64(len(l.name))<<40 ^ i ^ uint64(l.home)<<48)
}

// lognormal returns a random time around mean.
func lognormal(seed uint64, mean time.Duration, sigma float64) time.Duration {
	a, b := unitFloat(splitMix64(seed^0xa)), unitFloat(splitMix64(seed^0xb))
	z := math.Sqrt(-2*math.Log(a)) * math.Cos(2*math.Pi*b)
	return time.Duration(float64(mean) * math.Exp(sigma*z-sigma*sigma/2))
}

func (l *workload) runTime(s core.Span) (sum time.Duration) {
	for i := s.Lo; i < s.Hi; i++ {
		sum += lognormal(l.seed(i), l.mean, l.sigma)
	}
	return sum
}

// totalWork returns the core time of all tasks, and that of the longest chain of them.
func (l *workload) totalWork() (sum, longest time.Duration, n uint64) {
	if l.tree == nil {
		for i := range l.n {
			t := lognormal(l.seed(i), l.mean, l.sigma)
			sum += t
			longest = max(longest, t)
		}
		return sum, longest, l.n
	}
	type at struct {
		seed  uint64
		depth uint8
		chain time.Duration
	}
	stack := []at{{l.seeds[0], 0, 0}}
	for len(stack) > 0 {
		x := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		t := lognormal(x.seed, l.mean, l.sigma)
		n++
		sum += t
		longest = max(longest, x.chain+t)
		for k := range l.tree.childCount(x.seed, x.depth) {
			stack = append(stack, at{childSeed(x.seed, k), x.depth + 1, x.chain + t})
		}
	}
	return sum, longest, n
}

// addBag plans a job of n independent tasks at a node and a time.
func (p *scaleWorld) addBag(name string, home int, at time.Duration, n uint64, mean time.Duration, sigma float64) *workload {
	l := &workload{name: name, home: int32(home), mean: mean, sigma: sigma, n: n}
	p.scheduleSubmit(l, at)
	return l
}

// addTree plans a tree with its root at a node.
func (p *scaleWorld) addTree(name string, home int, at time.Duration, t taskTree, mean time.Duration, sigma float64) *workload {
	l := &workload{name: name, home: int32(home), mean: mean, sigma: sigma, n: 1, tree: &t, seeds: []uint64{splitMix64(7)}, depth: []uint8{0}}
	p.scheduleSubmit(l, at)
	return l
}

func (p *scaleWorld) scheduleSubmit(l *workload, at time.Duration) {
	p.submissions = append(p.submissions, submission{l.home, l})
	p.queue.add(scaleEvent{at: at, kind: onSubmit, node: l.home, payload: int32(len(p.submissions) - 1)})
}

func (p *scaleWorld) submit(m *scaleNode, n int32, l *workload) {
	p.loads = append(p.loads, l)
	l.commitCounts = make([]uint8, l.n)
	l.submittedAt = p.now
	p.uncommitted += l.n
	m.uncommitted += l.n
	p.tasks += l.n
	if l.tree != nil && m.childJob == nil {
		m.childJob = l
	}
	// Within this step: a busy loop would delay it, and children may follow before that.
	p.handle(m, n, inboxItem{frame: -1, ev: core.Submit{Ref: uint64(len(p.loads) - 1), N: l.n, Terms: core.Terms{
		Name: l.name, Nice: l.nice, As: l.tenant, Where: l.where, Child: l.tree != nil && l.depth[0] > 0, Kind: task.KindFunc, InBytes: uint32(p.argBytes), OutBytes: uint32(p.resultBytes)}, Files: l.files.describeAll(l.n)}})
	p.scheduleTick(m, n)
	p.noticeSurplus(m, n)
}

func (p *scaleWorld) recordStart(n int32, l *workload, w *runningPiece, at time.Duration) {
	if l.starts == 0 {
		l.firstStartDelay = at - l.submittedAt
	}
	l.running++
	l.starts += w.Piece.Len()
	l.totalWait += (at - l.submittedAt) * time.Duration(w.Piece.Len())
	if n != l.home {
		p.remoteTasks += w.Piece.Len()
	}
	p.addBusyCore(at)
}

// recordEnd submits the children of a tree's task.
func (p *scaleWorld) recordEnd(m *scaleNode, n int32, w *runningPiece) {
	p.removeBusyCore()
	p.totalRunTime += w.duration
	l := p.loadByJob[w.Piece.Job]
	if l.running--; l.tree == nil {
		return
	}
	for i := w.Piece.Lo; i < w.Piece.Hi; i++ {
		kids := l.tree.childCount(l.seeds[i], l.depth[i])
		if kids == 0 {
			continue
		}
		t := m.childJob
		if t == nil {
			t = &workload{name: l.name, home: n, mean: l.mean, sigma: l.sigma, tree: l.tree}
			m.childJob = t
		}
		from := t.n
		for k := range kids {
			t.seeds = append(t.seeds, childSeed(l.seeds[i], k))
			t.depth = append(t.depth, l.depth[i]+1)
		}
		t.n += uint64(kids)
		if from == 0 {
			p.submit(m, n, t)
			continue
		}
		t.commitCounts = append(t.commitCounts, make([]uint8, kids)...)
		p.uncommitted += uint64(kids)
		m.uncommitted += uint64(kids)
		p.tasks += uint64(kids)
		p.enqueue(m, n, inboxItem{frame: -1, ev: core.Extend{Job: t.job, N: uint64(kids)}})
	}
}

// checkCommit checks that each task is committed once.
func (p *scaleWorld) checkCommit(m *scaleNode, n int32, e core.Commit) {
	l := p.loadByJob[e.Piece.Job]
	if l == nil || l.home != n || e.State != task.Done {
		p.fail("commit: %v %v at %s", e.Piece, e.State, m.id)
		return
	}
	for i := e.Piece.Lo; i < e.Piece.Hi; i++ {
		if l.commitCounts[i]++; l.commitCounts[i] != 1 {
			p.fail("once: task %d of %v is committed again", i, l.job)
		}
	}
	l.committed += e.Piece.Len()
	l.finishedAt = p.now
	p.uncommitted -= e.Piece.Len()
	m.uncommitted -= e.Piece.Len()
}
