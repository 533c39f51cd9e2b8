package core

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file explains where a task is, where it has been, why it was placed on a node, and why it is waiting.

// A Story is a node's knowledge about one task. The home node knows most. A node that holds the task, or held it
// recently, knows where it sent the task and which peers refused it.
type Story struct {
	Job      JobID
	Index    uint64
	Home     bool   // this node is the job's home node and still remembers the job
	State    string // the task's state: "queued", "held" or "committed" on the home node, and otherwise "unknown"
	Lines    []Line // the task's events, in order
	Older    uint64 // number of the job's events that have been discarded
	Attempts []Live // the attempts that are started or granted and have not ended
	Refusals []RefusalCount
	Waits    []string // reasons why the task is not running now
	// Failures counts the task's failed attempts, which are limited by its retries. Losses counts attempts that were
	// lost with their node, which are limited by Terms.CrashLimit. Blamed counts failures that were attributed to the
	// node instead of the task.
	Failures, Losses, Blamed int
	Suspect                  bool // the task was lost with a holder and may have started, so it is granted alone
}

// A Line is one event that concerns some tasks of a job.
type Line struct {
	At      time.Duration // when the event happened, on the clock that is passed to Step
	What    string        // the kind of event, such as "granted to"
	Span    Span          // the tasks concerned
	Attempt Attempt
	Peer    PeerID
	Why     string
	Choice  Choice     // the estimates behind the placement; set for a grant to a peer
	Ended   task.State // state of the task's outcome; 0 for other events
}

// A Choice holds the estimates that determined where a task was placed.
type Choice struct {
	Level    uint8         // distance of the peer; smaller is nearer
	Here     time.Duration // the wait until the last queued task would start locally
	Queue    time.Duration // wait for a free core at the peer
	Transfer time.Duration // time to send the grant and the task's description
	Task     time.Duration // run time of the task
	Return   time.Duration // time to return the outcome
	Age      time.Duration // age of the peer's offer
}

// There returns the expected delay until the task starts at the peer.
func (c *Choice) There() time.Duration { return c.Queue + c.Transfer }

// String formats the choice for display.
func (c Choice) String() string {
	round := func(d time.Duration) time.Duration { return d.Round(time.Microsecond) }
	if c.There() == 0 {
		return fmt.Sprintf("a task takes %v", round(c.Task)) // the task started locally
	}
	return fmt.Sprintf("a task takes %v; here it starts in %v, there in %v (queue %v, transfer %v), return %v; level %d, its offer was %v old",
		round(c.Task), round(c.Here), round(c.There()), round(c.Queue), round(c.Transfer), round(c.Return), c.Level, round(c.Age))
}

// A Live is an attempt that has been started or granted and has not ended.
type Live struct {
	Peer    PeerID // the holder; empty if unknown because the grant predates a restart
	Attempt Attempt
	State   string // the attempt's state, such as "granted" or "started"; on a holder, the local state of the task
	To      PeerID // the peer to which the task was sub-granted, if known
}

// A RefusalCount counts how often a peer was denied tasks of a job, or refused them itself.
type RefusalCount struct {
	Peer   PeerID // the peer; empty in the entry that sums up the peers beyond maxRefusalKeys
	Reason string
	Tasks  uint64 // the tasks refused: ten refusals of a hundred tasks count as a thousand
	Times  uint64 // number of refusals
}

// ExplainTask returns this node's knowledge about a task. Its cost is linear in the length of the job's event log.
func (c *Core) ExplainTask(id JobID, index uint64) Story {
	s := Story{Job: id, Index: index, State: "unknown"}
	c.explainHeld(&s)
	j := c.jobs[id]
	if j == nil {
		return s
	}
	s.Home, s.Older = true, j.log.droppedCount
	st, _ := j.state.Get(index)
	s.State = [...]string{"unknown", "queued", "held", "committed", "queued", "queued"}[st]
	s.Lines = append(s.Lines, j.log.linesForTask(index)...)
	n := j.noteAt(index)
	s.Failures, s.Losses, s.Blamed, s.Suspect = int(n.Fails), int(n.Losses), int(n.Smells), n.Suspect
	for _, d := range slices.Concat([]*downlink{c.localHolds, c.graceHolds}, c.activeDownlinks) {
		for _, h := range d.holdsOf(id) {
			if h.Lo <= index && index < h.Hi {
				l := Live{Peer: d.peer, Attempt: h.attempt, State: "granted"}
				if j.isWaitingForGang(index) {
					s.Waits = []string{c.gangWaitReason(j)}
				} else if h.knownStarted || h.startRecorded {
					l.State = "started"
				}
				s.Attempts = append(s.Attempts, l)
			}
		}
	}
	s.Refusals = append(s.Refusals, j.refusalCounts()...)
	switch st {
	case taskQueued:
		s.Waits, _ = c.jobWaitReasons(j)
	case taskWithheld:
		if why := j.failures.submitterWaitReasons[index]; why != "" {
			s.Waits = []string{why}
		}
	case taskNeedsOtherNode:
		s.Waits = []string{"the task could not start on this node and needs another one", c.notStolenReason(id)}
	}
	return s
}

// Tasks returns the number of tasks in a local job, or 0 for any other job.
func (c *home) Tasks(id JobID) uint64 {
	if j := c.jobs[id]; j != nil {
		return j.taskCount
	}
	return 0
}

// explainHeld adds to s whether the task is frozen, and this node's knowledge of it as a holder or middle.
func (c *Core) explainHeld(s *Story) {
	for _, f := range c.Frozen() {
		if f.Job == s.Job && f.Lo <= s.Index && s.Index < f.Hi {
			why := reasonFrozen(f.For)
			if c.runOf(f.Piece).isFrozenForOwner() {
				why = "frozen: " + c.notLendingReason().String()
			}
			s.Waits = append(s.Waits, why)
		}
	}
	if p := c.remoteJobLogs.byJob[s.Job]; p != nil {
		s.Lines, s.Older = append(s.Lines, p.linesForTask(s.Index)...), p.droppedCount
		s.Refusals = append(s.Refusals, p.refusals.sorted()...)
	}
	for _, u := range c.activeUplinks {
		h := u.findJob(s.Job)
		if h == nil {
			continue
		}
		if k := h.searchSlot(s.Index); k < len(h.slots) && h.slots[k].Lo <= s.Index {
			q := &h.slots[k]
			s.Attempts = append(s.Attempts, Live{Peer: c.cfg.ID, Attempt: q.attempt, State: q.state.String(), To: q.subHolder})
			if c.isWaitingForGang(h.pieceOf(q)) {
				s.Attempts[len(s.Attempts)-1].State = "ready, and waits for the others of its gang"
			}
			if q.state == ClaimUnstarted {
				s.Waits = append(s.Waits, c.heldWaitReasons(h, q)...)
			}
		}
	}
}

// heldWaitReasons returns the reasons why a task held for another home node has not started.
func (c *Core) heldWaitReasons(h *heldJob, q *slot) (why []string) {
	switch {
	case !q.lane.isValidAt(c.now):
		why = append(why, "this node has no valid lease from the task's home node")
	case q.suspect && q.flags&slotStartAllowed == 0:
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
	if t := c.effectiveTerms(j); t != &j.terms && c.exclusionReason(t) != cause.None {
		wish := "a node with " + strings.Join(t.Where.preferredLabels, ", ")
		if len(t.Where.preferredLabels) == 0 {
			wish = "the node that has its argument"
		}
		why = append(why, fmt.Sprintf("the job waits up to %v for a preferred node: %s", preferenceTimeout, wish))
	}
	if j.failures.avoidsLocalNode {
		return []string{describeExclusion(cause.CannotStartJob), c.notStolenReason(j.id)}, true
	}
	local, isExcluded := c.localWaitReasons(&j.terms, j.tenant)
	if !isExcluded && c.waitsForLargerMachine(j) {
		local, isExcluded = []string{describeExclusion(tooFewCores)}, true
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
		return reasonPaused + ": " + j.pauseReason + c.describeScheduled(j.tenant)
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
	j := c.jobs[id]
	return j != nil && j.hasQueuedTasks() && c.jobLimitReason(j) == ""
}

// localWaitReasons returns the reasons why a task does not start on this node, and whether this node is excluded from
// running it. x is nil if the job has no tenant yet.
func (c *Core) localWaitReasons(t *Terms, x *tenant) (why []string, isExcluded bool) {
	bar := c.exclusionReason(t)
	if x != nil {
		bar = cmp.Or(bar, c.ceilingShortfall(x.jobID.Home, t))
	}
	if c.isCordonedFor(t) {
		bar = cause.Cordoned
	}
	if bar != cause.None {
		return []string{describeExclusion(bar)}, true
	}
	return c.noRoomReasons(t, x, "this node"), false
}

func describeExclusion(why cause.Cause) string { return "this node cannot run it: " + why.String() }

// noRoomReasons returns the reasons why this machine has no room for a task, or nil if it has room. x may be nil.
// node is what the reasons call this node.
func (c *machine) noRoomReasons(t *Terms, x *tenant, node string) []string {
	switch {
	case c.cores == 0:
		return []string{"this process has no cores for tasks"}
	case c.tooManyBlockedRuns() && !t.Child:
		return []string{fmt.Sprintf("tasks on %s are blocked on other tasks, and %v extra cores are already in use in their place", node, -c.unallocatedCores())}
	case c.waitsForMemory(t):
		return []string{cause.LowMemory.String()}
	case c.blockingScheduledTenant(t) != nil:
		x := c.blockingScheduledTenant(t)
		return []string{fmt.Sprintf("%s is reserving room for job %v, which starts in %v, and this task may take up to %v", node, c.jobName(x.jobID), max(0, x.startsAt-c.now).Round(time.Second), c.pessimisticRunTime(t).Round(time.Second))}
	case x != nil && x.cappingGroup() != nil:
		return []string{c.describeBlockingCeiling(x.cappingGroup(), x, node)}
	case c.blockingReserver(t) != nil:
		r := c.blockingReserver(t)
		return []string{fmt.Sprintf("%s is reserving freed resources for a task of job %v, which needs %v", node, c.jobName(r.jobID), r.terms.Needs)}
	case !c.fits(t):
		return []string{c.describeResourceUse(c.lackingResource(t, 1, resCores), node)}
	case x != nil && x.isBehindWideTask:
		return []string{node + " is reserving freed resources for a larger task that is ahead in line"}
	}
	return nil
}

// describeBlockingCeiling describes the resource limit of tenant group g that blocks the next task of tenant x.
func (c *machine) describeBlockingCeiling(g *fair.Group, x *tenant, node string) string {
	for k, need := range x.needs {
		most := g.Ceiling(k)
		if need == 0 || most < 0 || g.Held(k)+need <= most {
			continue
		}
		name := c.resources[k].name
		has := formatAmount(name, task.Amount(most))
		by := make(map[JobID]task.Amount)
		for _, r := range slices.AppendSeq(slices.Clone(c.keptRooms), maps.Values(c.runs)) {
			if r.tenant != nil && r.tenant.leaf.IsIn(g) {
				by[r.tenant.jobID] += c.resourceNeed(r.tenant.terms, k)
			}
		}
		return fmt.Sprintf("%s: tenant %s is using %s, and its ceiling on %s is %s, held by %s", name, g.Name(), formatAmount(name, task.Amount(g.Held(k))), node, has, c.describeHolders(by))
	}
	return fmt.Sprintf("the room under the ceiling of tenant %s on %s is reserved for another job", g.Name(), node)
}

// formatAmount formats an amount of a resource.
func formatAmount(name string, n task.Amount) string {
	if name == task.Memory {
		return fmt.Sprintf("%d MiB", int64(n)>>20)
	}
	return n.String()
}

// describeResourceUse describes how much of resource k is in use on this node, and which job holds most of it.
func (c *machine) describeResourceUse(k int, node string) string {
	r := &c.resources[k]
	used, has := r.used.String(), r.capacity.String()
	switch k {
	case resCores:
		used = c.coresInUse().String()
	case resMemory:
		used, has = fmt.Sprint(int64(r.used)>>20), fmt.Sprintf("%d MiB", int64(r.capacity)>>20)
	}
	by := make(map[JobID]task.Amount)
	for p, run := range c.runs {
		if k == resCores {
			by[p.Job] += run.cores
		}
		for _, h := range run.resources {
			if h.resourceIndex == k {
				by[p.Job] += h.amount
			}
		}
	}
	for _, room := range c.keptRooms {
		by[room.tenant.jobID] += c.resourceNeed(room.tenant.terms, k)
	}
	text := fmt.Sprintf("%s: %s of %s on %s in use", r.name, used, has, node)
	if holders := c.describeHolders(by); holders != "" {
		text += " by " + holders
	}
	return text
}

// describeHolders names the job that holds the largest amount, and counts the others. It returns "" if none holds any.
func (c *machine) describeHolders(by map[JobID]task.Amount) string {
	maps.DeleteFunc(by, func(_ JobID, n task.Amount) bool { return n == 0 })
	if len(by) == 0 {
		return ""
	}
	most := slices.MinFunc(slices.Collect(maps.Keys(by)), func(a, b JobID) int {
		return cmp.Or(cmp.Compare(by[b], by[a]), cmp.Compare(a.Home, b.Home), cmp.Compare(a.Seq, b.Seq))
	})
	text := c.jobName(most)
	if as := c.tenantPathOf(most); as != "" {
		text = as + ", " + text
	}
	if len(by) > 1 {
		text += fmt.Sprintf(" and %d more", len(by)-1)
	}
	return text
}

// describeLimitLine returns the end of a sentence that names the jobs which stand in the way of j under a limit. l may
// be nil.
func (c *Core) describeLimitLine(l *limitLine, j *job) (text string) {
	by := make(map[JobID]task.Amount)
	for _, d := range append([]*downlink{c.localHolds}, c.activeDownlinks...) {
		for _, id := range d.jobIDs {
			if o := c.jobs[id]; o != nil && slices.ContainsFunc(o.limitPlaces, func(p limitPlace) bool { return p.line == l }) {
				by[id] = l.need(&o.terms) * task.Amount(o.outstanding)
			}
		}
	}
	if holders := c.describeHolders(by); holders != "" {
		text = ", held by " + holders
	}
	if l.reservedAgainst(j) > 0 {
		text += ", and job " + c.jobName(l.first.id) + " is next"
	}
	return text
}

// nameOf returns the name of a node, or its ID if the name is unknown.
func (c *peerSelector) nameOf(p PeerID) string {
	m, _ := c.cluster.find(p)
	return cmp.Or(m.Name, string(p))
}

// jobName returns the ID of a job as users write it, with the name of its home node.
func (c *machine) jobName(id JobID) string {
	return JobID{PeerID(c.provider.nameOf(id.Home)), id.Seq}.String()
}

// maxExplainedMachines limits the other machines that the explanation of a wait describes.
const maxExplainedMachines = 3

// remoteWaitReason returns what a job waits for on the machines that have its bid, or "" if none has reported that. A
// job deep in a queue has no bid, and waits for the same as the first job of its cohort.
func (c *Core) remoteWaitReason(j *job) string {
	var all []string
	for _, d := range c.activeDownlinks {
		s := d.bids.standingOf(j.id)
		if s == nil && j.cohort != nil {
			s = d.bids.standingOf(j.cohort.members[0].id)
		}
		switch {
		case s == nil || s.Why == cause.None || !d.isConnected() || !d.bids.hasBid(s.Job):
		case s.Wait < 0:
			all = append(all, c.nameOf(d.peer)+" cannot run it: "+s.Why.String())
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

// tenantPathOf returns Terms.As of a job that has running tasks, or "".
func (c *machine) tenantPathOf(id JobID) string {
	for p, r := range c.runs {
		if p.Job == id && r.tenant != nil {
			return r.tenant.terms.As
		}
	}
	return ""
}

// WaitsFor returns the reasons why no task of a local job is running. It returns nil if a task is running, or if the
// job is finished or unknown.
func (c *Core) WaitsFor(id JobID) []string {
	why, _ := c.idleJobReasons(c.jobs[id])
	return why
}

// idleJobReasons implements WaitsFor, with the results of jobWaitReasons. j may be nil.
func (c *Core) idleJobReasons(j *job) (why []string, beginsWithExclusion bool) {
	if why := cmp.Or(c.frozenWaitReason(j), j.submitterWaitReason()); why != "" {
		return []string{why}, false
	}
	if j == nil || j.outstanding > 0 && !(j.gang.isGathering && len(j.gang.runningGangs) == 0) || !j.hasQueuedTasks() && !j.gang.isGathering {
		return nil, false
	}
	return c.jobWaitReasons(j)
}

// WaitsToBegin returns the reason why no task of a local job has started yet, or "" if one has or the job is unknown.
func (c *Core) WaitsToBegin(id JobID) string {
	if j := c.jobs[id]; j == nil || j.committedCount > 0 {
		return ""
	}
	why, beginsWithExclusion := c.idleJobReasons(c.jobs[id])
	if !beginsWithExclusion { // an exclusion alone does not explain why no other node takes the task
		why = why[:min(len(why), 1)]
	}
	return strings.Join(why, "; ")
}

// notStolenReason returns the reason why no other node has taken a task of the job.
func (c *grantor) notStolenReason(id JobID) string {
	room, asked := 0, 0
	for _, d := range c.activeDownlinks {
		if d.isWaitingForWork() {
			room++
		}
		if d.isProofPending(id) {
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

// Explain returns ExplainTask as lines of text.
func (c *Core) Explain(id JobID, index uint64) (lines []string) {
	s := c.ExplainTask(id, index)
	if !s.Home && len(s.Attempts)+len(s.Lines)+len(s.Refusals) == 0 {
		return []string{fmt.Sprintf("%v is not known here", id)}
	}
	say := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	if s.Older > 0 {
		say("%d older events of the job are no longer stored", s.Older)
	}
	for _, l := range s.Lines {
		text := fmt.Sprintf("%10.3fs attempt %d.%d %s %s (%v) %s", l.At.Seconds(), l.Attempt.Incarnation, l.Attempt.N, l.What, l.Peer, l.Span, l.Why)
		if l.Choice != (Choice{}) {
			text += "; " + l.Choice.String()
		}
		lines = append(lines, text)
	}
	if s.Home {
		say("now %s", s.State)
	}
	if s.Failures+s.Losses+s.Blamed > 0 || s.Suspect {
		say("failed attempts: %d; attempts lost because their node was lost: %d; failures caused by a node rather than by the task: %d; the task may have crashed a node: %v", s.Failures, s.Losses, s.Blamed, s.Suspect)
	}
	for _, a := range s.Attempts {
		to := ""
		if a.To != "" {
			to = ", lent on to " + string(a.To)
		}
		say("node %q has the task as attempt %d.%d: %s%s", a.Peer, a.Attempt.Incarnation, a.Attempt.N, a.State, to)
	}
	for _, w := range s.Waits {
		say("waits: %s", w)
	}
	for _, r := range s.Refusals {
		say("node %s refused the task %d times: %s", r.Peer, r.Times, r.Reason)
	}
	return lines
}

// Counts returns how many tasks of a local job are in each state. The counts add up to the size of the job, and are 0
// for an unknown job.
func (c *home) Counts(id JobID) (queued, held, committed uint64) {
	j := c.jobs[id]
	if j == nil {
		return 0, 0, 0
	}
	return j.state.Count(taskQueued) + j.state.Count(taskNeedsOtherNode) + j.state.Count(taskWithheld), j.state.Count(taskHeld), j.state.Count(taskCommitted)
}

// Terms returns the terms of a local job.
func (c *home) Terms(id JobID) (t Terms, ok bool) {
	if j := c.jobs[id]; j != nil {
		return j.terms, true
	}
	return t, false
}

// Failures returns how many times a task of a local job has failed or was lost after a recorded start.
func (c *home) Failures(id JobID, index uint64) int {
	j := c.jobs[id]
	if j == nil {
		return 0
	}
	n := j.noteAt(index)
	return int(n.Fails) + int(n.Losses)
}

// A Lack is a peer that has reported that it cannot use a job's directory.
type Lack struct {
	Peer   PeerID
	Reason cause.Cause // why the peer cannot use the directory
}

// Lacking returns the terms of a local or held job, and the peers that lack its directory. Peers that did not answer or
// were too busy to check are omitted, because they may have the directory.
func (c *Core) Lacking(id JobID) (t Terms, lacks []Lack, ok bool) {
	if j := c.jobs[id]; j != nil {
		t, ok = j.terms, true
	}
	for _, u := range c.activeUplinks {
		if h := u.findJob(id); h != nil && !ok {
			t, ok = h.terms, true
		}
	}
	if !ok || t.Where.Dir == nil {
		return t, nil, ok
	}
	for _, d := range c.activeDownlinks {
		if why := d.missingDirReason(id, &t); why != cause.None {
			lacks = append(lacks, Lack{d.peer, why})
		}
	}
	return t, lacks, ok
}

// missingDirReason returns the reason that the peer has given for lacking a job's directory, or cause.None.
func (d *downlink) missingDirReason(id JobID, t *Terms) cause.Cause {
	k := slices.IndexFunc(d.dirProofs, func(p dirProof) bool {
		return t.Where.Dir != nil && p.refusalCount > 0 && p.state != proofVerified && p.appliesTo(id, t)
	})
	if k < 0 || d.dirProofs[k].reason == cause.NoAnswer || d.dirProofs[k].reason == cause.TooManyProofs {
		return cause.None
	}
	return d.dirProofs[k].reason
}
