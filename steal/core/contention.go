package core

import "slices"

// This file reruns the tasks of a job with a snapshot (Terms.Origin) after their results have conflicted. Such a task
// works on a copy of the files even on its home node, so moving it there would not help. Its first rerun is an ordinary
// attempt, because many conflicts occur only once, as when all tasks create the same missing file. After a second
// conflict, the job runs one task at a time.

// maxDiscards is how many outcomes of one task may be discarded. A task that runs alone can still conflict with other
// jobs that share its snapshot.
const maxDiscards = 8

const reasonContention = "tasks of the job have changed the same files, so they run one at a time for now"

// contention records the conflicts between the tasks of a job with a snapshot.
type contention struct {
	discarded map[uint64][]Attempt // the discarded attempts of each task that has no final outcome yet
	repeaters int                  // how many of these tasks have been discarded more than once
	// totalRepeaters counts all tasks that were ever discarded more than once. As many further tasks run alone, so that
	// in a job whose tasks always conflict, ever fewer of them run in vain.
	totalRepeaters  int
	serialTasksLeft int
}

// isSerial reports whether the job may run only one task at a time.
func (m *contention) isSerial() bool { return m.repeaters > 0 || m.serialTasksLeft > 0 }

// discard records that the outcome of a piece with one task was discarded.
func (m *contention) discard(p Piece) {
	if m.discarded == nil {
		m.discarded = make(map[uint64][]Attempt)
	}
	if m.discarded[p.Lo] = append(m.discarded[p.Lo], p.Attempt); len(m.discarded[p.Lo]) == 2 {
		m.repeaters++
		m.totalRepeaters++
		m.serialTasksLeft = m.totalRepeaters
	}
}

// wasDiscarded reports whether the outcome of this attempt at the first task of p was discarded.
func (m *contention) wasDiscarded(p Piece) bool { return slices.Contains(m.discarded[p.Lo], p.Attempt) }

// keep records that the outcomes of the tasks in s are final.
func (m *contention) keep(s Span) {
	for i := s.Lo; i < s.Hi && (len(m.discarded) > 0 || m.serialTasksLeft > 0); i++ {
		if len(m.discarded[i]) > 1 {
			m.repeaters--
		} else if m.repeaters == 0 && m.serialTasksLeft > 0 {
			m.serialTasksLeft--
		}
		delete(m.discarded, i)
	}
}

// maxRunning returns how many tasks of the job may run at once in the whole cluster, or 0 if there is no limit.
func (j *job) maxRunning() uint64 {
	if j.contention.isSerial() {
		return 1
	}
	return uint64(j.terms.Where.MaxRunning)
}
