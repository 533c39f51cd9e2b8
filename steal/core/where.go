package core

import (
	"iter"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/task"
)

// This file decides where tasks may run, based on the job's constraints (Where) and each node's capabilities.

// Reasons why a task cannot run on a node. They are counted and shown like the reasons from task.Bounds.
const (
	reasonFunction = "the node does not have this function"
	reasonPaused   = "the job is paused"
	reasonFull     = "the job is already running as many tasks as it allows"
	reasonProving  = "the node has not confirmed yet that it has the job's directory"
	reasonUnsaid   = "the node has not reported yet which files it has"
	reasonSooner   = "the tasks would start sooner without moving"
	reasonNoDir    = "the node does not have the job's directory"
	reasonUnlent   = "the node has no cores, and found no other node to take the tasks"
	reasonLater    = "the job has a --rate, and the node could not start a task immediately"
	reasonOldGang  = "the node runs an older release of filch, which does not support gangs"
	reasonLacks    = "tasks of this job could not start there"
)

// excludes returns the reason why a node with these labels may not run the job's tasks, or "" if it may.
func (w *Where) excludes(p PeerID, labels []string) string {
	b := w.bounds(nil)
	return b.Why(&task.Site[PeerID]{ID: p, Home: true, Labels: labels})
}

func (w *Where) bounds(needs *task.Resources) task.Bounds[PeerID] {
	return task.Bounds[PeerID]{Needs: needs, Require: w.Require, Prefer: w.wishes, On: w.On, Avoid: w.Avoid, Shares: w.Dir != nil, Local: w.Local}
}

// bars returns the reason why a node other than the home node cannot run the tasks, or "" if it can. If needs is nil,
// resources are not checked.
func (t *Terms) bars(s *task.Site[PeerID], needs *task.Resources) string {
	b := t.Where.bounds(needs)
	b.Kind = t.Kind
	return b.Why(s)
}

// barred returns the reason why the job's placement or resource needs exclude this node, or "". It does not check the
// kind of task.
func (c *machine) barred(t *Terms) string {
	if why := t.Where.excludes(c.cfg.ID, c.cfg.Labels); why != "" {
		return why
	}
	return c.lacks(t)
}

// barredJob is like barred for a local job, but also considers the cordon and the job's preferences. If its tasks
// failed to start on this node, the job waits for other nodes.
func (c *Core) barredJob(j *job) string {
	switch {
	case c.keptOut(&j.terms):
		return reasonCordoned
	case j.missing.away:
		return reasonLacks
	}
	return c.barredBy(c.narrowed(j))
}

// barredBy is like barred for the terms of a local job.
func (c *machine) barredBy(t *Terms) string {
	why := c.barred(t)
	if t.Kind == task.KindFunc && strings.HasPrefix(why, string(task.BarKept)) {
		return c.lacks(t) // a program may call its own functions regardless of its labels
	}
	return why
}

// unable returns the reason why this node cannot run another home node's tasks, or "" if it can.
func (c *machine) unable(t *Terms) string {
	if why := t.bars(&task.Site[PeerID]{ID: c.cfg.ID, Kinds: c.cfg.Kinds, Labels: c.cfg.Labels}, nil); why != "" {
		return why
	}
	if !knows(c.functions, t) {
		return reasonFunction
	}
	return c.lacks(t)
}

// unable returns the reason why peer p, which made the offer, cannot run the tasks, or "" if it can.
func (o *Offer) unable(p PeerID, t *Terms) string {
	why := t.bars(&task.Site[PeerID]{ID: p, Kinds: o.Kinds, Labels: o.Labels}, nil)
	switch {
	case why != "":
		return why
	case !knows(o.Functions, t):
		return reasonFunction
	case t.Gang > 0 && !slices.ContainsFunc(o.Free, func(f task.Need) bool { return f.Name == gangsKnown }):
		return reasonOldGang
	case o.Memory > 0 && t.Needs.Memory > o.Memory:
		return reasonMemory
	}
	if _, short := o.takes(t); short != "" {
		return notEnough(short) + " free"
	}
	return ""
}

// takes returns how many tasks with these terms fit into the offer's free named resources and gang cores. If none fits,
// short names the lacking resource. Offers from earlier releases list no resources.
func (o *Offer) takes(t *Terms) (n uint64, short string) {
	if n = o.takesOfGang(t); n == 0 {
		return 0, task.Cores
	}
	for _, need := range t.Needs.Named {
		if task.IsClusterWide(need.Name) {
			continue
		}
		free := task.Amount(0)
		if k := slices.IndexFunc(o.Free, func(f task.Need) bool { return f.Name == need.Name }); k >= 0 {
			free = o.Free[k].Amount
		}
		if n = min(n, uint64(max(0, free)/max(1, need.Amount))); n == 0 {
			return 0, need.Name
		}
	}
	return n, ""
}

// fill subtracts the resources of n tasks from o.Free.
func (o *Offer) fill(t *Terms, n uint64) {
	if t.Gang > 0 {
		o.fillWithGang(t, n)
	}
	for _, need := range t.Needs.Named {
		for k := range o.Free {
			if o.Free[k].Name == need.Name {
				o.Free[k].Amount -= need.Amount * task.Amount(n)
			}
		}
	}
}

// spare returns how many of a job's queued tasks may leave the queue now.
func (c *home) spare(j *job) uint64 {
	c.examined++
	if j.paused {
		return 0
	}
	n := min(j.turns(), c.countedSpare(j), c.gangSpare(j))
	if most := uint64(j.terms.Where.MaxRunning); most > 0 {
		n = min(n, most-min(most, j.places()))
	}
	return j.wholeGang(n)
}

// places returns how many of a job's tasks count against concurrency limits. A task that returns files counts until
// they have been delivered, because the next task may start as soon as it ends and may need them.
func (j *job) places() uint64 {
	if j.terms.Carries {
		return j.out + j.unkept.Len()
	}
	return j.out
}

// pause pauses or resumes a job. Running tasks continue unless ev.Halt is set.
func (c *Core) pause(ev PauseJob) {
	j := c.jobs[ev.Job]
	if j == nil {
		return
	}
	if j.halted = ev.On && ev.Halt; j.halted {
		c.dropHolds(j.id, Span{0, j.n})
	}
	c.lend(j.id, ev.On && ev.Lend)
	j.held = ev.Why
	if j.tenant != nil || ev.In > 0 {
		c.setLater(c.claimOf(j), ev.On, ev.In)
	}
	if j.paused == ev.On {
		return
	}
	j.leaveCohort()
	j.paused = ev.On
	if ev.On {
		j.tell(entry{Kind: storyPaused, Span: Span{0, j.n}})
		c.recall(j.id, Span{0, j.n})
		c.breakUp(j)
		return
	}
	j.untold = c.now + LeaseTTL
	j.tell(entry{Kind: storyResumed, Span: Span{0, j.n}})
	if j.queued() {
		c.wakeJob(j)
	}
}

// FunctionHash returns the FNV-1a hash of a function's name, which identifies the function in offers.
func FunctionHash(name string) uint32 {
	h := uint32(2166136261)
	for i := range len(name) {
		h = (h ^ uint32(name[i])) * 16777619
	}
	return h
}

// knows reports whether a node with these functions can run a job. An empty list stands for a node that does not list
// its functions.
func knows(functions []uint32, t *Terms) bool {
	return len(functions) == 0 || t.Kind != task.KindFunc || slices.Contains(functions, FunctionHash(t.Name))
}

// learnFunctions changes the functions that this node announces. A standing offer lists the old functions, so it is
// withdrawn and made again.
func (c *Core) learnFunctions(hashes []uint32) {
	if slices.Equal(hashes, c.functions) {
		return
	}
	c.functions = slices.Clone(hashes)
	c.thief.withdraw(c)
	c.thief.nextAsk = c.now
}

// Known yields each peer that has listed its functions, with their FunctionHash values. The lists belong to the Core
// and must not be modified.
func (c *grantor) Known() iter.Seq2[PeerID, []uint32] {
	return func(yield func(PeerID, []uint32) bool) {
		for _, d := range c.downList {
			if len(d.last.Functions) > 0 && !yield(d.peer, d.last.Functions) {
				return
			}
		}
	}
}
