package core

import (
	"cmp"
	"math"
	"slices"
)

// This file iterates over a victim's sources when some of them stand for whole cohorts (cohort.go).

// heldPlace is the place of work that is held for another home node. It comes after all jobs of this node.
const heldPlace = math.MaxUint64

// forMember returns the source for another member of s's cohort, with the tasks as they suit a peer.
func (s source) forMember(j *job, p PeerID) source {
	s.job, s.terms, s.since, s.place = j, &j.terms, j.since, j.place
	if s.tenant > 0 {
		s.service = j.service()
	}
	if j.inputs != nil {
		for r := range j.queuedFor(p) { // the job has only one task
			s.lacks, s.near = r.bytes, r.elsewhere
		}
	}
	return s
}

// withFollowers returns a list from surplusFor with a source for every member of each cohort.
func withFollowers(list []source, p PeerID) []source {
	n := len(list)
	for k := range n {
		if g := list[k].cohort; g != nil {
			list[k].cohort = nil
			list = slices.Grow(list, len(g.members)-1)
			for _, j := range g.members[1:] {
				list = append(list, list[k].forMember(j, p))
			}
		}
	}
	if len(list) > n {
		slices.SortStableFunc(list, func(a, b source) int { return cmp.Compare(a.place, b.place) })
	}
	return list
}

// A sourceWalker fills a share from the sources, in the order that orderFor has given them.
type sourceWalker struct{ *share }

func (w sourceWalker) position(s *source) (*cohort, uint64) { return s.cohort, s.place }
func (w sourceWalker) itemFor(j *job, like *source) source  { return like.forMember(j, w.d.peer) }

func (w sourceWalker) compare(a, b *source) int {
	return cmp.Or(cmp.Compare(a.tenant, b.tenant), cmp.Compare(a.service, b.service), cmp.Compare(a.since, b.since), cmp.Compare(a.place, b.place))
}

func (w sourceWalker) visit(s *source) visitResult {
	if w.full() {
		return visitLast
	}
	w.reached = checkedTerms
	w.take(s)
	switch {
	case w.reached == checkedTasks || s.terms.Where.Dir != nil && w.d.hasProof(s.id()):
		return visitChanged
	case w.reached == checkedRoom && s.job != nil && s.job.inputs != nil:
		return visitUnchanged // the peer may have the files of the next job
	}
	return visitRepeats
}

// resume stops at members that have their own proof of the directory, at the first one that is too young to reclaim
// cores, which sets an alarm, and at the last one, which may determine the reason that the peer is told.
func (w sourceWalker) resume(g *cohort, k int) int {
	next := len(g.members) - 1
	if young := func(j *job) bool { return w.c.now < j.reclaim.since+entitledAfter }; k > 0 && !young(g.members[k-1]) {
		next = min(next, g.first(k, young))
	}
	for i := range w.d.proofs {
		if j := w.c.jobs[w.d.proofs[i].job]; j != nil && j.cohort == g && j.place >= g.members[k].place {
			next = min(next, g.members.from(j.place))
		}
	}
	return next
}

// A takeStage records how far share.take has got with a source.
type takeStage uint8

const (
	checkedTerms takeStage = iota // whether the peer can run such tasks at all
	checkedRoom                   // whether the offer has room for them, and whether they should move
	checkedTasks                  // which tasks of the job may go
)
