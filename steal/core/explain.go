package core

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/steal/internal/lease"
	"github.com/filchsched/filch/steal/internal/local"
	"github.com/filchsched/filch/steal/internal/report"
)

// This file explains where a task is, where it has been, why it was placed on a node, and why it is waiting.

// ExplainTask returns this node's knowledge about a task. Its cost is linear in the length of the job's event log.
func (c *Core) ExplainTask(id JobID, index uint64) Story {
	s := Story{Job: id, Index: index, State: "unknown"}
	c.explainHeld(&s)
	s.Waits = append(s.Waits, c.silentHolderReasons(id, Span{Lo: index, Hi: index + 1})...)
	j := c.localJob(id)
	if j == nil {
		c.archive.explain(&s)
		return s
	}
	s.Home, s.Older = true, j.Log().DroppedCount
	st := j.StateOf(index)
	s.State = [...]string{"unknown", "queued", "held", "committed", "queued", "queued"}[st]
	s.Lines = append(s.Lines, j.Log().LinesForTask(index)...)
	n := j.NoteAt(index)
	s.Failures, s.Losses, s.Blamed, s.Suspect = int(n.Fails), int(n.Losses), int(n.Smells), n.Suspect
	if j.MayHaveEarlierHolder(index) {
		s.Attempts = append(s.Attempts, Live{State: "granted"})
	}
	for d := range c.selfAndHolders {
		for h := range d.Holds(id) {
			if h.Lo <= index && index < h.Hi {
				l := Live{Peer: d.peer, Attempt: h.Attempt, State: "granted"}
				if j.isWaitingForGang(index) {
					s.Waits = []string{c.gangWaitReason(j)}
				} else if h.KnownStarted || h.StartRecorded {
					l.State = "started"
				}
				s.Attempts = append(s.Attempts, l)
			}
		}
	}
	s.Refusals = append(s.Refusals, j.refusalCounts()...)
	switch st {
	case lease.Queued:
		s.Waits, _ = c.jobWaitReasons(j)
		if why := c.eachNodeWaitReason(j, index); why != "" {
			s.Waits = []string{why}
		}
	case lease.Withheld:
		if why := j.failures.submitterWaitReasons[index]; why != "" {
			s.Waits = []string{why}
		}
	case lease.NeedsOtherNode:
		s.Waits = []string{"the task could not start on " + c.machine.OwnName() + " and needs another node", c.notStolenReason(id)}
	}
	return s
}

// explainHeld adds to s whether the task is frozen, and this node's knowledge of it as a holder or middle.
func (c *Core) explainHeld(s *Story) {
	for _, f := range c.machine.Frozen() {
		if f.Job == s.Job && f.Lo <= s.Index && s.Index < f.Hi {
			why := reasonFrozen(f.For)
			if c.machine.RunOf(f.Piece).IsFrozenForOwner() {
				why = "frozen: " + c.machine.NotLendingReason().String()
			}
			s.Waits = append(s.Waits, why)
		}
	}
	if p := c.leases.FindRemoteJobLog(s.Job); p != nil {
		s.Lines, s.Older = append(s.Lines, p.LinesForTask(s.Index)...), p.DroppedCount
		s.Refusals = append(s.Refusals, p.Refusals.Sorted()...)
	}
	for u := range c.grantors {
		h := u.heldJob(s.Job)
		if h == nil {
			continue
		}
		if q, ok := h.SlotAt(s.Index); ok {
			s.Attempts = append(s.Attempts, Live{Peer: c.step.Config.ID, Attempt: q.Attempt(), State: q.State.String(), To: q.SubHolder})
			if c.machine.IsWaitingForGang(h.Piece(q)) {
				s.Attempts[len(s.Attempts)-1].State = "ready, and waits for the others of its gang"
			}
			if q.State == ClaimRunning && h.terms.NeedsFencing() && !q.HasLease(c.step.Now) {
				s.Waits = append(s.Waits, "the command is stopped, because "+c.machine.OwnName()+" has no valid lease from the task's home node")
			}
			if q.State == ClaimUnstarted {
				s.Waits = append(s.Waits, c.heldWaitReasons(h, q)...)
			}
		}
	}
}

// heldWaitReasons returns the reasons why a task held for another home node has not started.
func (c *Core) heldWaitReasons(h *heldJob, q lease.Slot) (why []string) {
	switch {
	case !q.HasLease(c.step.Now):
		why = append(why, c.machine.OwnName()+" has no valid lease from the task's home node")
	case q.NeedsPermission():
		why = append(why, "a node was lost while it had this task, so the home node must first record the new start")
	default:
		why, _ = c.localWaitReasons(&h.terms, h.tenant)
	}
	return append(why, c.notStolenReason(h.id))
}

// jobWaitReasons returns the reasons why a queued task of a local job has not started. beginsWithExclusion is set
// if the first reason only says that this node cannot run the task.
func (c *Core) jobWaitReasons(j *job) (why []string, beginsWithExclusion bool) {
	if reason := c.jobLimitReason(j); reason != "" {
		return []string{reason}, false
	}
	if t := c.effectiveTerms(j); t != &j.terms && c.machine.ExclusionReason(t) != cause.None {
		wish := "a node with " + strings.Join(t.Where.Preferred(), ", ")
		if len(t.Where.Preferred()) == 0 {
			wish = "the node that has its argument"
		}
		why = append(why, fmt.Sprintf("the job waits up to %v for a preferred node: %s", preferenceTimeout, wish))
	}
	if j.failures.avoidsLocalNode {
		return []string{c.describeExclusion(cause.CannotStartJob), c.notStolenReason(j.id)}, true
	}
	local, isExcluded := c.localWaitReasons(&j.terms, j.tenant)
	if !isExcluded && c.waitsForLargerMachine(j) {
		local, isExcluded = []string{c.describeExclusion(tooFewCores)}, true
	}
	return append(append(why, local...), cmp.Or(c.remoteWaitReason(j), c.PassedOver(j.id), c.notStolenReason(j.id))), isExcluded && len(why) == 0
}

const (
	reasonPaused     = "the job is paused"
	reasonMaxRunning = "the job is already running as many tasks as it allows"
)

// jobLimitReason returns why a job's next task could not start even on a free core, or "" if it could.
func (c *Core) jobLimitReason(j *job) string {
	switch {
	case j.paused && j.pauseReason != "":
		return reasonPaused + ": " + j.pauseReason + c.machine.DescribeScheduled(j.tenant)
	case j.paused:
		return reasonPaused
	case j.allowedByRate() == 0:
		return fmt.Sprintf("the job's --rate allows one task start every %v", j.terms.Every)
	case c.clusterResourceWaitReason(j) != "":
		return c.clusterResourceWaitReason(j)
	case c.ceilingWaitReason(j) != "":
		return c.ceilingWaitReason(j)
	case j.terms.Gang > 0:
		return c.gangWaitReason(j)
	case c.allowedTasks(j) == 0 && j.contention.isSerial():
		return reasonContention
	case c.allowedTasks(j) == 0:
		return reasonMaxRunning
	}
	return ""
}

// WaitsForCores reports whether a job of this home node has queued tasks that none of the job's own limits holds back.
func (c *Core) WaitsForCores(id JobID) bool {
	j := c.localJob(id)
	return j != nil && j.HasQueuedTasks() && c.jobLimitReason(j) == ""
}

// localWaitReasons returns the reasons why a task does not start on this node, and whether this node is excluded from
// running it. x is nil if the job has no tenant yet.
func (c *Core) localWaitReasons(t *Terms, x *local.Tenant) (why []string, isExcluded bool) {
	bar := c.machine.ExclusionReason(t)
	if x != nil {
		bar = cmp.Or(bar, c.machine.CeilingShortfall(x.JobID().Home, t))
	}
	if c.machine.IsCordonedFor(t) {
		bar = cause.Cordoned
	}
	if bar != cause.None {
		return []string{c.describeExclusion(bar)}, true
	}
	return c.machine.NoRoomReasons(t, x, c.machine.OwnName()), false
}

func (c *Core) describeExclusion(why cause.Cause) string {
	return c.machine.OwnName() + " cannot run it: " + why.String()
}

// describeLimitLine returns the end of a sentence that names the jobs which stand in the way of j under a limit. l may
// be nil.
func (c *Core) describeLimitLine(l *limitLine, j *job) (text string) {
	by := make(map[JobID]task.Amount)
	for d := range c.selfAndHolders {
		for id := range d.Jobs() {
			if o := c.localJob(id); o != nil && slices.ContainsFunc(o.limitPlaces, func(p limitPlace) bool { return p.line == l }) {
				by[id] = l.need(&o.terms) * task.Amount(o.Outstanding())
			}
		}
	}
	if holders := c.machine.DescribeHolders(by, j.id); holders != "" {
		text = ", held by " + holders
	}
	if l.reservedAgainst(j) > 0 {
		text += ", and job " + c.machine.JobName(l.first.id) + " is next"
	}
	return text
}

// maxExplainedMachines limits the other machines that the explanation of a wait describes.
const maxExplainedMachines = 3

// remoteWaitReason returns what a job waits for on the machines that have its bid, or "" if none has reported that. A
// job deep in a queue has no bid, and waits for the same as the first job of its cohort.
func (c *Core) remoteWaitReason(j *job) string {
	var all []string
	for d := range c.holders {
		s := d.bids.standingOf(j.id)
		if s == nil && j.cohort != nil {
			s = d.bids.standingOf(j.cohort.members[0].id)
		}
		switch {
		case s == nil || s.Why == cause.None || !d.IsConnected() || !d.bids.hasBid(s.Job):
		case s.Wait < 0:
			all = append(all, c.step.NameOf(d.peer)+" cannot run it: "+s.Why.String())
		default:
			all = append(all, s.Why.String())
		}
	}
	slices.Sort(all)
	if more := len(all) - maxExplainedMachines; more > 0 {
		all = append(all[:maxExplainedMachines], fmt.Sprintf("other nodes (%d) have no room either", more))
	}
	return strings.Join(all, "; ")
}

// WaitsFor returns the reasons why no task of a local job is running. It returns nil if a task is running, or if the
// job is finished or unknown.
func (c *Core) WaitsFor(id JobID) []string {
	why, _ := c.idleJobReasons(c.localJob(id))
	return why
}

// idleJobReasons implements WaitsFor, with the results of jobWaitReasons. j may be nil.
func (c *Core) idleJobReasons(j *job) (why []string, beginsWithExclusion bool) {
	if why := cmp.Or(c.frozenWaitReason(j), j.submitterWaitReason()); why != "" {
		return []string{why}, false
	}
	if j == nil || j.Outstanding() > 0 && !(j.gang.isGathering && len(j.gang.runningGangs) == 0) || !j.HasQueuedTasks() && !j.gang.isGathering {
		return nil, false
	}
	if c.waitsOnlyForAbsentNodes(j) && !j.paused {
		return []string{c.absentNodesReason(j)}, false
	}
	return c.jobWaitReasons(j)
}

// WaitsToBegin returns the reason why no task of a local job has started yet, or "" if one has or the job is unknown.
func (c *Core) WaitsToBegin(id JobID) string {
	if j := c.localJob(id); j == nil || j.CommittedCount() > 0 {
		return ""
	}
	why, beginsWithExclusion := c.idleJobReasons(c.localJob(id))
	if !beginsWithExclusion { // an exclusion alone does not explain why no other node takes the task
		why = why[:min(len(why), 1)]
	}
	return strings.Join(why, "; ")
}

// notStolenReason returns the reason why no other node has taken a task of the job.
func (c *grantor) notStolenReason(id JobID) string {
	room, asked := 0, 0
	for d := range c.holders {
		if d.isWaitingForWork() {
			room++
		}
		if d.dirs.IsProofPending(id) {
			asked++
		}
	}
	switch {
	case asked > 0:
		return fmt.Sprintf("nodes with spare capacity (%d) have not confirmed yet that they have the job's directory", asked)
	case room == 0:
		return "no other node is asking for work"
	}
	return fmt.Sprintf("other nodes (%d) are asking for work, but none can take this task", room)
}

// reasonFrozen returns the explanation for a command that is frozen in favour of a tenant or job.
func reasonFrozen(by string) string {
	return "frozen: " + by + " is below its fair share and is using the core until this task's next turn"
}

// frozenWaitReason returns the reason if all outstanding tasks of a local job are frozen, and "" otherwise. j may be
// nil.
func (c *Core) frozenWaitReason(j *job) string {
	n, by := uint64(0), ""
	for _, f := range c.machine.Frozen() {
		if j != nil && f.Job == j.id {
			n, by = n+f.Len(), f.For
		}
	}
	if n == 0 || n < j.Outstanding() {
		return ""
	}
	return reasonFrozen(by)
}

// Explain returns ExplainTask as lines of text.
func (c *Core) Explain(id JobID, index uint64) []string {
	story := c.ExplainTask(id, index)
	return report.StoryLines(&story)
}
