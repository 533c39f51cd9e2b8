package home

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/durable"
	"github.com/filchsched/filch/steal/core"
)

// This file names the jobs that a journal has lost. A list beside the journal has each job that was accepted, until the
// job is forgotten. It is written after the journal, and synced only before a snapshot, so that a submission costs no
// second sync: a process that is killed leaves it complete, and a power failure some seconds short.

// A LostJob was accepted, and is not in the journal any more.
type LostJob struct {
	Seq       uint64    `json:"job"` // of its core.JobID
	Title     string    `json:"title,omitempty"`
	Runs      string    `json:"runs,omitempty"`
	Tasks     int       `json:"tasks,omitempty"`
	Submitted time.Time `json:"submitted,omitzero"`
	Lost      time.Time `json:"lost,omitzero"`      // when that was noticed
	Forgotten bool      `json:"forgotten,omitzero"` // the table has forgotten the job, as it does with old ones
}

const (
	// lostJobTTL is how long a lost job is remembered.
	lostJobTTL = 30 * 24 * time.Hour
	// maxAcceptedSlack is how many lines the list may have beyond its jobs.
	maxAcceptedSlack = 10_000
)

// An acceptedList is the list on disk. The zero value has no file, and remembers nothing.
type acceptedList struct {
	path string

	mu    sync.Mutex
	jobs  map[uint64]LostJob // guarded by mu, like what follows
	file  *os.File           // nil: the list cannot be written
	lines int
}

// openAcceptedList reads a list. Lines that are damaged name no job.
func openAcceptedList(path string) (*acceptedList, error) {
	a := &acceptedList{path: path, jobs: make(map[uint64]LostJob)}
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return a, err
	}
	for line := range bytes.Lines(text) {
		var j LostJob
		if json.Unmarshal(line, &j) == nil && j.Seq != 0 {
			a.apply(j)
		}
	}
	return a, nil
}

func (a *acceptedList) apply(j LostJob) {
	if j.Forgotten {
		delete(a.jobs, j.Seq)
	} else {
		a.jobs[j.Seq] = j
	}
	a.lines++
}

// reconcile returns the jobs that are lost, the oldest first. here and forgotten say what the journal has, and what it
// says of jobs that are not there any more. From now on the list has these jobs.
func (a *acceptedList) reconcile(here map[uint64]LostJob, forgotten map[uint64]bool) ([]LostJob, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	var lost []LostJob
	for seq, j := range a.jobs {
		if _, ok := here[seq]; ok || forgotten[seq] || !j.Lost.IsZero() && now.Sub(j.Lost) > lostJobTTL {
			continue
		}
		if j.Lost.IsZero() {
			j.Lost = now
		}
		lost = append(lost, j)
	}
	slices.SortFunc(lost, func(a, b LostJob) int { return cmp.Compare(a.Seq, b.Seq) })
	a.jobs = here
	for _, j := range lost {
		a.jobs[j.Seq] = j
	}
	return lost, a.rewrite()
}

// rewrite writes the list anew. a.mu is held.
func (a *acceptedList) rewrite() error {
	var b bytes.Buffer
	w := json.NewEncoder(&b)
	for _, seq := range slices.Sorted(maps.Keys(a.jobs)) {
		_ = w.Encode(a.jobs[seq]) // memory has no errors
	}
	if a.file != nil {
		_ = a.file.Close()
		a.file = nil
	}
	err := durable.Replace(a.path, &b)
	if err == nil {
		a.file, err = os.OpenFile(a.path, os.O_WRONLY|os.O_APPEND, 0)
	}
	a.lines = len(a.jobs)
	return err
}

// add notes that a job was accepted, or forgotten.
func (a *acceptedList) add(j LostJob) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.file == nil {
		return
	}
	a.apply(j)
	b, _ := json.Marshal(j) // it can be encoded
	_, err := a.file.Write(append(b, '\n'))
	if err != nil || a.lines > 2*len(a.jobs)+maxAcceptedSlack {
		_ = a.rewrite() // else the list ends here, and what is lost later has no name
	}
}

// sync has the list survive a power failure.
func (a *acceptedList) sync() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.file != nil {
		_ = a.file.Sync() // else a job that was forgotten may be taken for a lost one
	}
}

func (a *acceptedList) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.file != nil {
		_ = a.file.Close()
		a.file = nil
	}
}

// findLostJobs compares the list with the jobs that the log has, and returns those that are lost.
func (s *jobStore) findLostJobs(here map[uint64]LostJob, forgotten map[uint64]bool) []LostJob {
	if s.Accepted == "" {
		return nil
	}
	list, err := openAcceptedList(s.Accepted)
	s.accepted = list
	var lost []LostJob
	if err == nil {
		lost, err = list.reconcile(here, forgotten)
	}
	if err != nil {
		s.Warn("cannot read or write the list of accepted jobs: jobs still run, but if their journal is ever damaged, this node cannot report which jobs were lost", err)
	}
	for _, j := range lost {
		s.Warn("a submitted job is lost", fmt.Errorf("job %v (%s), submitted at %v, has disappeared from the journal: submit it again",
			core.JobID{Home: s.Home, Seq: j.Seq}, cmp.Or(j.Title, j.Runs), j.Submitted.Format(time.DateTime)))
	}
	return lost
}

// acceptedEntry is what the list has of a job.
func (j *Job) acceptedEntry() LostJob {
	return LostJob{Seq: j.ID.Seq, Title: j.Title, Runs: j.terms.Name, Tasks: j.N, Submitted: j.Submitted}
}

// Lost returns the jobs that this home has accepted, and that its journal has lost, the oldest first. They are
// remembered for a month.
func (t *Table) Lost() []LostJob {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.lostJobs
}
