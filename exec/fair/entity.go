package fair

import (
	"iter"
	"time"
)

// creditSlices limits the credit that an entity keeps from a period in which it could not use its share. It is measured
// in slices at the entity's own weight. Any positive limit keeps such an entity first in line for as much as it can
// use, and a small limit stops it from monopolising the machine when it can suddenly use more.
const creditSlices = 4

// An entity is a job or a group: the unit of fairness at one level of the tree.
type entity struct {
	q      *Queue
	parent *Group // nil for the root
	weight int64
	v      int64 // virtual runtime: nanoseconds × unit ÷ weight, compared by difference
	pos    int   // index in the parent's heap; -1 if not queued
	out    int   // outstanding turns of the job, or of all jobs below the group
	away   bool  // not queued and without outstanding turns; v keeps its last value
	want   bool  // jobs only: has work for another turn
	capped bool  // jobs only: listed in some Group.capped
	paused int32 // jobs only: number of paused turns; see Pause
	credit int64 // ≤ 0: how far v was below the floor when the entity went away
	group  *Group
	job    *Job
}

func (e *entity) setup(q *Queue, parent *Group, weight int64) {
	e.q, e.parent, e.weight = q, parent, max(1, weight)
	e.pos = -1
	e.away = true
	if parent != nil {
		// A new entity starts one slice in debt. Otherwise a stream of one-task jobs, each starting at the floor, would
		// starve all other jobs.
		e.v = parent.floor + e.virtual(int64(q.slice))
	}
}

// virtual converts nanoseconds of service into virtual time, ns × unit ÷ weight. It works in two parts because the
// plain product overflows for a turn of 104 days.
func (e *entity) virtual(ns int64) int64 { return ns/e.weight*unit + ns%e.weight*unit/e.weight }

// charge charges e and all groups above it for ns of service.
func (e *entity) charge(ns int64) { e.settle(0, ns) }

// settle replaces a charge of paid with a charge of used, in e and all groups above it. The two are converted
// separately, so that the refund is exact to the nanosecond.
func (e *entity) settle(paid, used int64) {
	for ; e.parent != nil; e = &e.parent.entity {
		e.v += e.virtual(used) - e.virtual(paid)
		if e.pos >= 0 {
			e.parent.fix(e.pos)
		}
	}
}

// enqueue adds e and the groups above it to their parents' heaps. It also restores lag: an entity that was away returns
// with no more credit than it left with, and its absence counts towards paying off its debt.
func (e *entity) enqueue() {
	p := e.parent
	if p == nil || e.pos >= 0 {
		return
	}
	if e.away {
		e.stay()
	} else if least := p.floor - e.virtual(creditSlices*int64(e.q.slice)); e.v-least < 0 {
		e.v = least
	}
	p.push(e)
	if e.job != nil {
		e.q.queued++
	}
	p.enqueue()
}

// stay marks e and the groups above it as no longer away, and restores their lag.
func (e *entity) stay() {
	for ; e.parent != nil && e.away; e = &e.parent.entity {
		e.away = false
		e.parent.present += e.weight
		if back := e.parent.floor + e.credit; e.v-back < 0 {
			e.v = back
		}
	}
}

// dequeue takes e out of its parent's heap, and then each group above it that has an empty heap.
func (e *entity) dequeue() {
	p := e.parent
	if p == nil || e.pos < 0 {
		return
	}
	p.remove(e.pos)
	if e.job != nil {
		e.q.queued--
	}
	if len(p.heap) == 0 {
		p.dequeue()
	}
}

// leave marks e and the groups above it as away and saves their lag, stopping at the first that is queued or has
// outstanding turns.
func (e *entity) leave() {
	for ; e.parent != nil && e.pos < 0 && e.out == 0 && !e.away; e = &e.parent.entity {
		e.away = true
		e.parent.present -= e.weight
		bound := e.virtual(creditSlices * int64(e.q.slice))
		e.credit = min(0, max(e.v-e.parent.floor, -bound))
	}
}

// addOut adds n to the outstanding turns of e and of all groups above it.
func (e *entity) addOut(n int) {
	for ; e.parent != nil; e = &e.parent.entity {
		e.out += n
	}
}

// A Group is a set of jobs and groups that divide the group's share among themselves. Tenants are groups.
type Group struct {
	entity
	heap    []*entity // binary min-heap by v
	floor   int64     // v of the child most recently chosen as the least; never decreases
	present int64     // total weight of the children that are not away

	name   string            // path from the root, if Child created the group
	named  map[string]*Group // subgroups created by Child
	share  Share             // minimum and ceiling; see SetShare
	min    []int64           // share.Min, scaled down to fit the capacity
	held   []int64           // amount of each resource held by turns below the group
	capped []*Job            // jobs dequeued because another turn would exceed this group's ceiling
}

// NewGroup makes a group in g with a weight (1024 is nice 0).
func (g *Group) NewGroup(weight int64) *Group {
	child := new(Group)
	child.init(g.q, g, weight)
	return child
}

// SetWeight changes the weight of the group; earlier charges stay.
func (g *Group) SetWeight(weight int64) {
	if g.parent != nil && !g.away {
		g.parent.present += max(1, weight) - g.weight
	}
	g.weight = max(1, weight)
}

func (g *Group) init(q *Queue, parent *Group, weight int64) {
	g.setup(q, parent, weight)
	g.entity.group = g
}

// first returns the queued child with the least v and raises the floor to it.
func (g *Group) first() *entity {
	e := g.heap[0]
	g.raise(e.v)
	return e
}

func (g *Group) raise(v int64) {
	if v-g.floor > 0 {
		g.floor = v
	}
}

// least reports whether no queued entity is further behind than e and the groups above it, and if so raises the
// floors to them.
func (e *entity) least() bool {
	for x := e; x.parent != nil; x = &x.parent.entity {
		if h := x.parent.heap; len(h) > 0 && h[0].v-x.v < 0 {
			return false
		}
	}
	for x := e; x.parent != nil; x = &x.parent.entity {
		x.parent.raise(x.v)
	}
	return true
}

// A Job is a leaf of the tree: it takes turns. All of its methods need the queue's lock.
type Job struct {
	entity
	limit int      // maximum outstanding turns; 0 means no limit
	needs *[]int64 // resources held by each turn, or nil; a pointer so that a Job fits in two cache lines
	usual int64    // nanoseconds that one of its tasks usually takes
	used  int64    // total nanoseconds used by settled turns
	Owner any      // the caller's reference to the job; the queue does not read it
}

// NewJob creates a job in g with the given weight (1024 is nice 0) and at most limit outstanding turns. A limit of 0
// means no limit.
func (g *Group) NewJob(weight int64, limit int) *Job {
	j := &Job{limit: limit}
	j.setup(g.q, g, weight)
	j.entity.job = j
	return j
}

// SetWant sets whether the job has work that one more turn could take.
func (j *Job) SetWant(want bool) {
	j.want = want
	j.refresh()
}

// Service returns the slot time of all turns of the job that were settled.
func (j *Job) Service() time.Duration { return time.Duration(j.used) }

// Levels yields one pair for the job and then for each enclosing group below the root. The first value is the fraction
// of its parent's service that the entity is entitled to. The second holds the entity's outstanding turns and the total
// of its siblings'. Levels yields nothing while the job is away.
func (j *Job) Levels() iter.Seq2[float64, [2]int] {
	return func(yield func(float64, [2]int) bool) {
		for e := &j.entity; e.parent != nil && !j.away; e = &e.parent.entity {
			all := e.parent.out
			if e.parent.parent == nil {
				all = e.q.turns
			}
			if !yield(float64(e.weight)/float64(e.parent.present), [2]int{e.out, all - e.out}) {
				return
			}
		}
	}
}

// Queued reports whether the job waits for a turn.
func (j *Job) Queued() bool { return j.pos >= 0 }

// Want returns the last value of SetWant.
func (j *Job) Want() bool { return j.want }

// SetUsual sets the typical duration of the job's tasks. Each turn is charged at least that much in advance.
func (j *Job) SetUsual(d time.Duration) { j.usual = int64(d) }

// TurnsOut returns the number of the job's outstanding turns.
func (j *Job) TurnsOut() int { return j.out }

// refresh queues or dequeues the job according to want, out and limit.
func (j *Job) refresh() {
	if j.want && !j.capped && (j.limit == 0 || j.out < j.limit) {
		j.enqueue()
		return
	}
	j.dequeue()
	j.leave()
}

// The heap is implemented by hand because container/heap boxes every element and calls through an interface, and every
// turn uses the heap while the caller holds its lock.

func (g *Group) push(e *entity) {
	e.pos = len(g.heap)
	g.heap = append(g.heap, e)
	g.up(e.pos)
}

func (g *Group) remove(i int) {
	last := len(g.heap) - 1
	e := g.heap[i]
	g.swap(i, last)
	g.heap[last] = nil
	g.heap = g.heap[:last]
	e.pos = -1
	if i < last {
		g.fix(i)
	}
}

// fix restores the order after the v of element i has changed.
func (g *Group) fix(i int) {
	if !g.down(i) {
		g.up(i)
	}
}

func (g *Group) less(i, j int) bool { return g.heap[i].v-g.heap[j].v < 0 }

func (g *Group) swap(i, j int) {
	h := g.heap
	h[i], h[j] = h[j], h[i]
	h[i].pos, h[j].pos = i, j
}

func (g *Group) up(i int) {
	for i > 0 {
		parent := (i - 1) / 2
		if !g.less(i, parent) {
			return
		}
		g.swap(i, parent)
		i = parent
	}
}

func (g *Group) down(i int) bool {
	start := i
	for {
		child := 2*i + 1
		if child >= len(g.heap) {
			break
		}
		if r := child + 1; r < len(g.heap) && g.less(r, child) {
			child = r
		}
		if !g.less(child, i) {
			break
		}
		g.swap(i, child)
		i = child
	}
	return i > start
}
