package speed

import (
	"math"
	"time"
)

// This file decides which of a job's estimates are remembered for later jobs.

// minRememberedRunTime is how many seconds tasks must take on some node for a job's speeds to be remembered. Shorter
// tasks mostly measure the start of a process, which differs between a run and a node.
const minRememberedRunTime = 0.1

// Records returns what the job's finished tasks have shown, for a Table. It returns nothing unless tasks have finished
// on two nodes.
func (j *Job) Records(program string, now time.Duration) (all []Record) {
	if j.reference == nil {
		return nil
	}
	common := conclusive // a node that seems to exceed the ceiling has lowered the estimates of all nodes
	for _, n := range j.nodes {
		if j.shift < 0 && n.finished.Log >= j.highest {
			common = max(common, j.weighEvidence(n))
		}
	}
	work, _, _ := j.Work()
	slowest := math.Inf(1)
	for _, n := range j.nodes {
		evidence := max(common, j.weighEvidence(n))
		if n.count == 0 || evidence == explainedBySizes {
			continue
		}
		r := Record{Program: program, Node: n.name, Estimate: n.finished, Work: work, At: now}
		if evidence == ambiguous {
			r.Measured, r.Variance = false, max(r.Variance, tentativeVariance)
		}
		all = append(all, r)
		slowest = min(slowest, n.finished.Factor())
	}
	if len(all) < 2 || work/slowest < minRememberedRunTime {
		return nil
	}
	return all
}

// An evidence says how well a job's tasks support the estimate of a node. Later values are weaker.
type evidence int

const (
	conclusive       evidence = iota
	ambiguous                 // the node may only have got the larger or the smaller tasks
	explainedBySizes          // the same, and the tasks on each node differ enough to make that likely
)

// weighEvidence judges the comparison of a node with the reference node. If all tasks of one node precede all tasks of
// the other, then inputs that are sorted by size look like a difference in speed.
func (j *Job) weighEvidence(n *jobNode) evidence {
	change := math.Abs(n.finished.Log - j.shift - n.prior.Log)
	if n == j.reference || n.count == 0 || change < minChange {
		return conclusive
	}
	first, last, spread := n.extent()
	referenceFirst, referenceLast, referenceSpread := j.reference.extent()
	switch {
	case first < referenceLast && referenceFirst < last:
		return conclusive
	case 2*(spread+referenceSpread) >= change:
		return explainedBySizes
	}
	return ambiguous
}

// extent returns the lowest and highest index among a node's samples, and the logarithm of the ratio between the longest
// and the shortest of their run times.
func (n *jobNode) extent() (first, last uint64, spread float64) {
	first, shortest, longest := uint64(math.MaxUint64), math.Inf(1), math.Inf(-1)
	for _, s := range n.samples {
		first, last = min(first, s.index), max(last, s.index)
		shortest, longest = min(shortest, s.log), max(longest, s.log)
	}
	return first, last, longest - shortest
}
