package history

import (
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

const (
	// Capacity is the number of finished attempts that a Log holds.
	Capacity = 4096
	// Window is how far back a Log reaches at least, however short the tasks are.
	Window = 2 * time.Minute

	maxJobs   = 192 // jobs in a Log; the oldest attempts are dropped to make room
	maxName   = 48  // bytes in a job's name, program and user
	maxTenant = 128 // bytes; no tenant is longer, so clipping never merges two tenants
)

// A Job describes the job that attempts belong to.
type Job struct {
	ID   core.JobID `json:"id"`
	Name string     `json:"name,omitempty"` // for display; may be empty
	Runs string     `json:"runs,omitempty"` // the function or program

	User   string `json:"user,omitempty"` // User and Tenant are empty if unknown
	Tenant string `json:"tenant,omitempty"`
}

// clipped returns j with the given ID and with its strings truncated to the stored lengths.
func (j Job) clipped(id core.JobID) Job {
	return Job{id, task.Clip(j.Name, maxName), task.Clip(j.Runs, maxName), task.Clip(j.User, maxName), task.Clip(j.Tenant, maxTenant)}
}

// An Attempt is one execution of a task, or several short consecutive executions on one group of cores.
type Attempt struct {
	Job   Job // zero if the attempts belong to several jobs
	Task  uint64
	Tasks uint64        // number of tasks; Task is the first
	Rows  Rows          // an attempt on non-adjacent cores is reported once per group
	Start time.Duration // on the node's clock
	Took  time.Duration
	Busy  time.Duration // the part of Took without the gaps between merged attempts
	State task.State    // Done, Failed or Cancelled
	Exit  int           // at most 255
}

// Rows is a group of N adjacent cores, starting at First.
type Rows struct{ First, N int }

// A record is an Attempt packed into 32 bytes.
type record struct {
	start time.Duration
	took  float32 // in seconds
	busy  float32
	task  uint32
	tasks uint32
	job   uint16 // index in Log.jobs; 0 for several jobs
	first uint16 // the first row
	rows  uint16
	state uint8
	exit  uint8
}

type jobEntry struct {
	Job
	used int // reference count, from records and running pieces
}

// A Log holds one node's running and recent attempts. The zero Log is empty. Its methods must not be called
// concurrently.
type Log struct {
	records []record // a ring buffer
	next    uint64   // number of the next record; its index is next % Capacity
	first   uint64   // number of the oldest valid record
	last    []uint64 // for each row, the number of its latest record plus 1
	jobs    []jobEntry
	byID    map[core.JobID]uint16
	rows    rows
	running []*Running // unordered
	spare   []*Running // free list
}

// A Running describes a piece that has not ended.
type Running struct {
	Job    Job
	Tasks  core.Span
	Start  time.Duration
	Rows   []Rows
	Bodies [][]byte // the encoded tasks; nil if their owner keeps them

	// The caller of Begin sets the resources that the piece holds.
	Cores, GPUs float64
	Named       bool          // it needs resources other than cores and memory
	Charged     time.Duration // the time up to which it has been added to the Accounts

	job uint16 // index in Log.jobs
	at  int    // index in Log.running
}

// Begin records that a piece starts on the given number of cores; of is the node's total. It calls about for the job's
// description if the Log does not have one. The result is valid until End.
func (l *Log) Begin(now time.Duration, id core.JobID, about func() Job, tasks core.Span, cores, of int) *Running {
	var r *Running
	if last := len(l.spare) - 1; last >= 0 {
		r, l.spare = l.spare[last], l.spare[:last]
	} else {
		r = new(Running)
	}
	r.job = l.jobOf(id, about)
	r.Job, r.Tasks, r.Start, r.Charged, r.Bodies = l.jobs[r.job].Job, tasks, now, now, nil
	if r.job == 0 {
		r.Job = about().clipped(id) // all job entries are in use by running pieces
	}
	r.Rows = l.rows.take(r.Rows[:0], max(1, cores), of)
	r.at, l.running = len(l.running), append(l.running, r)
	return r
}

// End records how a piece ended. tasks may cover fewer tasks than were passed to Begin.
func (l *Log) End(r *Running, now time.Duration, tasks core.Span, state task.State, exit int) {
	last := len(l.running) - 1
	l.running[r.at], l.running[last].at = l.running[last], r.at
	l.running[last], l.running = nil, l.running[:last]
	defer l.release(r.job)
	l.rows.free(r.Rows)
	l.spare = append(l.spare, r)
	if tasks.Len() == 0 {
		return
	}
	took := float32((now - r.Start).Seconds())
	for _, rows := range r.Rows {
		l.add(record{
			start: r.Start, took: took, busy: took, task: uint32(min(tasks.Lo, math.MaxUint32)), tasks: uint32(min(tasks.Len(), math.MaxUint32)),
			first: uint16(rows.First), rows: uint16(rows.N), state: uint8(state), exit: uint8(min(max(exit, 0), math.MaxUint8)), job: r.job,
		})
	}
}

// Running returns copies of the running pieces, in no particular order. The data that they refer to is read-only.
func (l *Log) Running() []Running {
	all := make([]Running, 0, len(l.running))
	for _, r := range l.running {
		one := *r
		one.Rows = slices.Clone(r.Rows)
		all = append(all, one)
	}
	return all
}

// Each calls f for each running piece, in no particular order.
func (l *Log) Each(f func(*Running)) {
	for _, r := range l.running {
		f(r)
	}
}

func (l *Log) at(number uint64) *record { return &l.records[number%Capacity] }

// short returns the maximum duration of a merged record in seconds. It is chosen so that two records per row in each
// such interval would fill the log in Window.
func (l *Log) short() float32 {
	return float32(Window.Seconds()) * float32(l.rows.most) * 2 / Capacity
}

// add appends a record, or merges it into the latest record on its rows.
func (l *Log) add(r record) {
	for len(l.last) < int(r.first)+int(r.rows) {
		l.last = append(l.last, 0)
	}
	if n := l.last[r.first]; n > l.first {
		if old := l.at(n - 1); old.sum(&r, l.short()) {
			if old.job != r.job {
				l.release(old.job)
				old.job = 0
			}
			return
		}
	}
	if l.next-l.first == Capacity {
		l.forget()
	}
	if len(l.records) < Capacity {
		l.records = append(l.records, r)
	} else {
		*l.at(l.next) = r
	}
	l.jobs[r.job].used++
	l.next++
	for k := range r.rows {
		l.last[r.first+k] = l.next
	}
}

// sum merges a later record into r, and reports whether it did. It merges only records that have equal rows and
// outcomes and together span at most most seconds.
func (r *record) sum(later *record, most float32) bool {
	took := float32((later.start - r.start).Seconds()) + later.took
	if r.first != later.first || r.rows != later.rows || r.state != later.state || r.exit != later.exit || took > most || later.start < r.start {
		return false
	}
	r.took, r.busy, r.tasks = took, r.busy+later.busy, r.tasks+later.tasks
	return true
}

// forget drops the oldest record.
func (l *Log) forget() {
	l.release(l.at(l.first).job)
	l.first++
}

// jobOf returns the index of a job's entry, creating it if necessary, and increments its reference count. It returns 0
// if running jobs occupy all entries.
func (l *Log) jobOf(id core.JobID, about func() Job) uint16 {
	if k, ok := l.byID[id]; ok {
		l.jobs[k].used++
		return k
	}
	if l.byID == nil {
		l.byID = make(map[core.JobID]uint16)
		l.jobs = append(l.jobs, jobEntry{})
	}
	for len(l.byID) == maxJobs && l.first < l.next {
		l.forget()
	}
	if len(l.byID) == maxJobs {
		return 0
	}
	k := 1 + slices.IndexFunc(l.jobs[1:], func(j jobEntry) bool { return j.used == 0 })
	if k == 0 {
		k, l.jobs = len(l.jobs), append(l.jobs, jobEntry{})
	}
	l.jobs[k], l.byID[id] = jobEntry{about().clipped(id), 1}, uint16(k)
	return uint16(k)
}

// release decrements the reference count of a job's entry, and frees the entry at zero.
func (l *Log) release(k uint16) {
	if k == 0 {
		return
	}
	j := &l.jobs[k]
	if j.used--; j.used == 0 {
		delete(l.byID, j.ID)
		j.Job = Job{}
	}
}

// Lately returns the attempts that ended within Window, oldest first. If there are more than most, it merges short
// attempts that share cores, and then omits the oldest if necessary.
func (l *Log) Lately(now time.Duration, most int) []Attempt {
	var all []record
	for n := l.first; n < l.next; n++ {
		if r := l.at(n); r.start+seconds(r.took) >= now-Window {
			all = append(all, *r)
		}
	}
	for short := l.short(); len(all) > most && short <= float32(Window.Seconds()); short *= 2 {
		all = summed(all, short)
	}
	all = all[max(0, len(all)-most):]
	list := make([]Attempt, 0, len(all))
	for _, r := range all {
		a := Attempt{
			Task: uint64(r.task), Tasks: uint64(r.tasks), Rows: Rows{int(r.first), int(r.rows)}, Start: r.start, Took: seconds(r.took), Busy: seconds(r.busy),
			State: task.State(r.state), Exit: int(r.exit),
		}
		if r.job != 0 {
			a.Job = l.jobs[r.job].Job
		}
		list = append(list, a)
	}
	return list
}

// summed merges, in place, consecutive records on a row that together span at most short seconds.
func summed(all []record, short float32) []record {
	latest := make(map[uint16]int) // maps a row to its latest record in kept
	kept := all[:0]
	for _, r := range all {
		if k, ok := latest[r.first]; ok && kept[k].sum(&r, short) {
			if kept[k].job != r.job {
				kept[k].job = 0
			}
			continue
		}
		for k := range r.rows {
			latest[r.first+k] = len(kept)
		}
		kept = append(kept, r)
	}
	return kept
}

func seconds(s float32) time.Duration { return time.Duration(float64(s) * float64(time.Second)) }
