package core

import (
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file handles jobs of an owner that executes the tasks that start at their home: a `filch run`. The home decides
// when there is a core for a task. The owner runs it with its own user, directory and environment, writes its output, and decides
// whether it has its outcome; so the home only records what the owner reports.

// ranByOwner records the outcome of a task that its job's owner has executed, or queues the task again. If the task could not start, home looks for
// another node first, as for all jobs, and the owner gets the outcome as a Commit.
func (c *Core) ranByOwner(ev Finished) {
	j := c.jobs[ev.Piece.Job]
	r := c.runOf(ev.Piece)
	if !c.endRun(ev.Piece, ev.Ran, ev.State == task.Cancelled) || j == nil {
		return
	}
	if ev.Smell {
		c.homeOutcome(c.local, &Outcome{Piece: ev.Piece, Ran: ev.Ran, Host: c.cfg.ID, Exceptions: []Exception{
			{Index: ev.Piece.Lo, State: task.Failed, Exit: ev.Exit, Smell: true, Reason: ev.Reason},
		}})
		return
	}
	if ev.State != task.Cancelled {
		c.est.learn(j.terms.Name, ev.Ran, ev.Piece.Len())
		j.recordUsage(ev.Ran, ev.Piece.Len())
		j.ranAt(&Outcome{Piece: ev.Piece, Host: c.cfg.ID})
	}
	c.endHolds(j, c.local, ev.Piece, true)
	end := Commit{Piece: ev.Piece, State: ev.State, Exit: ev.Exit, Host: c.cfg.ID, Ran: ev.Ran, Owner: true}
	switch at, _ := j.state.Get(ev.Piece.Lo); {
	case at == taskCommitted: // the job was cancelled meanwhile
	case r.takenFor() != "" && ev.State == task.Cancelled:
		j.tookBack(ev.Piece, c.cfg.ID, ev.Ran, r.takenFor())
	case ev.Again:
		j.charge(ev.Piece.Lo, func(n *Note) bool { return n.fail(math.MaxUint8) })
		j.tell(entry{Kind: storyFailed, Span: ev.Piece.Span, Attempt: ev.Piece.Attempt, Peer: c.cfg.ID, Why: "it will be retried: " + end.ended()})
	default:
		c.commit(j, end)
	}
	c.settle(j, ev.Piece.Span)
	c.stoppedDue(j)
}

// lend has the cores of what runs of a job count as free, or takes them back. If others run there by then, all share the cores until some have
// ended, as with tasks that start beside others (entitled.go).
func (c *machine) lend(id JobID, on bool) {
	for p, r := range c.runs {
		if p.Job == id {
			c.lendRun(r, on)
		}
	}
}

func (c *machine) lendRun(r *running, on bool) {
	switch {
	case r.lent == on || r.frozen > 0:
		return
	case on:
		c.use(r, -r.cores)
	default:
		c.use(r, r.cores)
	}
	r.lent = on
	c.slack = min(c.slack, c.busy())
}

// startOver starts tasks of jobs that may use more cores than there are: the user of -j asks for as many commands at a
// time, because they mostly wait.
func (c *Core) startOver() {
	for j := range c.distinctJobs() {
		if !j.terms.Over || j.tenant == nil {
			continue
		}
		c.startBeyond(j.tenant, task.Amount(j.terms.Here)*c.coresOf(&j.terms))
	}
}

// spareHere returns how many more tasks of a job may start on this process's cores now.
func (c *home) spareHere(j *job) uint64 {
	spare, here := c.spare(j), uint64(j.terms.Here)
	if here == 0 || spare == 0 {
		return spare
	}
	for _, h := range c.local.held(j.id) {
		here -= min(here, h.Len())
	}
	return min(spare, here)
}

// receiptPatience is how long an outcome waits for its owner before its holder is told all the same that it is recorded: the holder would
// send it again. If home's process ends before the owner has it, the task runs once more. A durable job has no such limit: its outcomes are
// acknowledged when they are on disk.
const receiptPatience = BeatEvery * 9 / 10

// An owed acknowledgement of an outcome waits until the owner of the job has that outcome.
type owed struct {
	to    PeerID
	piece Piece
	until time.Duration
}

// acknowledge tells a holder that its outcome is recorded, once the job's owner has it.
func (c *Core) acknowledge(d *downlink, p Piece) {
	j := c.jobs[p.Job]
	if j == nil || len(j.unkept.In(p.Span)) == 0 {
		d.collect(&d.recordeds, p)
		return
	}
	if !slices.ContainsFunc(j.owed, func(o owed) bool { return o.to == d.peer && o.piece == p }) {
		until := c.now + receiptPatience
		if j.terms.Durable {
			until = never
		}
		j.owed = append(j.owed, owed{d.peer, p, until})
		c.receiptsAt = min(c.receiptsAt, until)
		c.alarm(c.receiptsAt)
	}
}

// ownerHas records that the owner of a job has the outcomes of a span.
func (c *Core) ownerHas(ev Kept) {
	if j := c.jobs[ev.Job]; j != nil {
		if j.terms.Carries && len(j.unkept.In(ev.Span)) > 0 {
			j.missing.spreadAgain()
		}
		j.unkept.Clear(ev.Span)
		c.payReceipts(j)
		if j.terms.Carries {
			c.serveSoon()
		}
	}
}

// payReceipts sends the acknowledgements of a job that are due.
func (c *Core) payReceipts(j *job) {
	j.owed = slices.DeleteFunc(j.owed, func(o owed) bool {
		if c.now < o.until && len(j.unkept.In(o.piece.Span)) > 0 {
			c.receiptsAt = min(c.receiptsAt, o.until)
			return false
		}
		if d := c.downs[o.to]; d != nil {
			d.collect(&d.recordeds, o.piece)
		}
		return true
	})
}

// receiptsDue sends acknowledgements that have waited for too long.
func (c *Core) receiptsDue() {
	if !c.comes(&c.receiptsAt) {
		return
	}
	for _, j := range c.jobOrder {
		c.payReceipts(j)
	}
	if c.receiptsAt != never {
		c.alarm(c.receiptsAt)
	}
}

// Away returns how many tasks of a job of this home are at peers. One that two peers have counts twice.
func (c *grantor) Away(id JobID) (n uint64) {
	for _, d := range c.downList {
		for _, h := range d.held(id) {
			n += h.Len()
		}
	}
	return n
}
