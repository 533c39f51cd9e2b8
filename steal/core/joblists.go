package core

import (
	"cmp"
	"iter"
	"slices"
)

// This file has the lists through which a step finds the few jobs that concern it. A home node remembers thousands of
// jobs that have ended, start tomorrow or only wait, and a step must not visit them all.

// jobLists are the lists of one home node.
type jobLists struct {
	jobOrder jobSet // all jobs
	straying jobSet // jobs with tasks that wait for another node, or that had some recently
	stopping jobSet // cancelled jobs that may not have stopped yet
	paced    jobSet // jobs whose terms can hold tasks back until a certain time

	queued   jobQueue // jobs that have tasks in their queue and are not paused, or that were in this state recently
	distinct jobQueue // queued, but with only the first member of each cohort (cohort.go)
	cohorts  map[cohortKey][]*cohort

	lastNumber uint64 // the most recent job.ordinal or job.place
	examined   uint64 // counts calls of spare, which begins every look at a waiting job; tests read it
	ungrouped  bool   // tests set it to compare the decisions with and without cohorts
}

// A listing is a job's position in the lists.
type listing struct {
	lists    *jobLists
	ordinal  uint64  // orders a jobSet
	place    uint64  // orders a jobQueue
	cohort   *cohort // nil unless the job is a member of one
	owedCore bool    // the job is counted in cohort.owed
	termsKey string  // caches cohortKey.terms
}

// nextNumber returns a number that is greater than all earlier ones, and than 0.
func (l *jobLists) nextNumber() uint64 {
	l.lastNumber++
	return l.lastNumber
}

// enlist adds a new job to the lists.
func (l *jobLists) enlist(j *job) {
	j.lists, j.ordinal = l, l.nextNumber()
	l.jobOrder.add(j)
	if j.terms.Every > 0 || len(j.terms.Needs.ClusterWide()) > 0 {
		l.paced.add(j)
	}
}

// delist removes a job that the home node forgets. It leaves the queue by itself, because it has no tasks there.
func (l *jobLists) delist(j *job) {
	for _, set := range []*jobSet{&l.jobOrder, &l.straying, &l.stopping, &l.paced} {
		set.remove(j)
	}
}

// enqueue puts a job at the end of the queue.
func (l *jobLists) enqueue(j *job) {
	j.listed, j.place = true, l.nextNumber()
	l.queued, l.distinct = append(l.queued, j), append(l.distinct, j)
}

// distinctJobs yields the jobs that have tasks in their queue and are not paused, in the order in which they began to
// wait. The first member of a cohort stands for all of them: see job.represents. Jobs that no longer wait are removed
// from the queue on the way.
func (l *jobLists) distinctJobs() iter.Seq[*job] {
	return func(yield func(*job) bool) {
		for k := 0; k < len(l.distinct); {
			j := l.distinct[k]
			if !j.queued() || j.paused {
				j.listed = false
				l.distinct = slices.Delete(l.distinct, k, k+1)
				l.queued.remove(j)
				j.tenant.count()
				continue
			}
			if !yield(j) {
				return
			}
			k++
		}
	}
}

// queuedJobs returns every job that distinctJobs stands for. There may be thousands, so it is not meant for every step.
// The caller must not change the list.
func (l *jobLists) queuedJobs() []*job {
	for range l.distinctJobs() {
	}
	return l.queued
}

// A jobSet holds jobs in the order in which the home node learned of them.
type jobSet []*job

func (s jobSet) find(j *job) (int, bool) {
	return slices.BinarySearchFunc(s, j.ordinal, func(o *job, n uint64) int { return cmp.Compare(o.ordinal, n) })
}

func (s *jobSet) add(j *job) {
	if k, ok := s.find(j); !ok {
		*s = slices.Insert(*s, k, j)
	}
}

func (s *jobSet) remove(j *job) {
	if k, ok := s.find(j); ok {
		*s = slices.Delete(*s, k, k+1)
	}
}

// A jobQueue holds waiting jobs in the order in which they began to wait.
type jobQueue []*job

// from returns the index of the first job whose place is at least the given one.
func (q jobQueue) from(place uint64) int {
	k, _ := slices.BinarySearchFunc(q, place, func(o *job, n uint64) int { return cmp.Compare(o.place, n) })
	return k
}

// insert adds a job that is not in q.
func (q *jobQueue) insert(j *job) { *q = slices.Insert(*q, q.from(j.place), j) }

// remove takes out a job that is in q.
func (q *jobQueue) remove(j *job) {
	k := q.from(j.place)
	*q = slices.Delete(*q, k, k+1)
}
