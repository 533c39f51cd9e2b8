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
	state   task.State
	tries   uint8 // as Outcome.Tries
	host    uint16
	exit    int32
	attempt uint32
	start   uint32 // Mark of the home's start that began the attempt; 0: not known, since the journal does not have it
	ran     time.Duration
	at      time.Duration // since the job was submitted
	reason  string
}

// outcomes are those of a job's tasks, by index. They take memory from when tasks of about the same index have ended: a million that wait take none.
type outcomes struct {
	pages [][]outcome
	tasks int
}

// outcomePage is how many outcomes share a page. The last page of a job is only as long as needed.
const outcomePage = 1 << 10

func newOutcomes(n int) outcomes {
	return outcomes{make([][]outcome, (n+outcomePage-1)/outcomePage), n}
}

// at returns the outcome of a task, which is not changed; its state is 0 if there is none yet.
func (all *outcomes) at(i int) *outcome {
	if page := all.pages[i/outcomePage]; page != nil {
		return &page[i%outcomePage]
	}
	return &none
}

var none outcome

func (all *outcomes) set(i int, o outcome) {
	page := &all.pages[i/outcomePage]
	if *page == nil {
		*page = make([]outcome, min(outcomePage, all.tasks-i/outcomePage*outcomePage))
	}
	(*page)[i%outcomePage] = o
}

// An ending is the outcome of a span of tasks, with what is kept of their outputs.
type ending struct {
	core.Span
	outcome // of each; host is not set
	host    core.PeerID
	outputs map[uint32]*output
	page    []outcome // see enterPage
}

// of returns what one task ended in.
func (e *ending) of(i uint64) (o outcome, k *output) {
	o, k = e.outcome, e.outputs[uint32(i)]
	if k != nil {
		o.exit += int32(k.signal) // as a shell would say it
		o.reason = cmp.Or(o.reason, short(k.reason))
	}
	return o, k
}

// settle makes an outcome visible.
func (j *Job) settle(e *ending) {
	j.mu.Lock()
	j.enter(e)
	if e.state != task.Cancelled {
		j.pace.Add(time.Now(), e.Len(), e.ran)
	}
	last := j.counts.Ended() == j.N && j.ended.IsZero() && !j.lost
	if last {
		j.ended = monotone()
	}
	close(j.more)
	j.more = make(chan struct{})
	j.mu.Unlock()
	j.table.links.ended(j, e.Span, e.state == task.Done)
	j.table.counts.add(j.Kind, e.state, e.Len())
	if last {
		j.table.jobEnded(j)
		close(j.done)
	}
}

// enter writes an outcome down. j.mu is held.
func (j *Job) enter(e *ending) {
	host := j.hostOf(e.host)
	j.ends, j.before = 0, 0
	if e.state == task.Failed {
		j.noteFailure(e)
	}
	for i := e.Lo; i < e.Hi; i++ {
		if n := j.enterPage(e, i, host); n > 0 {
			i += n - 1
			continue
		}
		if j.outcomes.at(int(i)).state != 0 {
			continue // home commits once; core's own assertions find a second time
		}
		o, k := e.of(i)
		o.host = host
		j.outcomes.set(int(i), o)
		if n := int64(endSize(&o, k)); j.terms.Durable {
			j.logged += n
			j.store.live.Add(n)
		}
		j.order = append(j.order, uint32(i))
		j.counts.add(e.state)
		if k != nil {
			if j.outputs == nil {
				j.outputs = make(map[uint32]*output)
			}
			j.outputs[uint32(i)] = k
		}
	}
}

// enterPage is enter for a whole page from index i on, which all such pages of an ending share; 0: it has to be entered one by one. j.mu is held.
func (j *Job) enterPage(e *ending, i uint64, host uint16) (n uint64) {
	if i%outcomePage != 0 || e.Hi-i < outcomePage || len(e.outputs) > 0 || j.outcomes.pages[i/outcomePage] != nil {
		return 0
	}
	if e.page == nil {
		o := e.outcome
		o.host = host
		e.page = slices.Repeat([]outcome{o}, outcomePage)
	}
	j.outcomes.pages[i/outcomePage] = e.page // an outcome does not change
	if j.terms.Durable {
		size := outcomePage * int64(endSize(&e.outcome, nil))
		j.logged += size
		j.store.live.Add(size)
	}
	for k := range uint32(outcomePage) {
		j.order = append(j.order, uint32(i)+k)
		j.counts.add(e.state)
	}
	return outcomePage
}
