package history

import (
	"slices"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// A State is how the attempts of a Span ended. The values are stored.
type State uint8

// The states of a Span.
const (
	Done State = iota + 1
	Failed
	Cancelled
	Unfinished // they still run
	Lost       // they ran when the node's process was killed
)

// A Span is an attempt, or several of one job that began at about the same time and ended alike. Times count from 1970.
type Span struct {
	Job   int           `json:"j"` // in Sheet.Jobs; -1: a job that the sheet had no room for
	Task  uint64        `json:"t"` // the one that began first
	Tasks uint64        `json:"n"`
	Start time.Duration `json:"s"`
	End   time.Duration `json:"e"`
	Held  float64       `json:"h"` // core-seconds
	State State         `json:"r"`
	Exit  uint8         `json:"x,omitempty"` // of Task
}

// The limits of the sheet of an hour. Each leaves room for a span of each job and state, so summing up always succeeds.
const (
	sheetJobs   = 256
	sheetSpans  = 1024 // that are done or cancelled
	sheetFailed = 512  // all others: they are summed up by themselves, and so later
	// latest bounds times and grains, so that a grain can double. It is in the year 2109.
	latest = time.Millisecond << 42
)

// A Sheet is a list of spans with their jobs. The zero Sheet is empty.
type Sheet struct {
	Jobs  []Job  `json:"jobs"`
	Spans []Span `json:"spans"`
	// Grain has, by class, the length of the slots of time: attempts that are shorter and begin in the same slot are summed up. 0: none are.
	Grain [2]time.Duration `json:"grain"`

	byID   map[core.JobID]int
	last   int // in Jobs: of the latest span
	bySlot map[slot]int
	count  [2]int // of Spans, by class
}

// A slot names the attempts that are summed up.
type slot struct {
	number int64
	job    int32
	state  int32
}

// class is 0 for what ended as it should, and 1 for what a reader looks for first.
func (s *Span) class() int {
	if s.State == Done || s.State == Cancelled {
		return 0
	}
	return 1
}

// jobOf returns the place of a job; -1: it has no ID, or there are most already.
func (t *Sheet) jobOf(j *Job, most int) int {
	if t.last < len(t.Jobs) && t.Jobs[t.last].ID == j.ID {
		return t.last
	}
	k, ok := t.byID[j.ID]
	if !ok {
		if len(t.Jobs) >= most || j.ID == (core.JobID{}) {
			return -1
		}
		if t.byID == nil {
			t.byID = make(map[core.JobID]int)
		}
		k, t.Jobs = len(t.Jobs), append(t.Jobs, *j)
		t.byID[j.ID] = k
	}
	t.last = k
	return k
}

// Add adds a span of a job, within the limits of an hour. It sets s.Job.
func (t *Sheet) Add(j *Job, s Span) {
	s.Job = t.jobOf(j, sheetJobs)
	s.Start = min(max(s.Start, 0), latest-1)
	s.End = min(max(s.End, s.Start), latest-1)
	t.put(s)
	if c, most := s.class(), [2]int{sheetSpans, sheetFailed}; t.count[c] > most[c] {
		for t.count[c] > most[c]*3/4 && t.coarsen(c) {
		}
	}
}

// put appends a span, or adds it to the one of its slot.
func (t *Sheet) put(s Span) {
	if grain := t.Grain[s.class()]; s.End-s.Start < grain {
		at := slot{int64(s.Start / grain), int32(s.Job), int32(s.State)}
		if k, ok := t.bySlot[at]; ok {
			t.Spans[k].sum(&s)
			return
		}
		if t.bySlot == nil {
			t.bySlot = make(map[slot]int)
		}
		t.bySlot[at] = len(t.Spans)
	}
	t.Spans = append(t.Spans, s)
	t.count[s.class()]++
}

func (s *Span) sum(other *Span) {
	if other.Start < s.Start {
		s.Start, s.Task, s.Exit = other.Start, other.Task, other.Exit
	}
	s.End, s.Tasks, s.Held = max(s.End, other.End), s.Tasks+other.Tasks, s.Held+other.Held
}

// coarsen doubles the grain of a class and sums up anew; false: all of its spans are summed up as far as they can be.
func (t *Sheet) coarsen(class int) bool {
	if t.Grain[class] >= latest {
		return false
	}
	t.Grain[class] = max(2*t.Grain[class], time.Millisecond)
	all := t.Spans
	t.Spans, t.count = all[:0], [2]int{}
	clear(t.bySlot)
	for _, s := range all {
		t.put(s)
	}
	return true
}

// job returns the job of a span; the zero Job if it has none.
func (t *Sheet) job(s *Span) *Job {
	if s.Job < 0 || s.Job >= len(t.Jobs) {
		return new(Job)
	}
	return &t.Jobs[s.Job]
}

// clone returns a copy of what is stored.
func (t *Sheet) clone() *Sheet {
	return &Sheet{Jobs: slices.Clone(t.Jobs), Spans: slices.Clone(t.Spans), Grain: t.Grain}
}
