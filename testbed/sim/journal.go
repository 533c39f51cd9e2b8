package sim

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file has the journals of durable jobs. In most worlds a change is on the disk at once. In those of the theme "journals" a write takes its time, and
// a crash loses what is not synced, as in production (node/home, store.go): users and peers are told of a change after the sync, and the disk may be full for a while.

// maxWriteDelay bounds the time of a write that a node waits for.
const maxWriteDelay = 50 * time.Millisecond

// A disk holds the journal and the identity of a node.
type disk struct {
	incarnation uint64
	jobs        []*journalEntry // what is synced

	losesUnsynced bool // a crash loses what is not synced
	full          bool // it takes nothing
	pending       []journalWrite
	writing       int // how many of todo are being written; 0: none
}

type journalEntry struct {
	core.Restored
	committed core.Spans[bool]
	notes     core.Spans[core.Note]
}

// A change of the journal. What is not synced after a crash has not happened.
type journalWrite struct {
	apply    func() // it is on the disk
	onSynced func() // the process goes on after that; nil: with nothing
	onLost   func() // a crash has lost it; nil: that changes nothing
}

func (d *disk) find(id core.JobID) *journalEntry {
	for _, r := range d.jobs {
		if r.Job == id {
			return r
		}
	}
	return nil
}

// restoredJobs returns what the journal has. While the disk is full, nothing of it starts.
func (n *node) restoredJobs() (jobs []core.Restored) {
	for _, r := range n.disk.jobs {
		job := r.Restored
		for s := range r.committed.Runs() {
			job.Committed = append(job.Committed, s.Span)
		}
		job.Notes = slices.Collect(r.notes.Runs())
		if n.disk.full {
			job.Held = "the disk is full"
			n.w.check.job(r.Job).paused = true
		}
		jobs = append(jobs, job)
	}
	return jobs
}

// journalEffect has the journal keep what an effect says of a durable job.
func (n *node) journalEffect(e core.Effect) {
	if n.disk == nil {
		return
	}
	check := &n.w.check
	switch e := e.(type) {
	case core.Submitted:
		n.journalJob(n.w.specs[e.Job])
	case core.Commit:
		if f := check.job(e.Piece.Job); f.terms.Durable {
			n.journalCommit(f, &e)
		}
	case core.Noted:
		n.writeJournal(journalWrite{apply: func() { n.disk.find(e.Job).notes.Set(e.Notes.Span, e.Notes.Value) }})
	case core.Mark:
		c := journalWrite{apply: func() { n.disk.find(e.Job).Granted = e.Granted }, onSynced: func() { n.step(core.Marked{Job: e.Job}) }}
		if n.disk.losesUnsynced {
			n.writeJournal(c)
			return
		}
		life := n.life
		n.w.after(time.Duration(n.w.extraRand.IntN(int(maxWriteDelay))), func() {
			if n.life == life && n.alive { // else the write was not over
				n.writeJournal(c)
			}
		})
	case core.CancelAccepted:
		if f := check.job(e.Job); f.terms.Durable {
			n.writeJournal(journalWrite{
				apply:    func() { n.disk.find(e.Job).Cancelled = n.disk.find(e.Job).Cancelled || !n.disk.losesUnsynced }, // else the outcomes say it
				onSynced: func() { f.cancelAnswered = true },
				onLost:   func() { f.cancelAccepted = f.cancelAnswered },
			})
		}
	case core.Stopped:
		if f := check.job(e.Job); f.terms.Durable {
			n.writeJournal(journalWrite{apply: func() {}, onLost: func() { f.stopped = false }})
		}
	}
}

// journalJob accepts a durable job. Its tasks come when it is on the disk.
func (n *node) journalJob(b *jobSpec) {
	if !b.terms.Durable {
		return
	}
	r := &journalEntry{Restored: core.Restored{Job: b.job, Terms: b.terms, N: uint64(len(b.behaviors))}}
	c := journalWrite{apply: func() { n.disk.jobs = append(n.disk.jobs, r) }}
	if f := n.w.check.job(b.job); n.disk.losesUnsynced {
		f.unacknowledged = true
		c.onSynced = func() {
			f.unacknowledged = false
			n.step(core.Extend{Job: r.Job, N: r.N})
		}
	}
	n.writeJournal(c)
}

// journalCommit shows outcomes when they are on the disk, and has home acknowledge them.
func (n *node) journalCommit(f *jobState, e *core.Commit) {
	n.writeJournal(journalWrite{
		apply: func() {
			r := n.disk.find(f.id)
			r.committed.Set(e.Piece.Span, true)
			r.Cancelled = r.Cancelled || n.disk.losesUnsynced && e.State == task.Cancelled
			for i := e.Piece.Lo; i < e.Piece.Hi; i++ {
				f.tasks[i].synced = true
			}
		},
		onSynced: func() {
			if n.disk.losesUnsynced && e.Host != n.id && e.State != task.Cancelled {
				n.step(core.Kept{Job: f.id, Span: e.Piece.Span})
			}
		},
		onLost: func() {
			f.done = false
			for i := e.Piece.Lo; i < e.Piece.Hi; i++ {
				f.tasks[i].committed = 0
			}
		},
	})
}

// writeJournal writes a change: at once, or with all others that come before the next write begins.
func (n *node) writeJournal(c journalWrite) {
	if !n.disk.losesUnsynced {
		c.apply()
		if c.onSynced != nil {
			c.onSynced()
		}
		return
	}
	n.disk.pending = append(n.disk.pending, c)
	n.syncJournal()
}

// syncJournal writes all changes that wait, again and again while the disk is full.
func (n *node) syncJournal() {
	d, life := n.disk, n.life
	if d.writing > 0 || len(d.pending) == 0 {
		return
	}
	d.writing = 1 + n.w.extraRand.IntN(len(d.pending)) // others come while it begins
	n.w.after(n.w.extraDuration(0, maxWriteDelay), func() {
		if n.life != life {
			return
		}
		some := d.pending[:d.writing:d.writing]
		if d.full {
			n.w.logf("%s: its disk is full", n.name)
			n.w.after(time.Second, func() {
				if n.life == life {
					d.writing = 0
					n.syncJournal()
				}
			})
			return
		}
		d.pending, d.writing = d.pending[d.writing:], 0
		for _, c := range some {
			c.apply()
		}
		for _, c := range some {
			if c.onSynced != nil {
				c.onSynced()
			}
		}
		n.syncJournal()
	})
}

// loseUnsynced is the part of a crash that hits the journal. Of a write under way the first changes may be there.
func (n *node) loseUnsynced() {
	d := n.disk
	if d == nil || len(d.pending) == 0 {
		return
	}
	there := 0
	if !d.full {
		there = n.w.extraRand.IntN(d.writing + 1)
	}
	for i, c := range d.pending {
		if i < there {
			c.apply()
		} else if c.onLost != nil {
			c.onLost()
		}
	}
	n.w.logf("%s: its journal loses %d of %d changes", n.name, len(d.pending)-there, len(d.pending))
	d.pending, d.writing = nil, 0
}

// enableLossyJournals gives all homes of a world with full disks journals that lose what is not synced.
func (w *world) enableLossyJournals(faults []string) {
	if !slices.Contains(faults, "full") {
		return
	}
	for i, n := range w.nodes {
		if n.disk == nil && i < 2 {
			n.disk = &disk{}
		}
		if n.disk != nil {
			n.disk.losesUnsynced = true
		}
	}
}

// fillDisk fills the disk of a home for a while. Its durable jobs are paused meanwhile.
func (w *world) fillDisk(lasts time.Duration) {
	n := w.nodes[w.rng.IntN(2)]
	if n.disk.full {
		return
	}
	w.recordFault(lasts+time.Second, "the disk of %s is full for %v", n.name, lasts)
	n.disk.full = true
	n.pauseDurableJobs(true)
	w.after(lasts, func() {
		n.disk.full = false
		n.pauseDurableJobs(false)
	})
}

func (n *node) pauseDurableJobs(on bool) {
	for _, f := range n.w.check.jobList {
		if f.home == n && n.alive && f.terms.Receipts && f.runJob == nil && !f.isLost() {
			f.paused = false // other tasks may start in this step
			n.step(core.PauseJob{Job: f.id, On: on})
			f.paused = on && !n.frozen // a frozen node reads that later
		}
	}
}

// crashDuringCancel cancels a durable job of a home that crashes while the journal takes the cancel.
func (w *world) crashDuringCancel(home *node, back time.Duration) {
	for _, f := range w.check.jobList {
		if f.home != home || !home.alive || home.frozen || !f.terms.Receipts || f.unacknowledged || f.done || f.cancelAccepted {
			continue
		}
		w.recordFault(back, "%s crashes after a cancel, back after %v", home.name, back)
		w.cancelJob(f)
		w.after(w.extraDuration(0, maxWriteDelay), home.crash)
		w.after(back+maxWriteDelay, home.reboot)
		return
	}
}

// submit submits a job. If the journal may lose it, its tasks come when it is on the disk.
func (n *node) submit(b *jobSpec) {
	tasks := uint64(len(b.behaviors))
	if b.terms.Durable && n.disk.losesUnsynced {
		if n.disk.full {
			n.w.logf("%s refuses job %d", n.name, b.ref)
			return
		}
		b.terms.Receipts, tasks = true, 0
	}
	n.step(core.Submit{Ref: b.ref, Terms: b.terms, N: tasks})
}

// cancelJob has a user cancel a job, again and again until home has answered.
func (w *world) cancelJob(f *jobState) {
	if f.cancelAnswered || f.isLost() {
		return
	}
	w.logf("%v is cancelled", f.id)
	f.home.step(core.CancelJob{Job: f.id})
	if f.terms.Receipts {
		w.after(time.Second, func() { w.cancelJob(f) })
	}
}

// noteReported notes which outcomes a holder has reported: ends are acknowledged, too.
func (c *checker) noteReported(holder *node, all []core.Outcome) {
	for _, o := range all {
		f := c.job(o.Piece.Job)
		for i := o.Piece.Lo; i < o.Piece.Hi && f.terms.Receipts && f.runJob == nil; i++ {
			if f.tasks[i].reported == nil {
				f.tasks[i].reported = make(map[*node]core.Attempt)
			}
			f.tasks[i].reported[holder] = o.Piece.Attempt
		}
	}
}

// checkAcknowledged checks that the outcomes of durable jobs are on disk when their home says that it has recorded them: then their holder forgets them.
func (c *checker) checkAcknowledged(home, to *node, pieces []core.Piece) {
	for _, p := range pieces {
		f := c.job(p.Job)
		if home != f.home || !f.terms.Receipts || f.runJob != nil {
			continue
		}
		for i := p.Lo; i < p.Hi; i++ {
			if t := &f.tasks[i]; t.committed != 0 && t.committed != task.Cancelled && t.committedAttempt == p.Attempt && t.reported[to] == p.Attempt && !t.synced {
				c.failTask(f, i, "synced: %s acknowledges task %d of %v to %s, and its outcome is not on disk", home.name, i, f.id, to.name)
			}
		}
	}
}
