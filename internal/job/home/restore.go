package home

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/steal/core"
)

// Restore loads the jobs that earlier processes of this node wrote to the journal. From then on the table accepts
// durable jobs. It must be called before Begin.
func (t *Table) Restore(from Journal) ([]*Job, error) {
	s := newStore(t, from)
	t.mu.Lock()
	t.store = s
	t.mu.Unlock()
	r := replayer{table: t, store: s, jobs: make(map[uint64]*replayedJob), home: from.Home, forgotten: make(map[uint64]bool)}
	lost := func(err error) {
		s.Warn("part of the journal of jobs is lost", err)
		r.markDamaged(err)
	}
	if err := r.openAndReplay(lost); err != nil {
		return nil, err
	}
	size, err := s.log.Size()
	if err != nil {
		return nil, err
	}
	s.logBytes.Store(size)
	s.liveBytes.Store(0) // the size of a journal snapshot is recomputed below
	t.mu.Lock()
	here := make(map[uint64]LostJob)
	for _, id := range slices.Sorted(maps.Keys(r.jobs)) {
		j := r.jobs[id]
		if j.tasksRead < j.N && j.damaged {
			j.failLostTasks()
		}
		if j.tasksRead == j.N || j.damaged { // otherwise the submission was never acknowledged
			s.jobs[id] = &storedJob{j.Job, j.N, j.recordBytes}
			s.liveBytes.Add(j.recordBytes + j.journal.size)
			t.addRestored(j.Job)
			here[id] = j.acceptedEntry()
		}
	}
	t.lostJobs = s.findLostJobs(here, r.forgotten)
	t.mu.Unlock()
	t.deps.restore()
	t.reserveOutput(0)
	if r.damaged || r.homeIDChanged {
		// Rewrite the journal, so that the problem is reported only once. Damaged files stay under another name.
		s.accepted.sync()
		if err := s.log.Snapshot(s.snapshotRecords); err != nil {
			s.Warn("cannot repair the damaged journal", err)
		}
	}
	t.countCrashAndMaybePause()
	return t.Jobs(), nil
}

// addRestored adds a job that was read from a journal to the table. t.mu must be held.
func (t *Table) addRestored(j *Job) {
	for _, k := range j.printed.outputs.All() {
		t.outputBytes += k.size()
	}
	t.jobs, j.retention.isListed = append(t.jobs, j), true
	t.entries[j.ID] = j
	t.numTasks += j.Len()
	t.bodyBytes += j.spec.size
	if j.progress.counts.Ended() == j.Len() {
		j.mu.Lock() // the owner of a replicated job's files already has the job
		j.progress.endedAt = j.Submitted.Add(j.progress.outcomes.at(int(j.progress.finishOrder[j.Len()-1])).endedAfter)
		j.mu.Unlock()
		t.addRestoredFinished(j)
		close(j.done)
	}
}

// Restored returns the state that the driver needs to resume a job that Restore returned.
func (j *Job) Restored() core.Restored {
	waits := j.Waits() // this asks the Stage, so j.mu must not be held
	j.mu.Lock()
	defer j.mu.Unlock()
	r := core.Restored{Job: j.ID, Terms: j.Terms(), N: uint64(j.Len()), Cancelled: j.progress.wasCancelled, Granted: j.journal.granted, Notes: j.unfinishedNotes(), Held: j.gate.pauseReason, Withheld: j.blockedTasks()}
	r.HasCancelledTasks = j.progress.counts.Cancelled > 0
	if j.store != nil && r.Held == "" && j.progress.endedAt.IsZero() {
		r.Held = cmp.Or(j.store.Full(), waits)
	}
	for i := range j.Len() {
		at := uint64(i)
		switch last := len(r.Committed) - 1; {
		case j.progress.outcomes.at(i).state == 0:
		case last >= 0 && r.Committed[last].Hi == at:
			r.Committed[last].Hi++
		default:
			r.Committed = append(r.Committed, core.Span{Lo: at, Hi: at + 1})
		}
	}
	return r
}

// Durable reports whether the job survives a restart of its node.
func (j *Job) Durable() bool { return j.spec.terms.Durable }

// A replayedJob is a job that is being read from the journal.
type replayedJob struct {
	*Job
	tasksRead   int
	listedSoFar [][]byte // see addListedTasks
	recordBytes int64    // bytes of the journal records that contained the job's tasks
	damaged     bool     // the journal is damaged somewhere after the job's first record
}

// A replayer rebuilds jobs from the records of a journal.
type replayer struct {
	table         *Table
	store         *jobStore
	jobs          map[uint64]*replayedJob
	damaged       bool            // some journal records are lost
	home          core.PeerID     // if set, replaces the home node in the ID of every job
	homeIDChanged bool            // a job's ID in the journal names a different home node than the field home
	forgotten     map[uint64]bool // jobs that the journal records as forgotten; nil if not needed

	inflater   inflater
	outcomeBuf outcomeRecords // decoding buffer, reused for each record
}

// openAndReplay opens the store's log and replays its records. It calls lost for each damaged part.
func (r *replayer) openAndReplay(lost func(error)) (err error) {
	r.store.log, err = r.store.Open(func(record []byte) {
		if err := r.applyRecord(record); err != nil {
			lost(err)
		}
	}, lost)
	return err
}

// applyRecord replays one record. b is valid only until applyRecord returns.
func (r *replayer) applyRecord(b []byte) error {
	if r.keepCompressed(b) {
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
		if begin.N < 1 || begin.N > defaults.MaxJobTasks {
			return fmt.Errorf("a job in the journal has an invalid number of tasks: %d", begin.N)
		}
		former := begin.Home
		begin.Home = cmp.Or(string(r.home), former)
		j := &replayedJob{Job: r.table.jobFromRecord(r.store, &begin)}
		if former != begin.Home {
			r.homeIDChanged = true
			j.gate.pauseReason = fmt.Sprintf("this node had the identity %s when the job was submitted, so other nodes may still be running some of its tasks", former)
		}
		if begin.Series != nil {
			j.tasksRead = begin.N
		}
		r.jobs[begin.Job] = j
		return j.addTasks(0, &begin.Tasks, len(b))
	case recordTasks:
		var more tasksRecord
		if err = msgpack.Unmarshal(text, &more); err == nil && r.jobs[more.Job] != nil {
			j := r.jobs[more.Job]
			j.addFiles(more.Files)
			err = j.addTasks(more.First, &more.Tasks, len(b))
		}
	case recordListed:
		var more listedRecord
		if err = msgpack.Unmarshal(text, &more); err == nil && r.jobs[more.Job] != nil {
			err = r.jobs[more.Job].addListedTasks(&more, len(b))
		}
	case recordChanges:
		all := changesRecord{Ends: r.outcomeBuf}
		if err = msgpack.Unmarshal(text, &all); err == nil {
			r.applyChanges(&all)
		}
		clear(all.Ends)
		r.outcomeBuf = all.Ends[:0]
	default:
		err = fmt.Errorf("the journal contains the unknown record type %d, possibly from a newer release", kind)
	}
	return err
}

// jobFromRecord creates the job that a record describes, without its tasks.
func (t *Table) jobFromRecord(s *jobStore, r *jobRecord) *Job {
	r.Terms.Require = slices.DeleteFunc(r.Terms.Require, func(label string) bool { return label == r.GuardLabel })
	of := Submission{Title: r.Title, Terms: r.Terms.terms(), Header: r.Header, At: fromUnixNano(r.At)}
	r.applyTo(&of, r.Home, r.N)
	if of.Series == nil {
		of.Bodies = make([][]byte, r.N)
	}
	s.Describe(&of)
	j := t.newJob(&of, time.Unix(0, r.Submitted))
	j.ID, j.store = core.JobID{Home: core.PeerID(r.Home), Seq: r.Job}, s
	j.spec.source = r.Source
	return j
}

// addTasks stores tasks, starting at index first. size is the size of the record that contained them.
func (j *replayedJob) addTasks(first int, more *packedBodies, size int) error {
	j.tasksRead += more.N
	j.Job.spec.size += int64(len(more.Text))
	j.recordBytes += int64(size)
	return j.spec.tasks.add(first, more)
}

// keepCompressed stores a compressed record of tasks as it is, to be decompressed on demand. It returns false for any
// other record, which the caller then has to decode.
func (r *replayer) keepCompressed(b []byte) bool {
	if len(b) == 0 || b[0] != recordTasks|compressedBit {
		return false
	}
	_, text, err := r.inflater.open(b)
	if err != nil {
		return false
	}
	id, p, size, ok := peekTasks(text)
	j := r.jobs[id]
	if !ok || j == nil || !j.spec.tasks.keepCompressed(p, b) {
		return false
	}
	j.tasksRead += p.n
	j.Job.spec.size += size
	j.recordBytes += int64(len(b))
	return true
}

// applyChanges replays a batch of changes to jobs.
func (r *replayer) applyChanges(all *changesRecord) {
	job := func(place int, first, n uint64) *Job {
		if place < 0 || place >= len(all.Jobs) {
			return nil
		}
		j := r.jobs[all.Jobs[place]]
		if j == nil || n == 0 || first+n > uint64(j.Len()) || first+n < n {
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
	for _, i := range all.CancelledAlone {
		if 0 <= i && i < len(all.Ends) {
			all.Ends[i].State = uint8(task.Cancelled)
		}
	}
	for i := range all.Ends {
		e := &all.Ends[i]
		if j := job(e.Job, e.First, e.N); j != nil {
			end := e.toSpanOutcome(host(e.Host))
			j.storeOutcome(&end)
		}
	}
	for _, n := range all.Notes {
		if j := job(n.Job, n.First, n.N); j != nil {
			j.journal.attemptNotes.Set(core.Span{Lo: n.First, Hi: n.First + n.N}, core.Note{
				Fails: n.Fails, Losses: n.Losses, Smells: n.Smells, Failed: core.Attempt{Incarnation: n.Incarnation, N: n.Attempt}, Suspect: n.Suspect,
			})
		}
	}
	for _, m := range all.Marks {
		if j := job(m.Job, 0, m.Below); j != nil {
			j.journal.granted = core.Granted{Below: m.Below}
			for _, h := range m.Peers {
				j.journal.granted.Peers = append(j.journal.granted.Peers, core.Holder{Peer: host(h.Host), Incarnation: h.Incarnation, Session: h.Session})
			}
		}
	}
	for _, p := range all.Pauses {
		if j := job(p.Job, 0, 1); j != nil {
			j.gate.nodeCrashes, j.gate.pauseReason = p.Ends, p.Why
		}
	}
	for _, u := range all.Updates {
		if j := job(u.Job, 0, 1); j != nil {
			j.spec.terms.Revise(new(u.Terms.terms()))
		}
	}
	for _, place := range all.Begun {
		if j := job(place, 0, 1); j != nil {
			j.gate.notBefore.Store(0)
		}
	}
	for _, id := range all.Forgotten {
		if r.forgotten != nil {
			r.forgotten[id] = true
		}
		delete(r.jobs, id)
	}
}

func (r *outcomeRecord) toSpanOutcome(host core.PeerID) spanOutcome {
	e := spanOutcome{
		Span: core.Span{Lo: r.First, Hi: r.First + r.N}, host: host,
		outcome: outcome{
			state: task.State(r.State), tries: r.Tries, exit: r.Exit, attempt: r.Attempt, reason: r.Reason,
			runTime: time.Duration(r.Ran) * time.Microsecond, endedAfter: time.Duration(r.At) * time.Millisecond,
		},
	}
	if r.Output != nil {
		e.outputs = map[uint32]*output{uint32(r.First): r.Output.output()}
	}
	return e
}
