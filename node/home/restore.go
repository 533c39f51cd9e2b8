package home

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// Restore takes up the jobs that earlier processes of this home have left in its journal. From then on the table takes durable jobs. It is
// called before Begin.
func (t *Table) Restore(from Journal) ([]*Job, error) {
	s := newStore(t, from)
	t.mu.Lock()
	t.store = s
	t.mu.Unlock()
	r := reading{table: t, store: s, jobs: make(map[uint64]*readJob), home: from.Home, forgotten: make(map[uint64]bool)}
	lost := func(err error) {
		s.Warn("part of the journal of jobs is lost", err)
		r.damaged(err)
	}
	if err := r.open(lost); err != nil {
		return nil, err
	}
	size, err := s.log.Size()
	if err != nil {
		return nil, err
	}
	s.size.Store(size)
	s.live.Store(0) // of what follows
	t.mu.Lock()
	here := make(map[uint64]LostJob)
	for _, id := range slices.Sorted(maps.Keys(r.jobs)) {
		j := r.jobs[id]
		if j.came < j.N && j.damaged {
			j.failLost()
		}
		if j.came == j.N || j.damaged { // else its submission was never acknowledged
			s.jobs[id] = &stored{j.Job, j.N, j.size}
			s.live.Add(j.size + j.logged)
			t.take(j.Job)
			here[id] = j.acceptedAs()
		}
	}
	t.lost = s.missing(here, r.forgotten)
	t.mu.Unlock()
	t.links.restore()
	t.makeRoom(0)
	if r.damage || r.renamed { // it is told once: the files are kept under another name
		s.list.sync()
		if err := s.log.Snapshot(s.state); err != nil {
			s.Warn("cannot repair the damaged journal", err)
		}
	}
	t.begins()
	return t.Jobs(), nil
}

// take lists a job that the journal has. t.mu is held.
func (t *Table) take(j *Job) {
	for _, k := range j.outputs {
		t.kept += k.size()
	}
	t.jobs = append(t.jobs, j)
	t.records[j.ID] = j
	t.tasks += j.N
	t.bodies += j.size
	if j.counts.Ended() == j.N {
		j.ended = j.Submitted.Add(j.outcomes.at(int(j.order[j.N-1])).at)
		t.finished++
		j.finished = true
		close(j.done)
	}
}

// Restored is what the driver has to know of a job that Restore has returned.
func (j *Job) Restored() core.Restored {
	j.mu.Lock()
	defer j.mu.Unlock()
	r := core.Restored{Job: j.ID, Terms: j.terms, N: uint64(j.N), Cancelled: j.counts.Cancelled > 0, Granted: j.granted, Notes: j.openNotes(), Held: j.paused, Withheld: j.withheld()}
	if j.store != nil && r.Held == "" && j.ended.IsZero() {
		r.Held = cmp.Or(j.store.Full(), j.early(), j.behind())
	}
	for i := range j.N {
		at := uint64(i)
		switch last := len(r.Committed) - 1; {
		case j.outcomes.at(i).state == 0:
		case last >= 0 && r.Committed[last].Hi == at:
			r.Committed[last].Hi++
		default:
			r.Committed = append(r.Committed, core.Span{Lo: at, Hi: at + 1})
		}
	}
	return r
}

// Durable tells whether the job survives its node.
func (j *Job) Durable() bool { return j.terms.Durable }

// A readJob is a job while the journal is read.
type readJob struct {
	*Job
	came    int   // how many of its tasks have been read
	size    int64 // of their records
	damaged bool  // some of the journal behind its beginning is lost
}

// reading gathers the records of a journal.
type reading struct {
	table     *Table
	store     *store
	jobs      map[uint64]*readJob
	damage    bool            // some is lost
	home      core.PeerID     // gives its name to all jobs, also if it had another one before; "": each keeps its home
	renamed   bool            // there are such jobs
	forgotten map[uint64]bool // jobs that the table has forgotten, as the journal says; nil if that is not asked

	inflater inflater
	ends     endRecords // room for those of a record
}

// open opens the log of the store.
func (r *reading) open(lost func(error)) (err error) {
	r.store.log, err = r.store.Open(func(record []byte) {
		if err := r.record(record); err != nil {
			lost(err)
		}
	}, lost)
	return err
}

// record takes in a record, which is valid until it returns.
func (r *reading) record(b []byte) error {
	if r.keep(b) {
		return nil
	}
	kind, text, err := r.inflater.decode(b)
	if err != nil {
		return err
	}
	switch kind {
	case recordJob:
		var begin jobRecord
		if err = msgpack.Unmarshal(text, &begin); err != nil {
			return err
		}
		if begin.N < 1 || begin.N > MaxTasks {
			return fmt.Errorf("a job in the journal has an invalid number of tasks: %d", begin.N)
		}
		former := begin.Home
		begin.Home = cmp.Or(string(r.home), former)
		j := &readJob{Job: r.table.restored(r.store, &begin)}
		if former != begin.Home {
			r.renamed = true
			j.paused = fmt.Sprintf("this node had the identity %s when the job was submitted, so other nodes may still be running some of its tasks", former)
		}
		if begin.Series != nil {
			j.came = begin.N
		}
		r.jobs[begin.Job] = j
		return j.add(0, &begin.Tasks, len(b))
	case recordTasks:
		var more tasksRecord
		if err = msgpack.Unmarshal(text, &more); err == nil && r.jobs[more.Job] != nil {
			j := r.jobs[more.Job]
			j.addFiles(more.Files)
			err = j.add(more.First, &more.Tasks, len(b))
		}
	case recordChanges:
		all := changes{Ends: r.ends}
		if err = msgpack.Unmarshal(text, &all); err == nil {
			r.changes(&all)
		}
		clear(all.Ends)
		r.ends = all.Ends[:0]
	default:
		err = fmt.Errorf("the journal contains the unknown record type %d, possibly from a newer release", kind)
	}
	return err
}

// restored makes the job that a journal has, without its tasks.
func (t *Table) restored(s *store, r *jobRecord) *Job {
	of := Submission{Title: r.Title, Terms: r.Terms.terms(), Header: r.Header, At: timeOf(r.At)}
	r.links(&of, r.Home, r.N)
	if of.Series == nil {
		of.Bodies = make([][]byte, r.N)
	}
	s.Describe(&of)
	j := t.newJob(&of, time.Unix(0, r.Submitted))
	j.ID, j.store = core.JobID{Home: core.PeerID(r.Home), Seq: r.Job}, s
	return j
}

// add takes in tasks from an index on.
func (j *readJob) add(first int, more *bodies, size int) error {
	j.came += more.N
	j.Job.size += int64(len(more.Text))
	j.size += int64(size)
	return j.tasks.add(first, more)
}

// keep takes in a record that has only tasks, and is long, without unpacking it; false: it is another one.
func (r *reading) keep(b []byte) bool {
	if len(b) == 0 || b[0] != recordTasks|recordPacked {
		return false
	}
	_, text, err := r.inflater.open(b)
	if err != nil {
		return false
	}
	id, p, size, ok := peekTasks(text)
	j := r.jobs[id]
	if !ok || j == nil || !j.tasks.keep(p, b) {
		return false
	}
	j.came += p.n
	j.Job.size += size
	j.size += int64(len(b))
	return true
}

// changes takes in what became of jobs.
func (r *reading) changes(all *changes) {
	job := func(place int, first, n uint64) *Job {
		if place < 0 || place >= len(all.Jobs) {
			return nil
		}
		j := r.jobs[all.Jobs[place]]
		if j == nil || n == 0 || first+n > uint64(j.N) || first+n < n {
			return nil
		}
		return j.Job
	}
	host := func(place int) core.PeerID {
		if place < 1 || place > len(all.Hosts) {
			return ""
		}
		return core.PeerID(all.Hosts[place-1])
	}
	for i := range all.Ends {
		e := &all.Ends[i]
		if j := job(e.Job, e.First, e.N); j != nil {
			end := e.ending(host(e.Host))
			j.enter(&end)
		}
	}
	for _, n := range all.Notes {
		if j := job(n.Job, n.First, n.N); j != nil {
			j.notes.Set(core.Span{Lo: n.First, Hi: n.First + n.N}, core.Note{
				Fails: n.Fails, Losses: n.Losses, Smells: n.Smells, Failed: core.Attempt{Incarnation: n.Incarnation, N: n.Attempt}, Suspect: n.Suspect,
			})
		}
	}
	for _, m := range all.Marks {
		if j := job(m.Job, 0, m.Below); j != nil {
			j.granted = core.Granted{Below: m.Below}
			for _, h := range m.Peers {
				j.granted.Peers = append(j.granted.Peers, core.Holder{Peer: host(h.Host), Incarnation: h.Incarnation, Session: h.Session})
			}
		}
	}
	for _, p := range all.Pauses {
		if j := job(p.Job, 0, 1); j != nil {
			j.ends, j.paused = p.Ends, p.Why
		}
	}
	for _, place := range all.Begun {
		if j := job(place, 0, 1); j != nil {
			j.at.Store(0)
		}
	}
	for _, id := range all.Forgotten {
		if r.forgotten != nil {
			r.forgotten[id] = true
		}
		delete(r.jobs, id)
	}
}

func (r *endRecord) ending(host core.PeerID) ending {
	e := ending{
		Span: core.Span{Lo: r.First, Hi: r.First + r.N}, host: host,
		outcome: outcome{
			state: task.State(r.State), tries: r.Tries, exit: r.Exit, attempt: r.Attempt, reason: r.Reason,
			ran: time.Duration(r.Ran) * time.Microsecond, at: time.Duration(r.At) * time.Millisecond,
		},
	}
	if r.Output != nil {
		e.outputs = map[uint32]*output{uint32(r.First): r.Output.output()}
	}
	return e
}
