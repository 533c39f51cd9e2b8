package core

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"time"
)

// This file keeps the cost of a step independent of the number of waiting jobs. Workflow tools submit thousands of
// jobs that differ only in their commands, which the scheduler never sees. Jobs with equal terms and sizes that have
// not started any task form a cohort, and the scheduler answers a question once for the whole cohort: whether the tasks
// fit, how long they take, why a peer cannot have them. A job leaves its cohort as soon as anything happens to it.
//
// Cohorts change no decision. A sum counts the first member once for each member. A loop in which each job may change
// what the next one gets uses walk, which skips only members that would be treated like the member before them.
//
// Two simpler designs were rejected. Looking only at the oldest few jobs would let a thousand jobs that cannot start
// hide the one that can. Running totals would have to be recomputed whenever a resource, an estimate or a ceiling
// changes, which happens in most steps.

// A cohort is a set of interchangeable waiting jobs.
type cohort struct {
	key cohortKey

	// members is never empty. It is also sorted by every time that the scheduler orders jobs by: see precedes.
	members jobQueue

	owed    int                          // members that wait for a core to which they are entitled (tenant.waits)
	refused map[refusalKey]time.Duration // when a peer was last refused a member for a reason
}

// A cohortKey holds the properties that the members of a cohort have in common.
type cohortKey struct {
	terms  string
	tasks  uint64
	inputs bool // the tasks read files, which some peers may have already
}

// cohortKey returns the key of the cohorts that a job may join.
func (j *job) cohortKey() cohortKey {
	if j.termsKey == "" {
		terms, dir := j.terms, "" // each job has its own proof of the directory
		if terms.Where.Dir != nil {
			dir, terms.Where.Dir = fmt.Sprintf("%q", terms.Where.Dir.Path), nil
		}
		j.termsKey = fmt.Sprintf("%#v %s", terms, dir)
	}
	return cohortKey{j.termsKey, j.n, j.inputs != nil}
}

// represents returns how many jobs a job from distinctJobs stands for, including itself.
func (j *job) represents() uint64 {
	if j.cohort == nil {
		return 1
	}
	return uint64(len(j.cohort.members))
}

// followers returns the cohort of a job from distinctJobs, or nil if the job stands only for itself.
func (j *job) followers() *cohort {
	if j.represents() == 1 {
		return nil
	}
	return j.cohort
}

// pristine reports whether all tasks of a job are queued and nothing distinguishes the job from other jobs with equal
// terms. Any code that can change the answer from true to false must call leaveCohort.
func (c *Core) pristine(j *job) bool {
	t, m := &j.terms, &j.missing
	switch {
	case j.attempts > 0 || j.out > 0 || j.queue.Len() != j.n || j.paused:
		return false
	case t.Over || t.Gang > 0 || t.Every > 0 || t.Child || t.descends() || j.inputs != nil && j.n > 1:
		return false
	case j.usage.tasks > 0 || j.usage.descendants != 0 || j.usage.spawns || j.unkept.Len() > 0:
		return false
	case len(m.lacks) > 0 || len(m.tried) > 0 || m.stayUntil > 0:
		return false
	case t.hasWishes() && c.now < j.arrived(0)+preferFor:
		return false
	}
	return !c.reserves(j.tenant) && (j.tenant.leaf.Want() || c.barredJob(j) != "")
}

// precedes reports whether a may stand before b in a cohort.
func precedes(a, b *job) bool {
	return a.since <= b.since && a.grew <= b.grew && a.reclaim.since <= b.reclaim.since &&
		cmp.Or(a.tenant.came, never) <= cmp.Or(b.tenant.came, never)
}

// formCohorts moves the pristine jobs into cohorts.
func (c *Core) formCohorts() {
	if len(c.distinct) < 2 || c.ungrouped {
		return
	}
	for k := 0; k < len(c.distinct); k++ {
		if j := c.distinct[k]; j.cohort == nil && c.pristine(j) {
			if c.join(j); j.cohort.members[0] != j {
				k-- // the job has left the list
			}
		}
	}
}

// join adds a job to the first cohort with its key that stays sorted, or to a new one.
func (l *jobLists) join(j *job) {
	key := j.cohortKey()
	all := l.cohorts[key]
	k := slices.IndexFunc(all, func(g *cohort) bool {
		at := g.members.from(j.place)
		return (at == 0 || precedes(g.members[at-1], j)) && (at == len(g.members) || precedes(j, g.members[at]))
	})
	if k < 0 {
		j.cohort = &cohort{key: key}
		l.cohorts[key] = append(all, j.cohort)
	} else {
		j.cohort, j.termsKey = all[k], all[k].key.terms // the members share one copy of the text
		if first := j.cohort.members[0]; first.place < j.place {
			l.distinct.remove(j)
		} else {
			l.distinct.remove(first)
		}
	}
	j.cohort.members.insert(j)
	j.setOwed(j.tenant.waits > 0)
}

// setOwed records whether a member of a cohort waits for a core to which it is entitled.
func (j *job) setOwed(owed bool) {
	if owed && !j.owedCore {
		j.cohort.owed++
	} else if !owed && j.owedCore {
		j.cohort.owed--
	}
	j.owedCore = owed
}

// leaveCohort takes a job out of its cohort, if it is in one, so that steps visit the job itself.
func (j *job) leaveCohort() {
	g, l := j.cohort, j.lists
	if g == nil {
		return
	}
	wasFirst := g.members[0] == j
	j.setOwed(false)
	j.cohort = nil
	g.members.remove(j)
	switch {
	case !wasFirst:
		l.distinct.insert(j)
	case len(g.members) > 0:
		l.distinct.insert(g.members[0])
	case len(l.cohorts[g.key]) == 1:
		delete(l.cohorts, g.key)
	default:
		l.cohorts[g.key] = slices.DeleteFunc(l.cohorts[g.key], func(o *cohort) bool { return o == g })
	}
}

// first returns the index of the first member from index k on that satisfies a condition, or the number of members if
// there is none. The condition must also hold for all later members.
func (g *cohort) first(k int, condition func(*job) bool) int {
	return k + sort.Search(len(g.members)-k, func(i int) bool { return condition(g.members[k+i]) })
}

// recordRefusal records that a peer was refused a member, and therefore the members that walk skips after it.
func (g *cohort) recordRefusal(p PeerID, reason string, now time.Duration) {
	if g.refused == nil || len(g.refused) >= maxRefusalKeys {
		g.refused = make(map[refusalKey]time.Duration)
	}
	g.refused[refusalKey{p, reason}] = now
}

// refusalCounts returns how often peers were refused tasks of a job. A refusal for which the job was skipped counts
// once.
func (j *job) refusalCounts() []RefusalCount {
	all := refusals{by: make(map[refusalKey]refusalSum)}
	if j.cohort != nil {
		for key, at := range j.cohort.refused {
			if at >= j.reclaim.since {
				all.by[key] = refusalSum{tasks: j.n, times: 1}
			}
		}
	}
	for key, sum := range j.story.refusals.by {
		all.by[key] = sum
	}
	return all.list()
}

// A visitResult tells walk how a visit affects the visits that follow.
type visitResult uint8

const (
	visitChanged   visitResult = iota // later visits may turn out differently than they would have before
	visitUnchanged                    // it has no effect on them
	visitRepeats                      // likewise, and visits to the next members of the cohort would do nothing new
	visitLast                         // no more visits are needed
)

// A walker visits items of type T, each of which describes a job or other waiting work.
type walker[T any] interface {
	// position returns the cohort that an item's job was in when the walk began, or nil, and the job's place.
	position(item *T) (*cohort, uint64)
	// itemFor returns the item for job j, given the item of another member of its cohort.
	itemFor(j *job, like *T) T
	// compare orders the items. It must agree with the order of each cohort's members.
	compare(a, b *T) int
	visit(item *T) visitResult
	// resume returns the index of the first member from index k on that needs a visit despite visitRepeats.
	resume(g *cohort, k int) int
}

// walk visits a sorted list that has only the first member of each cohort as if it had all members. After visitRepeats
// it skips the cohort's members until some visit returns visitChanged. It overwrites the list.
func walk[T any](list []T, w walker[T]) {
	var visited map[*cohort]uint64 // the place of the member that was visited last
	var skipping []T               // an item of each cohort that is being skipped
	schedule := func(g *cohort, k int, like *T) {
		if k < len(g.members) {
			next := w.itemFor(g.members[k], like)
			at := sort.Search(len(list), func(i int) bool { return w.compare(&list[i], &next) > 0 })
			list = slices.Insert(list, at, next)
		}
	}
	for len(list) > 0 {
		item := &list[0]
		list = list[1:]
		g, place := w.position(item)
		if g != nil {
			if place <= visited[g] {
				continue // it was scheduled both before and after a change
			}
			if visited == nil {
				visited = make(map[*cohort]uint64)
			}
			visited[g] = place
		}
		result := w.visit(item)
		switch result {
		case visitLast:
			return
		case visitChanged:
			for k := range skipping {
				like := &skipping[k]
				other, _ := w.position(like)
				schedule(other, other.first(other.members.from(visited[other]+1), func(j *job) bool {
					member := w.itemFor(j, like)
					return w.compare(&member, item) > 0
				}), like)
			}
			skipping = skipping[:0]
		}
		if g != nil {
			next := g.members.from(place + 1)
			if result == visitRepeats && next < len(g.members) {
				next, skipping = w.resume(g, next), append(skipping, *item)
			}
			schedule(g, next, item)
		}
	}
}

// cohortsHold asserts that every waiting job is either distinct or in the cohort of a distinct job, and that all
// members belong in their cohorts.
func (c *Core) cohortsHold() {
	jobs := uint64(0)
	for _, first := range c.distinct {
		jobs += first.represents()
		g := first.cohort
		if g == nil {
			continue
		}
		must(g.members[0] == first, "cohort: %v stands for a cohort that begins with %v", first.id, g.members[0].id)
		owed := 0
		for k, j := range g.members {
			must(j.cohort == g && j.cohortKey() == g.key && c.pristine(j), "cohort: %v differs from the other members", j.id)
			must(k == 0 || precedes(g.members[k-1], j), "cohort: %v is out of order", j.id)
			if j.tenant.waits > 0 {
				owed++
			}
		}
		must(owed == g.owed, "cohort: %d jobs like %v are owed a core, and %d are counted", owed, first.id, g.owed)
	}
	must(jobs == uint64(len(c.queued)), "cohort: %d jobs wait, and the distinct ones stand for %d", len(c.queued), jobs)
}
