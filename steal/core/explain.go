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
)

// This file explains where a task is, where it has been, why it was placed on a node, and why it is waiting.

// A Story is a node's knowledge about one task. The home node knows most. A node that holds the task, or held it
// recently, knows where it sent the task and which peers refused it.
type Story struct {
	Job      JobID
	Index    uint64
	Home     bool   // this node is the job's home node and still remembers the job
	State    string // "queued", "held" or "committed" on the home node; otherwise "unknown"
	Lines    []Line // the task's events, in order
	Older    uint64 // number of the job's events that have been discarded
	Attempts []Live // the attempts that are currently out
	Refusals []RefusalCount
	Waits    []string // reasons why the task is not running now
	// Failures counts against the retries, and Losses against the crash limit. Blamed counts failures that were
	// attributed to the node instead of the task.
	Failures, Losses, Blamed int
	Suspect                  bool // the task was lost with a holder and may have started, so it is granted alone
}

// A Line is one event that concerns some tasks of a job.
type Line struct {
	At      time.Duration // on the clock that is passed to Step
	What    string        // such as "granted to"
	Span    Span          // the tasks concerned
	Attempt Attempt
	Peer    PeerID
	Why     string
	Choice  Choice     // set for a grant to a peer
	Ended   task.State // state of the task's outcome; 0 for other events
}

// A Choice holds the estimates that determined where a task was placed.
type Choice struct {
	Level    uint8         // distance of the peer; smaller is nearer
	Here     time.Duration // wait until the last queued task would start locally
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

// A Live is an attempt that is currently out.
type Live struct {
	Peer    PeerID // the holder; empty if unknown because the grant predates a restart
	Attempt Attempt
	State   string // such as "granted" or "started"; on a holder, the local state of the task
	To      PeerID // the peer to which the task was sub-granted, if known
}

// A RefusalCount counts how often a peer was denied tasks of a job, or refused them itself.
type RefusalCount struct {
	Peer   PeerID // empty for the sum over peers beyond the limit
	Reason string
	Tasks  uint64 // summed over all refusals: ten refusals of a hundred tasks count as a thousand
	Times  uint64 // number of refusals
}

// ExplainTask returns this node's knowledge about a task. Its cost is linear in the length of the job's story.
func (c *Core) ExplainTask(id JobID, index uint64) Story {
	s := Story{Job: id, Index: index, State: "unknown"}
	c.explainHeld(&s)
	j := c.jobs[id]
	if j == nil {
		return s
	}
	s.Home, s.Older = true, j.story.forgotten
	st, _ := j.state.Get(index)
	s.State = [...]string{"unknown", "queued", "held", "committed", "queued", "queued"}[st]
	s.Lines = append(s.Lines, j.story.of(index)...)
	n := j.noteAt(index)
	s.Failures, s.Losses, s.Blamed, s.Suspect = int(n.Fails), int(n.Losses), int(n.Smells), n.Suspect
	for _, d := range slices.Concat([]*downlink{c.local, c.grace}, c.downList) {
		for _, h := range d.held(id) {
			if h.Lo <= index && index < h.Hi {
				l := Live{Peer: d.peer, Attempt: h.attempt, State: "granted"}
				if j.waitsForOthers(index) {
					s.Waits = []string{c.waitsForGang(j)}
				} else if h.known || h.recorded {
					l.State = "started"
				}
				s.Attempts = append(s.Attempts, l)
			}
		}
	}
	s.Refusals = append(s.Refusals, j.refusalCounts()...)
	switch st {
	case taskQueued:
		s.Waits = c.waits(j)
	case taskWithheld:
		if why := j.missing.apart[index]; why != "" {
			s.Waits = []string{why}
		}
	case taskAstray:
		s.Waits = []string{"the task could not start on this node and needs another one", c.waitsThere(id)}
	}
	return s
}

// Tasks returns the number of tasks in a local job, or 0 for any other job.
func (c *home) Tasks(id JobID) uint64 {
	if j := c.jobs[id]; j != nil {
		return j.n
	}
	return 0
}

// explainHeld adds to s whether the task is frozen, and this node's knowledge of it as a holder or middle.
func (c *Core) explainHeld(s *Story) {
	for _, f := range c.Frozen() {
		if f.Job == s.Job && f.Lo <= s.Index && s.Index < f.Hi {
			s.Waits = append(s.Waits, reasonFrozen(f.For))
		}
	}
	if p := c.passing.by[s.Job]; p != nil {
		s.Lines, s.Older = append(s.Lines, p.of(s.Index)...), p.forgotten
		s.Refusals = append(s.Refusals, p.refusals.list()...)
	}
	for _, u := range c.upOrder {
		h := u.held(s.Job)
		if h == nil {
			continue
		}
		if k := h.find(s.Index); k < len(h.slots) && h.slots[k].Lo <= s.Index {
			q := &h.slots[k]
			s.Attempts = append(s.Attempts, Live{Peer: c.cfg.ID, Attempt: q.attempt, State: q.state.String(), To: q.to})
			if c.waitsAtGate(h.piece(q)) {
				s.Attempts[len(s.Attempts)-1].State = "ready, and waits for the others of its gang"
			}
			if q.state == ClaimUnstarted {
				s.Waits = append(s.Waits, c.heldWaits(h, q)...)
			}
		}
	}
}

// heldWaits returns the reasons why a task held for another home node has not started.
func (c *Core) heldWaits(h *heldJob, q *slot) (why []string) {
	switch {
	case !q.lane.mayRun(c.now):
		why = append(why, "this node has no valid lease from the task's home node")
	case q.suspect && q.flags&slotAllowed == 0:
		why = append(why, "a node was lost while it had this task, so the home node must first record the new start")
	default:
		why = append(why, c.waitsHere(&h.terms, h.tenant)...)
	}
	return append(why, c.waitsThere(h.id))
}

// waits returns the reasons why a queued task of a local job has not started.
func (c *Core) waits(j *job) (why []string) {
	if reason := c.heldBack(j); reason != "" {
		return []string{reason}
	}
	if t := c.narrowed(j); t != &j.terms && c.barred(t) != "" {
		wish := "a node with " + strings.Join(t.Where.wishes, ", ")
		if len(t.Where.wishes) == 0 {
			wish = "the node that has its argument"
		}
		why = append(why, fmt.Sprintf("the job waits up to %v for a preferred node: %s", preferFor, wish))
	}
	if j.missing.away {
		return []string{"this node cannot run it: " + reasonLacks, c.waitsThere(j.id)}
	}
	return append(append(why, c.waitsHere(&j.terms, j.tenant)...), c.waitsThere(j.id))
}

// heldBack returns why a job's next task could not start even on a free core, or "" if it could.
func (c *Core) heldBack(j *job) string {
	switch {
	case j.paused && j.held != "":
		return reasonPaused + ": " + j.held + c.sayTimed(j.tenant)
	case j.paused:
		return reasonPaused
	case j.turns() == 0:
		return fmt.Sprintf("the job's --rate allows one task start every %v", j.terms.Every)
	case c.waitsForPool(&j.terms) != "":
		return c.waitsForPool(&j.terms)
	case c.waitsForCeiling(j) != "":
		return c.waitsForCeiling(j)
	case j.terms.Gang > 0:
		return c.waitsForGang(j)
	case c.spare(j) == 0:
		return reasonFull
	}
	return ""
}

// WaitsForCores reports whether a job of this home node has queued tasks that none of the job's own limits holds back.
func (c *Core) WaitsForCores(id JobID) bool {
	j := c.jobs[id]
	return j != nil && j.queued() && c.heldBack(j) == ""
}

// waitsHere returns the reasons why a task does not start on this node. x is nil if the job has no tenant yet.
func (c *Core) waitsHere(t *Terms, x *tenant) []string {
	switch bar := c.barred(t); {
	case c.keptOut(t):
		return []string{"this node cannot run it: " + reasonCordoned}
	case bar != "":
		return []string{"this node cannot run it: " + bar}
	}
	return c.why(t, x)
}

// why returns the reasons why this machine has no room for a task, or nil if it has room. x may be nil.
func (c *machine) why(t *Terms, x *tenant) []string {
	switch {
	case c.cores == 0:
		return []string{"this process has no cores for tasks"}
	case c.overlent() && !t.Child:
		return []string{fmt.Sprintf("tasks on this node are blocked on other tasks, and %v extra cores are already in use in their place", -c.unheld())}
	case c.waitsForMemory(t):
		return []string{reasonScarce}
	case c.waitsForTimed(t) != nil:
		x := c.waitsForTimed(t)
		return []string{fmt.Sprintf("this node is reserving room for job %v, which starts in %v, and this task may take up to %v", x.id, max(0, x.begins-c.now).Round(time.Second), c.lasts(t).Round(time.Second))}
	case x != nil && x.capped() != nil:
		return []string{c.cappedBy(x.capped(), x)}
	case c.reservedBy(t) != nil:
		r := c.reservedBy(t)
		return []string{fmt.Sprintf("this node is reserving freed resources for a task of job %v, which needs %v", r.id, r.terms.Needs)}
	case !c.fits(t):
		return []string{c.inUseBy(c.short(t, 1, ofCores))}
	}
	return nil
}

// cappedBy describes the ceiling of group g that blocks the next task of tenant x.
func (c *machine) cappedBy(g *fair.Group, x *tenant) string {
	for k, need := range x.needs {
		most := g.Ceiling(k)
		if need == 0 || most < 0 || g.Held(k)+need <= most {
			continue
		}
		name := c.stock[k].name
		has := amountText(name, task.Amount(most))
		if need > most {
			return fmt.Sprintf("%s: the task needs %s, but the ceiling of tenant %s on this node is %s, so it can never start there (see filch up --share)", name, amountText(name, task.Amount(need)), g.Name(), has)
		}
		return fmt.Sprintf("%s: tenant %s is using %s, and its ceiling on this node is %s", name, g.Name(), amountText(name, task.Amount(g.Held(k))), has)
	}
	return fmt.Sprintf("tenant %s has reached its ceiling on this node", g.Name())
}

// amountText formats an amount of a resource.
func amountText(name string, n task.Amount) string {
	if name == task.Memory {
		return fmt.Sprintf("%d MiB", int64(n)>>20)
	}
	return n.String()
}

// inUseBy describes how much of resource k is in use on this node, and which job holds most of it.
func (c *machine) inUseBy(k int) string {
	r := &c.stock[k]
	used, has := r.used.String(), r.has.String()
	switch k {
	case ofCores:
		used = c.inUse().String()
	case ofMemory:
		used, has = fmt.Sprint(int64(r.used)>>20), fmt.Sprintf("%d MiB", int64(r.has)>>20)
	}
	by := make(map[JobID]task.Amount)
	for p, run := range c.runs {
		if k == ofCores {
			by[p.Job] += run.cores
		}
		for _, h := range run.holds {
			if h.of == k {
				by[p.Job] += h.amount
			}
		}
	}
	most := slices.SortedFunc(maps.Keys(by), func(a, b JobID) int {
		return cmp.Or(cmp.Compare(by[b], by[a]), cmp.Compare(a.Home, b.Home), cmp.Compare(a.Seq, b.Seq))
	})
	text := fmt.Sprintf("%s: %s of %s on this node in use", r.name, used, has)
	if len(most) > 0 && by[most[0]] > 0 {
		text += " by "
		if as := c.tenantOf(most[0]); as != "" {
			text += as + ", "
		}
		text += most[0].String()
	}
	if len(most) > 1 {
		text += fmt.Sprintf(" and %d more", len(most)-1)
	}
	return text
}

// tenantOf returns Terms.As of a job that has running tasks, or "".
func (c *machine) tenantOf(id JobID) string {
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
	j := c.jobs[id]
	if why := cmp.Or(c.allFrozen(j), j.waitsForOrigin()); why != "" {
		return []string{why}
	}
	if j == nil || j.out > 0 && !(j.gangs.gathers && len(j.gangs.started) == 0) || !j.queued() && !j.gangs.gathers {
		return nil
	}
	return c.waits(j)
}

// WaitsToBegin returns the reason why no task of a local job has started yet, or "" if one has or the job is unknown.
func (c *Core) WaitsToBegin(id JobID) string {
	if j := c.jobs[id]; j == nil || j.committed > 0 {
		return ""
	}
	why := c.WaitsFor(id)
	if i := slices.IndexFunc(why, func(text string) bool { return !strings.HasPrefix(text, "this node cannot run it: ") }); i >= 0 {
		why = why[:i+1] // "cannot run it" alone does not explain why no other node takes the task
	}
	return strings.Join(why, "; ")
}

// waitsThere returns the reason why no other node has taken a task of the job.
func (c *grantor) waitsThere(id JobID) string {
	room, asked := 0, 0
	for _, d := range c.downList {
		if d.waits() {
			room++
		}
		if d.proves(id) {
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
	return j.state.Count(taskQueued) + j.state.Count(taskAstray) + j.state.Count(taskWithheld), j.state.Count(taskHeld), j.state.Count(taskCommitted)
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
	Reason string // such as "permission denied"
}

// reasonProvingMany is the prefix of a peer's refusal when it is already checking too many directories.
const reasonProvingMany = "too many directories"

// Lacking returns the terms of a local or held job, and the peers that lack its directory. Peers that did not answer or
// were too busy to check are omitted, because they may have the directory.
func (c *Core) Lacking(id JobID) (t Terms, lacks []Lack, ok bool) {
	if j := c.jobs[id]; j != nil {
		t, ok = j.terms, true
	}
	for _, u := range c.upOrder {
		if h := u.held(id); h != nil && !ok {
			t, ok = h.terms, true
		}
	}
	if !ok || t.Where.Dir == nil {
		return t, nil, ok
	}
	for _, d := range c.downList {
		k := slices.IndexFunc(d.proofs, func(p dirProof) bool {
			return p.times > 0 && p.state != proofGood && (p.job == id || p.job.Home == id.Home && p.dir.Path == t.Where.Dir.Path)
		})
		if k < 0 {
			continue
		}
		if why := d.proofs[k].reason; why != reasonSilent && !strings.HasPrefix(why, reasonProvingMany) {
			lacks = append(lacks, Lack{d.peer, why})
		}
	}
	return t, lacks, ok
}
