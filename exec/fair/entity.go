package fair

import (
	"iter"
	"time"
)

// maxCreditSlices limits the credit that a job or group (entity) keeps from a period in which it could not use its
// share. It is measured in slices at the entity's own weight. Any positive limit keeps such an entity first in line for
// as much as it can use, and a small limit stops it from monopolising the machine when it can suddenly use more.
const maxCreditSlices = 4

// An entity is a job or a group: the unit of fairness at one level of the tree.
type entity struct {
	parent           *Group // the enclosing group; nil for the root
	weight           int64
	vruntime         int64  // virtual runtime: nanoseconds × defaultWeight ÷ weight, compared by difference
	prepaidNanos     int64  // the charges for unsettled turns, which vruntime includes
	heapIndex        int32  // index in the parent's heap; -1 if not queued
	serial           uint32 // the order of creation, which breaks ties; compared by difference
	turnsOut         int    // turns taken and not yet settled by the job, or by all jobs below the group
	inactive         bool   // inactive: not queued and without unsettled turns; vruntime keeps its last value
	wantsTurn        bool   // the job has work for another turn; unused for groups
	blockedByCeiling bool   // the job is blocked by a ceiling and listed in a Group.cappedJobs; unused for groups
	pausedTurns      int32  // number of the job's paused turns (see Pause); unused for groups
	savedLag         int64  // how far vruntime was below the parent's minVruntime on becoming inactive; ≤ 0
	group            *Group
	job              *Job
}

func (e *entity) setup(q *Queue, parent *Group, weight int64) {
	e.parent, e.weight = parent, max(1, weight)
	q.lastSerial++
	e.heapIndex, e.serial = -1, q.lastSerial
	e.inactive = true
	if parent != nil {
		// A new job or group starts one slice in debt. Otherwise a stream of one-task jobs, each starting at the
		// group's minVruntime, would starve all other jobs.
		e.vruntime = parent.minVruntime + e.toVruntime(int64(q.slice))
	}
}

// toVruntime converts nanoseconds of service into virtual time, ns × defaultWeight ÷ weight. It works in two parts
// because the plain product overflows for a turn of 104 days.
func (e *entity) toVruntime(ns int64) int64 {
	return ns/e.weight*defaultWeight + ns%e.weight*defaultWeight/e.weight
}

// Reweigh changes the weight of a job or group. Its debt is converted as if it had arisen under the new weight,
// as in Linux, so that a job which was light need not first work off the large debt that its few turns have caused.
func (e *entity) Reweigh(weight int64) {
	p, weight := e.parent, max(1, weight)
	if !e.inactive {
		p.activeWeight += weight - e.weight
	}
	if debt := e.vruntime - p.minVruntime; debt > 0 {
		e.vruntime = p.minVruntime + int64(float64(debt)*float64(e.weight)/float64(weight))
	}
	e.weight, p.heaviestQueued = weight, max(p.heaviestQueued, weight)
	if e.heapIndex >= 0 {
		p.fix(int(e.heapIndex))
	}
}

// charge charges e and all groups above it in advance for ns nanoseconds on a worker.
func (e *entity) charge(ns int64) { e.settle(-ns, 0) }

// settle replaces a charge of paid with a charge of used, in e and all groups above it. The two are converted
// separately, so that the refund is exact to the nanosecond.
func (e *entity) settle(paid, used int64) {
	for ; e.parent != nil; e = &e.parent.entity {
		e.vruntime += e.toVruntime(used) - e.toVruntime(paid)
		e.prepaidNanos -= paid
		if e.heapIndex >= 0 {
			e.parent.fix(int(e.heapIndex))
		}
	}
}

// enqueue adds e and the groups above it to their parents' heaps. It also restores lag: a job or group that was
// inactive (away) returns with no more credit than it left with, and its absence counts towards paying off its debt.
func (e *entity) enqueue() {
	p := e.parent
	if p == nil || e.heapIndex >= 0 {
		return
	}
	if e.inactive {
		e.markActive()
	} else if least := p.minVruntime - e.toVruntime(maxCreditSlices*int64(p.q.slice)); e.vruntime-least < 0 {
		e.vruntime = least
	}
	p.push(e)
	if e.job != nil {
		p.q.queuedJobs++
	}
	p.enqueue()
}

// markActive marks e and the groups above it as active, and restores their lag.
func (e *entity) markActive() {
	for ; e.parent != nil && e.inactive; e = &e.parent.entity {
		e.inactive = false
		e.parent.activeWeight += e.weight
		if back := e.parent.minVruntime + e.savedLag; e.vruntime-back < 0 {
			e.vruntime = back
		}
	}
}

// dequeue takes e out of its parent's heap, and then each group above it that has an empty heap.
func (e *entity) dequeue() {
	p := e.parent
	if p == nil || e.heapIndex < 0 {
		return
	}
	p.remove(int(e.heapIndex))
	if e.job != nil {
		p.q.queuedJobs--
	}
	if len(p.heap) == 0 {
		p.dequeue()
	}
}

// markInactive marks e and the groups above it as inactive (away) and saves their lag, stopping at the first that is queued
// or has outstanding turns.
func (e *entity) markInactive() {
	for ; e.parent != nil && e.heapIndex < 0 && e.turnsOut == 0 && !e.inactive; e = &e.parent.entity {
		e.inactive = true
		e.parent.activeWeight -= e.weight
		bound := e.toVruntime(maxCreditSlices * int64(e.parent.q.slice))
		if e.isUnserved() {
			bound = 0 // equal jobs that wait for another resource must stay interchangeable; see ReturnsAfter
		}
		e.savedLag = min(0, max(e.vruntime-e.parent.minVruntime, -bound))
	}
}

// addTurnsOut adds n to the outstanding turns of e and of all groups above it.
func (e *entity) addTurnsOut(n int) {
	for ; e.parent != nil; e = &e.parent.entity {
		e.turnsOut += n
	}
}

// A Group is a set of jobs and groups that divide the group's share among themselves. Tenants are groups.
type Group struct {
	entity
	q            *Queue
	heap         []*entity // the queued jobs and subgroups, as a binary min-heap by vruntime
	minVruntime  int64     // vruntime of the child last chosen as the least served (the floor); never decreases
	activeWeight int64     // total weight of the children that are queued or have unsettled turns
	// heaviestQueued is at least the weight of each queued child. It spares a search if all weights are equal.
	heaviestQueued int64

	name          string            // path from the root, if Child created the group
	subgroups     map[string]*Group // subgroups created by Child
	share         Share             // guaranteed minimum and ceiling of each resource; see SetShare
	scaledMin     []int64           // share.Min, scaled down to fit the capacity
	resourcesHeld []int64           // amount of each resource held by turns below the group
	reservedFor   map[int]*Job      // the job for which room under the ceiling is reserved, by resource
	cappedJobs    []*Job            // jobs dequeued because another turn would exceed this group's ceiling
}

// NewGroup makes a group in g with a weight (1024 is nice 0).
func (g *Group) NewGroup(weight int64) *Group {
	child := new(Group)
	child.init(g.q, g, weight)
	return child
}

// SetWeight changes the weight of the group; earlier charges stay.
func (g *Group) SetWeight(weight int64) {
	if g.parent != nil && !g.inactive {
		g.parent.activeWeight += max(1, weight) - g.weight
		g.parent.heaviestQueued = max(g.parent.heaviestQueued, weight)
	}
	g.weight = max(1, weight)
}

func (g *Group) init(q *Queue, parent *Group, weight int64) {
	g.setup(q, parent, weight)
	g.q, g.entity.group = q, g
}

// leastServedChild returns the queued child with the least vruntime and raises g.minVruntime to that value.
func (g *Group) leastServedChild() *entity {
	e := g.heap[0]
	g.raiseMinVruntime(e.vruntime)
	return e
}

func (g *Group) raiseMinVruntime(v int64) {
	if v-g.minVruntime > 0 {
		g.minVruntime = v
	}
}

// confirmLeastServed reports whether no queued job or group is further behind than e and the groups above it, and if so
// raises each parent's minVruntime to their vruntime.
func (e *entity) confirmLeastServed() bool {
	for x := e; x.parent != nil; x = &x.parent.entity {
		if h := x.parent.heap; len(h) > 0 && h[0].vruntime-x.vruntime < 0 {
			return false
		}
	}
	for x := e; x.parent != nil; x = &x.parent.entity {
		x.parent.raiseMinVruntime(x.vruntime)
	}
	return true
}

// A Job is a leaf of the tree: it takes turns. All of its methods need the queue's lock.
type Job struct {
	entity
	maxTurns         int      // maximum number of turns in progress; 0 means no limit
	resourcesPerTurn *[]int64 // resources held by each turn, or nil; a pointer so that a Job fits in two cache lines
	usualTaskNanos   int64    // nanoseconds that a task of the job usually takes
	usedNanos        int64    // total nanoseconds used by the job's finished turns
	Owner            any      // the caller's reference to the job; the queue does not read it
}

// NewJob creates a job in g with the given weight (1024 is nice 0) and at most limit outstanding turns. A limit of 0
// means no limit.
func (g *Group) NewJob(weight int64, limit int) *Job {
	j := &Job{maxTurns: limit}
	j.setup(g.q, g, weight)
	j.entity.job = j
	return j
}

// SetWant sets whether the job has work that one more turn could take.
func (j *Job) SetWant(want bool) {
	j.wantsTurn = want
	j.updateQueued()
}

// Service returns the total time for which the job's finished turns have held workers.
func (j *Job) Service() time.Duration { return time.Duration(j.usedNanos) }

// RaiseFloors raises the floor of each group in which the job, or the group that contains it, is next. Callers that start
// their turns only with TakeFor must call it first, or newcomers would get credit for all the service before their arrival.
// It leaves out advance charges, because an estimate for a long turn may be far too high and a floor never falls.
func (j *Job) RaiseFloors() {
	for e := &j.entity; e.parent != nil; e = &e.parent.entity {
		if e.heapIndex == 0 {
			e.parent.raiseMinVruntime(e.vruntime - e.toVruntime(e.prepaidNanos))
		}
	}
}

// Levels yields one pair for the job and then for each enclosing group below the root. The first value is the fraction
// of its parent's service that the entity is entitled to. The second holds the entity's outstanding turns and the total
// of its siblings'. Levels yields nothing while the job is neither queued nor has an outstanding turn.
func (j *Job) Levels() iter.Seq2[float64, [2]int] {
	return func(yield func(float64, [2]int) bool) {
		for e := &j.entity; e.parent != nil && !j.inactive; e = &e.parent.entity {
			all := e.parent.turnsOut
			if e.parent.parent == nil {
				all = e.parent.q.turnsOut
			}
			if !yield(float64(e.weight)/float64(e.parent.activeWeight), [2]int{e.turnsOut, all - e.turnsOut}) {
				return
			}
		}
	}
}

// Queued reports whether the job waits for a turn.
func (j *Job) Queued() bool { return j.heapIndex >= 0 }

// ReturnsAfter reports whether two jobs that are away are siblings without credit, and j is served later whatever the floor.
func (j *Job) ReturnsAfter(other *Job) bool {
	haveNoCredit := j.savedLag == 0 && other.savedLag == 0
	return haveNoCredit && j.parent == other.parent && other.precedes(&j.entity) && int32(other.serial-j.serial) < 0
}

// Want returns the last value of SetWant.
func (j *Job) Want() bool { return j.wantsTurn }

// SetUsual sets the typical duration of the job's tasks. Each turn is charged at least that much in advance.
func (j *Job) SetUsual(d time.Duration) { j.usualTaskNanos = int64(d) }

// TurnsOut returns the number of the job's outstanding turns.
func (j *Job) TurnsOut() int { return j.turnsOut }

// updateQueued queues or dequeues the job according to wantsTurn, turnsOut and maxTurns.
func (j *Job) updateQueued() {
	if j.wantsTurn && !j.blockedByCeiling && (j.maxTurns == 0 || j.turnsOut < j.maxTurns) {
		j.enqueue()
		return
	}
	j.dequeue()
	j.markInactive()
}

// The heap is implemented by hand because container/heap boxes every element and calls through an interface, and every
// turn uses the heap while the caller holds its lock.

func (g *Group) push(e *entity) {
	if len(g.heap) == 0 || e.weight > g.heaviestQueued {
		g.heaviestQueued = e.weight
	}
	e.heapIndex = int32(len(g.heap))
	g.heap = append(g.heap, e)
	g.up(int(e.heapIndex))
}

func (g *Group) remove(i int) {
	last := len(g.heap) - 1
	e := g.heap[i]
	g.swap(i, last)
	g.heap[last] = nil
	g.heap = g.heap[:last]
	e.heapIndex = -1
	if i < last {
		g.fix(i)
	}
}

// fix restores the order after the vruntime of element i has changed.
func (g *Group) fix(i int) {
	if !g.down(i) {
		g.up(i)
	}
}

func (g *Group) less(i, j int) bool { return g.heap[i].precedes(g.heap[j]) }

// precedes reports whether e is served before its sibling: it has received less, or as much and is older.
func (e *entity) precedes(sibling *entity) bool {
	if ahead := e.vruntime - sibling.vruntime; ahead != 0 {
		return ahead < 0
	}
	return int32(e.serial-sibling.serial) < 0
}

func (g *Group) swap(i, j int) {
	h := g.heap
	h[i], h[j] = h[j], h[i]
	h[i].heapIndex, h[j].heapIndex = int32(i), int32(j)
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
