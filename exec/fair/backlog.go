package fair

import (
	"slices"
	"time"
)

// This file keeps a backlog of light jobs from shutting out heavier ones. Jobs that have not started gather at the floor, which
// cannot rise until the last of them has had its turn, however small their weights are. The time that each of them uses for its
// first turn therefore counts as virtual time that has passed, and the heavier jobs that wait move forward by as much.
//
// Moving the backlog back instead was rejected, because newcomers at the floor would then overtake older jobs of equal weight.

// isUnserved reports whether e is a job that has received nothing yet.
func (e *entity) isUnserved() bool { return e.job != nil && e.job.usedNanos == 0 && e.turnsOut == 0 }

// creditHeavierSiblings is called when the first turn of a job ends, while the job still counts as active.
func (j *Job) creditHeavierSiblings(used time.Duration) {
	g := j.parent
	isInBacklog := func(e *entity) bool { return e.job != j && e.weight <= j.weight && e.isUnserved() }
	if g.heaviestQueued <= j.weight || !slices.ContainsFunc(g.heap, isInBacklog) {
		return
	}
	credit := int64(float64(used) * defaultWeight / float64(g.activeWeight))
	for k, e := range g.heap { // up changes only the part of the heap that has been visited
		if e.weight > j.weight {
			e.vruntime -= credit
			g.up(k)
		}
	}
}
