package speed

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

// A Record is the speed that a program has shown on a node.
type Record struct {
	Program, Node string
	Estimate
	Work float64       // the seconds that a task of the program took on a core of speed 1
	At   time.Duration // when the speed was measured
}

// A Table remembers the speeds that jobs have shown. The zero value is empty.
type Table struct {
	byNode          map[string][]Record
	lowest, highest float64 // bounds on the Estimate.Log of all records
	version         uint64
}

const (
	// RecordTTL is how long a record is used.
	RecordTTL = 7 * 24 * time.Hour
	// tentativeTTL replaces RecordTTL for a speed that is not Measured. It may rest on one task that was merely large.
	tentativeTTL = 15 * time.Minute
	// tentativeVariance is the lowest variance of a speed that rests on few tasks.
	tentativeVariance = 1.5 * announcedVariance
	// maxConfirmingGap is how closely a later task must agree with such a speed in order to confirm it.
	maxConfirmingGap = 0.3
	// A Table keeps the most recent programs of the most recent nodes.
	maxTableNodes, maxProgramsPerNode = 256, 32
	// driftVariance is how much a speed is assumed to change between two jobs, and programVariance how much it is
	// assumed to differ between programs.
	driftVariance, programVariance = 0.05 * 0.05, 0.15 * 0.15
	// A record counts as changed if its Log moves by notableChange, or if it is newer by notableAge.
	notableChange, notableAge = 0.1, time.Hour
)

// IsValid reports whether the record's numbers are in range. Records may come from a file or from a peer.
func (r *Record) IsValid() bool {
	return math.Abs(r.Log) <= 2*maxLog && r.Variance > 0 && r.Variance <= maxLog && r.Work >= 0 && r.Work <= math.MaxInt32
}

// Put stores a record, unless it is invalid or the table has a newer one for its program and node.
func (t *Table) Put(r Record) {
	if !r.IsValid() {
		return
	}
	if t.byNode == nil {
		t.byNode, t.lowest, t.highest = make(map[string][]Record), r.Log, r.Log
	}
	list, known := t.byNode[r.Node]
	if !known && len(t.byNode) == maxTableNodes {
		t.dropOldestNode()
	}
	changed := true
	if k := slices.IndexFunc(list, func(old Record) bool { return old.Program == r.Program }); k >= 0 {
		old := list[k]
		if old.At > r.At {
			return
		}
		if old.restsOnFewTasks() && r.restsOnFewTasks() && r.At-old.At >= tentativeTTL && math.Abs(r.Log-old.Log) < maxConfirmingGap {
			r.Measured = true
		}
		// Small steps add up, so the comparison is between intervals on a fixed scale.
		changed = math.Round(old.Log/notableChange) != math.Round(r.Log/notableChange) || old.Measured != r.Measured || old.At/notableAge != r.At/notableAge
		list = slices.Delete(list, k, k+1)
	} else if len(list) == maxProgramsPerNode {
		list = slices.Delete(list, 0, 1)
	}
	t.byNode[r.Node] = append(list, r)
	t.lowest, t.highest = min(t.lowest, r.Log), max(t.highest, r.Log)
	if changed {
		t.version++
	}
}

// restsOnFewTasks reports whether the speed was adopted from one or two tasks, or from ambiguous evidence.
func (r *Record) restsOnFewTasks() bool { return r.Variance >= tentativeVariance }

// ForgetExplained deletes the speeds of a program that no second task has confirmed, if a job has shown that the sizes of its tasks
// can differ as much as these speeds do. For the job's home node, a difference from the earlier job's tasks is enough,
// because a job that avoids its home node by mistake is slower than it would be without a cluster.
func (t *Table) ForgetExplained(program, home string, j *Job) {
	if j.reference == nil {
		return
	}
	_, _, spread := j.reference.extent() // the scatter of two or three tasks suggests larger differences than they have
	for node, list := range t.byNode {
		rest := slices.DeleteFunc(list, func(r Record) bool {
			isTentative := !r.Measured && r.restsOnFewTasks()
			if r.Program != program || !isTentative || j.byName[node] != nil {
				return false
			}
			sizes := min(j.scatter, (spread+lateFactor)/2)
			if node == home && r.Work > 0 {
				sizes = max(sizes, math.Abs(j.logWork-math.Log(r.Work)))
			}
			return math.Abs(r.Log-j.reference.current.Log) < 2*sizes
		})
		if len(rest) < len(list) {
			t.byNode[node] = rest
			t.version++
		}
	}
}

func (t *Table) dropOldestNode() {
	delete(t.byNode, slices.MinFunc(slices.Collect(maps.Keys(t.byNode)), func(a, b string) int {
		return cmp.Or(cmp.Compare(t.MeasuredAt(a), t.MeasuredAt(b)), cmp.Compare(a, b))
	}))
}

// Version returns a number that increases when a record changes notably.
func (t *Table) Version() uint64 { return t.version }

// Lowest returns a lower bound on the Estimate.Log of all records.
func (t *Table) Lowest() float64 {
	if t.byNode == nil {
		return maxLog
	}
	return t.lowest
}

// Highest returns an upper bound on the Estimate.Log of all records.
func (t *Table) Highest() float64 {
	if t.byNode == nil {
		return -maxLog
	}
	return t.highest
}

// Find returns the record of a program on a node. ok is false if there is none, or if it has expired.
func (t *Table) Find(program, node string, now time.Duration) (r Record, ok bool) {
	for _, r := range t.byNode[node] {
		if r.Program == program && now-r.At < RecordTTL && (r.Measured || now-r.At < tentativeTTL) {
			return r, true
		}
	}
	return r, false
}

// Estimate returns the speed to expect of a program on a node. ok is false if no program has been measured on the node.
func (t *Table) Estimate(program, node string, now time.Duration) (e Estimate, ok bool) {
	if r, ok := t.Find(program, node, now); ok {
		r.Variance += driftVariance
		return r.Estimate, true
	}
	sum, count := 0.0, 0.0
	for _, r := range t.byNode[node] {
		if r.Measured && !r.restsOnFewTasks() && now-r.At < RecordTTL {
			sum += r.Log
			count++
		}
	}
	return Estimate{Log: sum / max(count, 1), Variance: programVariance, Measured: true}, count > 0
}

// MeasuredAt returns when any program was last measured on a node, or the earliest possible time if none was.
func (t *Table) MeasuredAt(node string) time.Duration {
	at := time.Duration(math.MinInt64)
	for _, r := range t.byNode[node] {
		at = max(at, r.At)
	}
	return at
}

// Records returns the records that have not expired, by node.
func (t *Table) Records(now time.Duration) (all []Record) {
	for _, node := range slices.Sorted(maps.Keys(t.byNode)) {
		for _, r := range t.byNode[node] {
			if now-r.At < RecordTTL {
				all = append(all, r)
			}
		}
	}
	return all
}
