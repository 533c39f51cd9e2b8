package home

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// outcome is Outcome, as small as can be: there may be millions.
type outcome struct {
	state      task.State
	tries      uint8 // as Outcome.Tries
	host       uint16
	exit       int32
	attempt    uint32
	startMark  uint32 // Mark of the home's start that began the attempt; 0: not known, since the journal does not have it
	ran        time.Duration
	endedAfter time.Duration // since the job was submitted
	reason     string
}

// outcomeTable are those of a job's tasks, by index. They take memory from when tasks of about the same index have ended: a million that wait take none.
type outcomeTable struct {
	pages [][]outcome
	tasks int
}

// outcomesPerPage is how many outcomes share a page. The last page of a job is only as long as needed.
const outcomesPerPage = 1 << 10

func newOutcomes(n int) outcomeTable {
	return outcomeTable{make([][]outcome, (n+outcomesPerPage-1)/outcomesPerPage), n}
}

// at returns the outcome of a task, which is not changed; its state is 0 if there is none yet.
func (all *outcomeTable) at(i int) *outcome {
	if page := all.pages[i/outcomesPerPage]; page != nil {
		return &page[i%outcomesPerPage]
	}
	return &noOutcome
}

var noOutcome outcome

func (all *outcomeTable) set(i int, o outcome) {
	page := &all.pages[i/outcomesPerPage]
	if *page == nil {
		*page = make([]outcome, min(outcomesPerPage, all.tasks-i/outcomesPerPage*outcomesPerPage))
	}
	(*page)[i%outcomesPerPage] = o
}

// An ending is the outcome of a span of tasks, with what is kept of their outputs.
type spanOutcome struct {
	core.Span
	outcome    // of each; host is not set
	host       core.PeerID
	outputs    map[uint32]*output
	sharedPage []outcome // see storeOutcomePage
}

// taskOutcome returns what one task ended in.
func (e *spanOutcome) taskOutcome(i uint64) (o outcome, k *output) {
	o, k = e.outcome, e.outputs[uint32(i)]
	if k != nil {
		o.exit += int32(k.signalExit) // as a shell would say it
		o.reason = cmp.Or(o.reason, clipReason(k.reason))
	}
	return o, k
}

// publishOutcome makes an outcome visible.
func (j *Job) publishOutcome(e *spanOutcome) {
	j.mu.Lock()
	j.storeOutcome(e)
	if e.state != task.Cancelled {
		j.pace.Add(time.Now(), e.Len(), e.ran)
	}
	last := j.counts.Ended() == j.N && j.endedAt.IsZero() && !j.interrupted
	if last {
		j.endedAt = wallClock()
	}
	close(j.newOutcome)
	j.newOutcome = make(chan struct{})
	j.mu.Unlock()
	j.table.deps.tasksEnded(j, e.Span, e.state == task.Done)
	j.table.counts.add(j.Kind, e.state, e.Len())
	if last {
		j.table.jobEnded(j)
		close(j.done)
	}
}

// storeOutcome writes an outcome down. j.mu is held.
func (j *Job) storeOutcome(e *spanOutcome) {
	host := j.hostIndex(e.host)
	j.crashes, j.priorCrashes = 0, 0
	if e.state == task.Failed {
		j.noteFailure(e)
	}
	for i := e.Lo; i < e.Hi; i++ {
		if n := j.storeOutcomePage(e, i, host); n > 0 {
			i += n - 1
			continue
		}
		if j.outcomes.at(int(i)).state != 0 {
			continue // home commits once; core's own assertions find a second time
		}
		o, k := e.taskOutcome(i)
		o.host = host
		j.outcomes.set(int(i), o)
		if n := int64(outcomeSize(&o, k)); j.terms.Durable {
			j.journalBytes += n
			j.store.liveBytes.Add(n)
		}
		j.finishOrder = append(j.finishOrder, uint32(i))
		j.counts.add(e.state)
		if k != nil {
			if j.outputs == nil {
				j.outputs = make(map[uint32]*output)
			}
			j.outputs[uint32(i)] = k
		}
	}
}

// storeOutcomePage is enter for a whole page from index i on, which all such pages of an ending share; 0: it has to be entered one by one. j.mu is held.
func (j *Job) storeOutcomePage(e *spanOutcome, i uint64, host uint16) (n uint64) {
	if i%outcomesPerPage != 0 || e.Hi-i < outcomesPerPage || len(e.outputs) > 0 || j.outcomes.pages[i/outcomesPerPage] != nil {
		return 0
	}
	if e.sharedPage == nil {
		o := e.outcome
		o.host = host
		e.sharedPage = slices.Repeat([]outcome{o}, outcomesPerPage)
	}
	j.outcomes.pages[i/outcomesPerPage] = e.sharedPage // an outcome does not change
	if j.terms.Durable {
		size := outcomesPerPage * int64(outcomeSize(&e.outcome, nil))
		j.journalBytes += size
		j.store.liveBytes.Add(size)
	}
	for k := range uint32(outcomesPerPage) {
		j.finishOrder = append(j.finishOrder, uint32(i)+k)
		j.counts.add(e.state)
	}
	return outcomesPerPage
}
