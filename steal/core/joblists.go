package core

import (
	"cmp"
	"iter"
	"slices"

	"github.com/filchsched/filch/steal/internal/local"
	"github.com/filchsched/filch/steal/internal/share"
)

// This file has the lists through which a step finds the few jobs that concern it. A home node remembers thousands of
// jobs that have ended, start tomorrow or only wait, and a step must not visit them all.

// jobLists holds the lists of a home node's jobs, by the kind of attention that they need.
type jobLists struct {
	allJobs               jobSet // every job that the home node remembers
	jobsNeedingOtherNodes jobSet // jobs with tasks that wait for another node, or that had some recently
	timeDelayedJobs       jobSet // the jobs with terms that can hold tasks back until a certain time

	waitingJobs         jobQueue // jobs that have tasks in their queue and are not paused, or that were in this state recently
	representativeQueue jobQueue // waitingJobs, with only the first of each group of interchangeable jobs (cohort.go)
	cohorts             map[cohortKey][]*cohort

	lastSerial      uint64 // the most recent job.creationOrder or job.queuePos
	examinedCount   uint64 // the number of calls of allowedTasks, one for each look at a waiting job; tests read it
	cohortsDisabled bool   // interchangeable jobs are not grouped; tests use it to compare the decisions
}

// A listPosition is a job's position in the home node's jobLists.
type listPosition struct {
	lists         *jobLists
	creationOrder uint64  // the job's sort key in a jobSet
	queuePos      uint64  // the job's sort key in a jobQueue
	cohort        *cohort // the job's group of interchangeable waiting jobs, or nil
	isOwedCore    bool    // the job is counted in cohort.jobsOwedCoreCount
	termsKey      string  // the job's terms as text, cached for cohortKey.termsText
}

// nextSerial returns a number that is greater than all earlier ones, and than 0.
func (l *jobLists) nextSerial() uint64 {
	l.lastSerial++
	return l.lastSerial
}

// registerJob adds a new job to the lists.
func (l *jobLists) registerJob(j *job) {
	j.lists, j.creationOrder = l, l.nextSerial()
	l.allJobs.add(j)
	if j.terms.Every > 0 || len(j.terms.Needs.ClusterWide()) > 0 {
		l.timeDelayedJobs.add(j)
	}
}

// unregisterJob removes a job that the home node forgets. It leaves the queue by itself, because it has no tasks there.
func (l *jobLists) unregisterJob(j *job) {
	for _, set := range []*jobSet{&l.allJobs, &l.jobsNeedingOtherNodes, &l.timeDelayedJobs} {
		set.remove(j)
	}
}

// enqueue puts a job at the end of the queue.
func (l *jobLists) enqueue(j *job) {
	j.inQueueList, j.queuePos = true, l.nextSerial()
	l.waitingJobs, l.representativeQueue = append(l.waitingJobs, j), append(l.representativeQueue, j)
}

// representativeJobs yields the jobs that have tasks in their queue and are not paused, in the order in which they
// began to wait. The first member of a group of interchangeable jobs (a cohort) stands for the whole group: see
// job.representedJobCount. Jobs that no longer wait are removed from the queue on the way.
func (l *jobLists) representativeJobs() iter.Seq[*job] {
	return func(yield func(*job) bool) {
		for k := 0; k < len(l.representativeQueue); {
			j := l.representativeQueue[k]
			if !j.HasQueuedTasks() || j.paused {
				j.inQueueList = false
				l.representativeQueue = slices.Delete(l.representativeQueue, k, k+1)
				l.waitingJobs.remove(j)
				j.tenant.ClearDemandIfNoTasks()
				continue
			}
			if !yield(j) {
				return
			}
			k++
		}
	}
}

// queuedJobs returns every job that representativeJobs stands for. There may be thousands, so it is not meant for every
// step. The caller must not change the list.
func (l *jobLists) queuedJobs() []*job {
	for range l.representativeJobs() {
	}
	return l.waitingJobs
}

// A jobSet holds jobs in the order in which the home node learned of them.
type jobSet []*job

func (s jobSet) find(j *job) (int, bool) {
	return slices.BinarySearchFunc(s, j.creationOrder, func(o *job, n uint64) int { return cmp.Compare(o.creationOrder, n) })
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

// Len and Tenant implement local.TenantList.
func (q jobQueue) Len() int                   { return len(q) }
func (q jobQueue) Tenant(k int) *local.Tenant { return q[k].tenant }

// searchPos returns the index of the first job with a queue position of at least place.
func (q jobQueue) searchPos(place uint64) int {
	k, _ := slices.BinarySearchFunc(q, place, func(o *job, n uint64) int { return cmp.Compare(o.queuePos, n) })
	return k
}

// insert adds a job that is not in q.
func (q *jobQueue) insert(j *job) { *q = slices.Insert(*q, q.searchPos(j.queuePos), j) }

// remove takes out a job that is in q.
func (q *jobQueue) remove(j *job) {
	k := q.searchPos(j.queuePos)
	*q = slices.Delete(*q, k, k+1)
}

// waitingUsages yields the usage of the jobs in representativeQueue.
func (l *jobLists) waitingUsages(yield func(*share.Usage) bool) {
	for _, j := range l.representativeQueue {
		if !yield(&j.usage) {
			return
		}
	}
}
