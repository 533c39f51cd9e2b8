package core

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// This file is the home's part in dealing with nodes that lack what a job's tasks need: the program, or the directory. A task that
// could not start (Exception.Smell) has done nothing. Home tries it on other nodes, on each once, and keeps the rest of the job away
// from the node that could not start it. When no other node is left, the task's last failure is its outcome.
//
// A node that has run other commands of the job has the program. An exit code of 126 or 127 without a reason is the command's own there.
//
// Each grant names the nodes that are not to start its tasks (Part.Not). What holders do about it is in handback.go.

// startFailures is what a home knows about where tasks of a job could not start.
type startFailures struct {
	capableNodes   map[PeerID]bool               // nodes that have run tasks of the job
	byReason       map[string][]nodeStartFailure // by the node's reason; empty: the command has ended with 126 or 127 and nothing says that it was not found
	firstFailureAt time.Duration                 // the first of them
	triedTasks     map[uint64]*triedTask
	nextCheckAt    time.Duration // before then many tried tasks are not checked again
	scanCursor     uint64        // where strays continues

	usesStartExitCodes bool     // commands of the job end with 126 or 127 by themselves
	forceStart         bool     // a node that has run some has forgotten that, and hands tasks back: grants tell it to start them
	avoidsLocalNode    bool     // tasks do not start on this machine, and may on another
	avoidedNodes       []PeerID // nodes that tasks keep away from which have not been tried
	allNodesFailed     bool     // no node is left for tasks that have not been tried: they start anywhere

	originWaits map[uint64]string // what tasks need that only the machine has from which their files come (origin.go)

	returnedHomeCount int           // tasks that needed their home at other nodes, since one has run there
	stayHomeUntil     time.Duration // others of the job probably need it, too: before then none leaves
}

// A lack is a node that could not start tasks.
type nodeStartFailure struct {
	node         PeerID
	firstTask    uint64 // the first of them
	hasMoreTasks bool   // there was another
}

// triedTask is a task that could not start somewhere, and has no outcome yet.
type triedTask struct {
	failedNodes []PeerID // where it was tried
	lastReason  string   // the last node's reason
	repeatCount int      // how often it came back to one of them, by way of a middle that does not have this list
	lastFailure Commit   // its last failure

	outcomeDiscarded bool // it has had an outcome, which its owner has discarded (rerun.go)
}

const (
	// otherNodeTimeout bounds how long tasks wait for busy nodes that may be able to run them, while none has run any of the job. So a
	// misspelt program fails soon.
	otherNodeTimeout = 10 * time.Second
	maxRepeatedTries = 3
	// maxTriedCheckedAtOnce tasks are checked every triedRecheckInterval, not whenever one more could not start.
	maxTriedCheckedAtOnce   = 64
	busyPeerRecheckInterval = time.Second // tasks that wait for devices of other nodes are checked so often
	triedRecheckInterval    = 100 * time.Millisecond
)

// noneStarted reports whether none of the tasks could start.
func (o *Outcome) noneStarted() bool {
	return uint64(len(o.Exceptions)) == o.Len() && !slices.ContainsFunc(o.Exceptions, func(x Exception) bool { return !x.Smell })
}

// recordSuccessfulStart records that tasks of a job have run on a node.
func (j *job) recordSuccessfulStart(o *Outcome) {
	m, at := &j.failures, j.hostOf(o)
	if at != j.cfg.ID && !(j.terms.Carries && j.terms.Receipts) { // otherwise the outcome may still be discarded: see handleOwnerReceipt
		m.endStayHome()
	}
	if m.capableNodes[at] {
		return
	}
	if m.capableNodes == nil {
		m.capableNodes = make(map[PeerID]bool)
	}
	m.capableNodes[at] = true
	if len(m.byReason) > 0 {
		j.recheckPlacement()
	}
}

// Undescribed begins the reason of a task that did not start since its description could not be fetched. That does not depend on the
// node's programs: only this task keeps away from the node.
const Undescribed = "what the task is cannot be had"

// NoRoom begins the reason of a task that did not start since a node has no room for its files. It may have room for those of others.
const NoRoom = "no room for the files of the task"

// AtHome begins the reason of a task that has to run on its home's machine, since it needs something that stays there. It has done nothing elsewhere.
const AtHome = "it needs what only its home has"

func isFetchFailure(why string) bool { return strings.HasPrefix(why, Undescribed) }

// isTaskSpecific reports whether a task did not start for a reason that does not keep others away from the node.
func isTaskSpecific(why string) bool {
	return isFetchFailure(why) || strings.HasPrefix(why, NoRoom) || strings.HasPrefix(why, AtHome)
}

// failedForTaskReasons reports whether none of the tasks could start for such a reason.
func (o *Outcome) failedForTaskReasons() bool {
	return o.noneStarted() && !slices.ContainsFunc(o.Exceptions, func(x Exception) bool { return !isTaskSpecific(x.Reason) })
}

// hostOf returns the node that ran something.
func (c *stepContext) hostOf(o *Outcome) PeerID {
	return cmp.Or(o.Host, c.cfg.ID)
}

// retryOnOtherNode records that a task could not start where it was tried, and reports whether it may on another node.
func (c *Core) retryOnOtherNode(j *job, o *Outcome, x *Exception) bool {
	m, at := &j.failures, c.hostOf(o)
	if j.terms.Origin && strings.HasPrefix(x.Reason, AtHome) { // the home passes it on to the machine that has the files, or it waits for that
		if waits := j.withholdForOrigin(x); waits || at == c.cfg.ID {
			return waits
		}
	}
	if isFetchFailure(x.Reason) && (j.paused || c.now < j.fetchGraceUntil) {
		return true
	}
	if x.Reason == "" && (m.usesStartExitCodes || m.capableNodes[at]) { // the command's own exit code: it would be the same on other nodes
		m.usesStartExitCodes = true
		delete(m.byReason, "")
		if t := m.triedTasks[x.Index]; t != nil {
			c.releaseRetainedOutput(t)
			delete(m.triedTasks, x.Index)
		}
		c.recheckPlacement()
		return false
	}
	j.recordStartFailure(at, x.Reason, x.Index)
	t := m.triedTasks[x.Index]
	if t == nil {
		if m.triedTasks == nil {
			m.triedTasks = make(map[uint64]*triedTask)
		}
		t = &triedTask{}
		m.triedTasks[x.Index] = t
	}
	if slices.Contains(t.failedNodes, at) {
		t.repeatCount++
	} else {
		t.failedNodes = append(t.failedNodes, at)
	}
	c.releaseRetainedOutput(t)
	t.lastReason, t.lastFailure = x.Reason, o.failureCommit(j.id, x)
	if t.needsHome() && at != c.cfg.ID && c.canRunLocally(&j.terms) {
		c.serveOffersAt(j.extendStayHome(o.Ran))
	}
	if t.repeatCount > maxRepeatedTries || !c.mayStartSomewhere(j, t) {
		delete(m.triedTasks, x.Index)
		return false
	}
	c.emit(Retain{Piece: t.lastFailure.Piece})
	return true
}

// releaseRetainedOutput releases what a task printed where it was tried last.
func (c *stepContext) releaseRetainedOutput(t *triedTask) {
	if t.lastFailure.Piece.Len() > 0 {
		c.emit(Retain{Piece: t.lastFailure.Piece, Over: true})
	}
}

const (
	maxFailureReasons = 4096 // reasons are remembered: for others each task is tried on each node
	maxExcludedNodes  = 256  // nodes are named in a grant
)

// recordStartFailure records that a node could not start a task.
func (j *job) recordStartFailure(at PeerID, why string, i uint64) {
	m := &j.failures
	if len(m.byReason) == 0 {
		m.firstFailureAt, m.byReason = j.now, make(map[string][]nodeStartFailure)
	}
	alike := m.byReason[why]
	k := slices.IndexFunc(alike, func(l nodeStartFailure) bool { return l.node == at })
	switch {
	case k >= 0:
		alike[k].hasMoreTasks = alike[k].hasMoreTasks || alike[k].firstTask != i
	case len(alike) > 0 || len(m.byReason) < maxFailureReasons:
		m.byReason[why] = append(alike, nodeStartFailure{node: at, firstTask: i})
	}
	j.recheckPlacement()
}

// incapableNodes lists the nodes that could not start a task, and have run none.
func (m *startFailures) incapableNodes() (nodes []PeerID) {
	for why, alike := range m.byReason {
		for _, l := range alike {
			if !isTaskSpecific(why) && !m.capableNodes[l.node] && !slices.Contains(nodes, l.node) {
				nodes = append(nodes, l.node)
			}
		}
	}
	slices.Sort(nodes)
	return nodes
}

// excludedForTried lists the nodes that a tried task keeps away from: where it was tried, and where others could not start for the same
// reason. Without a reason one other is not enough: it may have been that task's own exit code.
func (m *startFailures) excludedForTried(t *triedTask) []PeerID {
	nodes := slices.Clone(t.failedNodes)
	for _, l := range m.byReason[t.lastReason] {
		if (t.lastReason != "" || l.hasMoreTasks) && !isTaskSpecific(t.lastReason) && !slices.Contains(nodes, l.node) {
			nodes = append(nodes, l.node)
		}
	}
	return nodes
}

// excludedForTask lists the nodes that a task keeps away from. anyway: other nodes start it whatever they could not start before.
func (m *startFailures) excludedForTask(i uint64) (nodes []PeerID, anyway bool) {
	if t := m.triedTasks[i]; t != nil {
		nodes = m.excludedForTried(t)
		return nodes[:min(len(nodes), maxExcludedNodes)], true
	}
	return m.avoidedNodes[:min(len(m.avoidedNodes), maxExcludedNodes)], m.allNodesFailed || m.usesStartExitCodes || m.forceStart
}

// needsHome reports whether a task may start only on its home's machine.
func (t *triedTask) needsHome() bool { return strings.HasPrefix(t.lastReason, AtHome) }

// excludesPeer reports whether a tried task keeps away from a peer.
func (m *startFailures) excludesPeer(t *triedTask, p PeerID) bool {
	return t.needsHome() || slices.Contains(m.excludedForTried(t), p)
}

// reopen marks a job as unfinished again. Its list of nodes to avoid was not kept up to date while it was done, and could
// otherwise bar its new tasks from every node for ever.
func (j *job) reopen() {
	if j.done && len(j.failures.byReason) > 0 {
		j.recheckPlacement()
	}
	j.done = false
}

// untriedPrefix returns the first part of a span that has been tried nowhere, or its first task.
func (m *startFailures) untriedPrefix(s Span) Span {
	if m.triedTasks[s.Lo] != nil {
		return Span{s.Lo, s.Lo + 1}
	}
	if all := m.triedTasksIn(s); len(all) > 0 {
		s.Hi = all[0]
	}
	return s
}

// forgetTried forgets where tasks were tried that have their outcome now.
func (j *job) forgetTried(p Piece) {
	for _, i := range j.failures.triedTasksIn(p.Span) {
		j.releaseRetainedOutput(j.failures.triedTasks[i])
		delete(j.failures.triedTasks, i)
	}
}

// triedTasksIn lists the tasks of a span that were tried, in order.
func (m *startFailures) triedTasksIn(s Span) (all []uint64) {
	if s.Len() <= uint64(len(m.triedTasks)) {
		for i := s.Lo; i < s.Hi; i++ {
			if m.triedTasks[i] != nil {
				all = append(all, i)
			}
		}
		return all
	}
	for i := range m.triedTasks {
		if s.Lo <= i && i < s.Hi {
			all = append(all, i)
		}
	}
	slices.Sort(all)
	return all
}

// excludedNodes lists the nodes that a granted task is not to start on, since it could not; none for most tasks.
func (c *Core) excludedNodes(id JobID, i uint64) []PeerID {
	if j := c.jobs[id]; j != nil {
		if t := j.failures.triedTasks[i]; t != nil {
			return j.failures.excludedForTried(t)
		}
		return nil
	}
	for _, u := range c.activeUplinks {
		if h := u.findJob(id); h != nil {
			if k := h.searchSlot(i); k < len(h.slots) && h.slots[k].Lo <= i {
				return h.slots[k].excludedNodes
			}
		}
	}
	return nil
}

// taskExcludesPeer reports whether a task is not to go to a peer any more, where it could not start.
func (m *startFailures) taskExcludesPeer(i uint64, p PeerID) bool {
	t := m.triedTasks[i]
	return t != nil && m.excludesPeer(t, p)
}
