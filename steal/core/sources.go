package core

import (
	"cmp"
	"math"
	"slices"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file iterates over a victim's sources when some of them stand for whole cohorts (cohort.go).

// heldQueuePos is the queue position of work that is held for another home node. It comes after all jobs of this node.
const heldQueuePos = math.MaxUint64

// forCohortJob returns the waiting work of job j, which is interchangeable with the job of s, with the input files that
// peer p lacks.
func (s taskSource) forCohortJob(j *job, p PeerID) taskSource {
	s.job, s.terms, s.waitingSince, s.queuePos = j, &j.terms, j.submittedAt, j.queuePos
	if s.tenantService > 0 {
		s.jobService = j.usage.Service()
	}
	if j.inputs != nil {
		for r := range j.queuedSpansFor(p) { // a job with input files joins a cohort only if it has a single task
			s.missingBytes, s.filesElsewhere = r.MissingBytes, r.FilesElsewhere
		}
	}
	return s
}

// expandCohorts returns a list from surplusInOrderFor with an entry for every job in each group of interchangeable jobs
// (cohort).
func expandCohorts(list []taskSource, p PeerID) []taskSource {
	n := len(list)
	for k := range n {
		if g := list[k].cohort; g != nil {
			list[k].cohort = nil
			list = slices.Grow(list, len(g.members)-1)
			for _, j := range g.members[1:] {
				list = append(list, list[k].forCohortJob(j, p))
			}
		}
	}
	if len(list) > n {
		slices.SortStableFunc(list, func(a, b taskSource) int { return cmp.Compare(a.queuePos, b.queuePos) })
	}
	return list
}

// A sourceWalker fills a grantBuilder from the waiting work, in the order that orderSources has given it.
type sourceWalker struct{ *grantBuilder }

func (w sourceWalker) position(s *taskSource) (*cohort, uint64) { return s.cohort, s.queuePos }
func (w sourceWalker) itemFor(j *job, like *taskSource) taskSource {
	return like.forCohortJob(j, w.link.peer)
}

func (w sourceWalker) compare(a, b *taskSource) int {
	return cmp.Or(cmp.Compare(a.tenantService, b.tenantService), cmp.Compare(a.jobService, b.jobService), cmp.Compare(a.waitingSince, b.waitingSince), cmp.Compare(a.queuePos, b.queuePos))
}

func (w sourceWalker) visit(s *taskSource) visitResult {
	if w.isFull() {
		return visitStop
	}
	w.lastStage = checkedTerms
	w.addFromSource(s)
	switch {
	case w.lastStage == checkedTasks || s.terms.Where.Dir != nil && w.link.dirs.HasProof(s.jobID()):
		return visitChanged
	case w.lastStage == checkedRoom && s.job != nil && s.job.inputs != nil:
		return visitUnchanged // the peer may have the files of the next job
	}
	return visitSkipCohort
}

// nextToVisit stops at the jobs of a cohort that have their own proof of the directory. It also stops at the first job
// that is too young to take occupied cores, because that visit requests a Tick, and at the last job, which may
// determine the reason that the peer is told.
func (w sourceWalker) nextToVisit(g *cohort, k int) int {
	next := len(g.members) - 1
	if young := func(j *job) bool { return w.core.step.Now < j.reclaim.WaitingSince+proto.OversubscribeDelay }; k > 0 && !young(g.members[k-1]) {
		next = min(next, g.searchFrom(k, young))
	}
	for id := range w.link.dirs.Jobs {
		if j := w.core.localJob(id); j != nil && j.cohort == g && j.queuePos >= g.members[k].queuePos {
			next = min(next, g.members.searchPos(j.queuePos))
		}
	}
	return next
}

// A grantCheckStage records how far grantBuilder.addFromSource has got in checking some waiting tasks.
type grantCheckStage uint8

const (
	checkedTerms grantCheckStage = iota // addFromSource checked whether the peer can run such tasks at all
	// addFromSource checked whether the offer has room for the tasks, and whether they should move.
	checkedRoom
	checkedTasks // addFromSource checked which tasks of the job may go
)
