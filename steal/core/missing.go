package core

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file is the home's part in dealing with nodes that lack what a job's tasks need: the program, or the directory. A task that
// could not start (Exception.Smell) has done nothing. Home tries it on other nodes, on each once, and keeps the rest of the job away
// from the node that could not start it. When no other node is left, the task's last failure is its outcome.
//
// A node that has run other commands of the job has the program. An exit code of 126 or 127 without a reason is the command's own there.
//
// Each grant names the nodes that are not to start its tasks (Part.Not). What holders do about it is in handback.go.

// missing is what a home knows about where tasks of a job could not start.
type missing struct {
	able   map[PeerID]bool   // nodes that have run tasks of the job
	lacks  map[string][]lack // by the node's reason; empty: the command has ended with 126 or 127 and nothing says that it was not found
	since  time.Duration     // the first of them
	tried  map[uint64]*tried
	lookAt time.Duration // before then many tried tasks are not checked again
	look   uint64        // where strays continues

	codes   bool     // commands of the job end with 126 or 127 by themselves
	insists bool     // a node that has run some has forgotten that, and hands tasks back: grants tell it to start them
	away    bool     // tasks do not start on this machine, and may on another
	off     []PeerID // nodes that tasks keep away from which have not been tried
	nowhere bool     // no node is left for tasks that have not been tried: they start anywhere

	apart map[uint64]string // what tasks need that only the machine has from which their files come (origin.go)

	needHome  int           // tasks that needed their home at other nodes, since one has run there
	stayUntil time.Duration // others of the job probably need it, too: before then none leaves
}

// A lack is a node that could not start tasks.
type lack struct {
	at   PeerID
	task uint64 // the first of them
	more bool   // there was another
}

// tried is a task that could not start somewhere, and has no outcome yet.
type tried struct {
	at    []PeerID // where it was tried
	why   string   // the last node's reason
	again int      // how often it came back to one of them, by way of a middle that does not have this list
	end   Commit   // its last failure

	discarded bool // it has had an outcome, which its owner has discarded (rerun.go)
}

const (
	// elsewhereWithin bounds how long tasks wait for busy nodes that may be able to run them, while none has run any of the job. So a
	// misspelt program fails soon.
	elsewhereWithin = 10 * time.Second
	maxAgain        = 3
	// manyTried tasks are checked every triedEvery, not whenever one more could not start.
	manyTried  = 64
	busyEvery  = time.Second // tasks that wait for devices of other nodes are checked so often
	triedEvery = 100 * time.Millisecond
)

// unstarted reports whether none of the tasks could start.
func (o *Outcome) unstarted() bool {
	return uint64(len(o.Exceptions)) == o.Len() && !slices.ContainsFunc(o.Exceptions, func(x Exception) bool { return !x.Smell })
}

// ranAt records that tasks of a job have run on a node.
func (j *job) ranAt(o *Outcome) {
	m, at := &j.missing, j.placeOf(o)
	if at != j.cfg.ID && !(j.terms.Carries && j.terms.Receipts) { // otherwise the outcome may still be discarded: see ownerHas
		m.spreadAgain()
	}
	if m.able[at] {
		return
	}
	if m.able == nil {
		m.able = make(map[PeerID]bool)
	}
	m.able[at] = true
	if len(m.lacks) > 0 {
		j.lookElsewhere()
	}
}

// Undescribed begins the reason of a task that did not start since its description could not be fetched. That does not depend on the
// node's programs: only this task keeps away from the node.
const Undescribed = "what the task is cannot be had"

// NoRoom begins the reason of a task that did not start since a node has no room for its files. It may have room for those of others.
const NoRoom = "no room for the files of the task"

// AtHome begins the reason of a task that has to run on its home's machine, since it needs something that stays there. It has done nothing elsewhere.
const AtHome = "it needs what only its home has"

func undescribed(why string) bool { return strings.HasPrefix(why, Undescribed) }

// aboutTask reports whether a task did not start for a reason that does not keep others away from the node.
func aboutTask(why string) bool {
	return undescribed(why) || strings.HasPrefix(why, NoRoom) || strings.HasPrefix(why, AtHome)
}

// aboutTasks reports whether none of the tasks could start for such a reason.
func (o *Outcome) aboutTasks() bool {
	return o.unstarted() && !slices.ContainsFunc(o.Exceptions, func(x Exception) bool { return !aboutTask(x.Reason) })
}

// placeOf returns the node that ran something.
func (c *moment) placeOf(o *Outcome) PeerID {
	return cmp.Or(o.Host, c.cfg.ID)
}

// elsewhere records that a task could not start where it was tried, and reports whether it may on another node.
func (c *Core) elsewhere(j *job, o *Outcome, x *Exception) bool {
	m, at := &j.missing, c.placeOf(o)
	if j.terms.Origin && strings.HasPrefix(x.Reason, AtHome) { // the home passes it on to the machine that has the files, or it waits for that
		if waits := j.awaitsOrigin(x); waits || at == c.cfg.ID {
			return waits
		}
	}
	if undescribed(x.Reason) && (j.paused || c.now < j.untold) {
		return true
	}
	if x.Reason == "" && (m.codes || m.able[at]) { // the command's own exit code: it would be the same on other nodes
		m.codes = true
		delete(m.lacks, "")
		if t := m.tried[x.Index]; t != nil {
			c.dropTry(t)
			delete(m.tried, x.Index)
		}
		c.lookElsewhere()
		return false
	}
	j.blame(at, x.Reason, x.Index)
	t := m.tried[x.Index]
	if t == nil {
		if m.tried == nil {
			m.tried = make(map[uint64]*tried)
		}
		t = &tried{}
		m.tried[x.Index] = t
	}
	if slices.Contains(t.at, at) {
		t.again++
	} else {
		t.at = append(t.at, at)
	}
	c.dropTry(t)
	t.why, t.end = x.Reason, o.failure(j.id, x)
	if t.needsHome() && at != c.cfg.ID && c.startsHere(&j.terms) {
		c.serveAgain(j.stayHome(o.Ran))
	}
	if t.again > maxAgain || !c.startsSomewhere(j, t) {
		delete(m.tried, x.Index)
		return false
	}
	c.emit(Retain{Piece: t.end.Piece})
	return true
}

// dropTry releases what a task printed where it was tried last.
func (c *moment) dropTry(t *tried) {
	if t.end.Piece.Len() > 0 {
		c.emit(Retain{Piece: t.end.Piece, Over: true})
	}
}

const (
	maxLacks = 4096 // reasons are remembered: for others each task is tried on each node
	maxNot   = 256  // nodes are named in a grant
)

// blame records that a node could not start a task.
func (j *job) blame(at PeerID, why string, i uint64) {
	m := &j.missing
	if len(m.lacks) == 0 {
		m.since, m.lacks = j.now, make(map[string][]lack)
	}
	alike := m.lacks[why]
	k := slices.IndexFunc(alike, func(l lack) bool { return l.at == at })
	switch {
	case k >= 0:
		alike[k].more = alike[k].more || alike[k].task != i
	case len(alike) > 0 || len(m.lacks) < maxLacks:
		m.lacks[why] = append(alike, lack{at: at, task: i})
	}
	j.lookElsewhere()
}

// unable lists the nodes that could not start a task, and have run none.
func (m *missing) unable() (nodes []PeerID) {
	for why, alike := range m.lacks {
		for _, l := range alike {
			if !aboutTask(why) && !m.able[l.at] && !slices.Contains(nodes, l.at) {
				nodes = append(nodes, l.at)
			}
		}
	}
	slices.Sort(nodes)
	return nodes
}

// not lists the nodes that a tried task keeps away from: where it was tried, and where others could not start for the same
// reason. Without a reason one other is not enough: it may have been that task's own exit code.
func (m *missing) not(t *tried) []PeerID {
	nodes := slices.Clone(t.at)
	for _, l := range m.lacks[t.why] {
		if (t.why != "" || l.more) && !aboutTask(t.why) && !slices.Contains(nodes, l.at) {
			nodes = append(nodes, l.at)
		}
	}
	return nodes
}

// notFor lists the nodes that a task keeps away from. anyway: other nodes start it whatever they could not start before.
func (m *missing) notFor(i uint64) (nodes []PeerID, anyway bool) {
	if t := m.tried[i]; t != nil {
		nodes = m.not(t)
		return nodes[:min(len(nodes), maxNot)], true
	}
	return m.off[:min(len(m.off), maxNot)], m.nowhere || m.codes || m.insists
}

// startsSomewhere reports whether a tried task may start on a node that it does not keep away from.
func (c *Core) startsSomewhere(j *job, t *tried) bool {
	if t.needsHome() {
		return c.startsHere(&j.terms)
	}
	return c.another(j, j.missing.not(t))
}

// needsHome reports whether a task may start only on its home's machine.
func (t *tried) needsHome() bool { return strings.HasPrefix(t.why, AtHome) }

// avoids reports whether a tried task keeps away from a peer.
func (m *missing) avoids(t *tried, p PeerID) bool {
	return t.needsHome() || slices.Contains(m.not(t), p)
}

// another reports whether a task may start on a node that is not among these.
func (c *Core) another(j *job, not []PeerID) bool {
	t := &j.terms
	if !slices.Contains(not, c.cfg.ID) && c.startsHere(t) {
		return true
	}
	may, until := c.otherNode(j, not, (*downlink).lacksDir)
	if may && until > 0 {
		c.lookElsewhereAt(until)
	}
	return may
}

// startsHere reports whether a task may start on this machine at all.
func (c *machine) startsHere(t *Terms) bool {
	return c.cores > 0 && c.barred(t) == "" && knows(c.functions, t)
}

// otherNode reports whether another node that is not among these may be able to run a job's tasks. A node that has run some counts for as long as it is
// a member, and one whose devices are in use until they are free; any other for elsewhereWithin after since; until is when to ask again, or 0.
func (c *Core) otherNode(j *job, not []PeerID, lacksDir func(*downlink, JobID, *Terms) bool) (yes bool, until time.Duration) {
	t := &j.terms
	if t.Where.Local {
		return false, 0
	}
	unknown, busy := false, false
	may := func(p PeerID) bool {
		d := c.downs[p]
		switch {
		case p == c.cfg.ID, slices.Contains(not, p):
			return false
		case t.Kind == task.KindFunc && (d == nil || len(d.last.Functions) == 0 || !knows(d.last.Functions, t)):
			return false
		case t.Where.Dir != nil && d != nil && lacksDir(d, j.id, t):
			return false
		}
		unknown = true
		busy = busy || d != nil && (d.busy(t) || d.waits() && c.now-d.offers[0].came < triedEvery) // it has just become free
		return j.missing.able[p]
	}
	for k := range c.near.members {
		if m := &c.near.members[k]; j.mayRunAt(m, t) && may(m.Peer) {
			return true, 0
		}
	}
	for _, d := range c.downList { // it may not have been announced yet
		if (d.open && !d.cut && d.last.N > 0 && d.last.unable(d.peer, t) == "" || d.busy(t)) && may(d.peer) {
			return true, 0
		}
	}
	if at := j.missing.since + elsewhereWithin; unknown && c.now < at {
		return true, at
	}
	return busy, c.now + busyEvery
}

// mayRunAt reports whether a member may run tasks of a job, which is nil if its home is another node. A member with
// fewer cores than a task asks for is not sought out, but it runs such a task if it gets one. Once it has done so, it
// counts like any other member that has the program.
func (j *job) mayRunAt(m *Member, t *Terms) bool {
	if j != nil && len(j.missing.lacks) > 0 && j.missing.able[m.Peer] {
		anySize := *m
		anySize.Cores = 0
		return anySize.mayRun(t)
	}
	return m.mayRun(t)
}

// busy reports whether only other tasks keep a peer from running one: they hold the devices that it has.
func (d *downlink) busy(t *Terms) bool {
	if !d.open || d.cut || d.last.N == 0 {
		return false
	}
	_, short := d.last.takes(t)
	has := slices.ContainsFunc(d.last.Free, func(f task.Need) bool { return f.Name == short })
	return has && d.last.unable(d.peer, t) == notEnough(short)+" free"
}

// reopen marks a job as unfinished again. Its list of nodes to avoid was not kept up to date while it was done, and could
// otherwise bar its new tasks from every node for ever.
func (j *job) reopen() {
	if j.done && len(j.missing.lacks) > 0 {
		j.lookElsewhere()
	}
	j.done = false
}

// reconsider checks again what waits for another node, when something has changed.
func (c *Core) reconsider() {
	if !c.looks(&c.waitElsewhere) {
		return
	}
	c.waitElsewhere.at = never // each job sets it anew
	for _, j := range c.jobOrder {
		if len(j.missing.lacks) > 0 && !j.done {
			c.reconsiderJob(j)
		}
	}
}

func (c *Core) reconsiderJob(j *job) {
	m := &j.missing
	if len(m.tried) > manyTried && c.now < m.lookAt {
		c.lookElsewhereAt(m.lookAt)
	} else {
		m.lookAt = c.now + triedEvery
		for _, i := range slices.Sorted(maps.Keys(m.tried)) {
			if t := m.tried[i]; c.live(j, i) == 0 && (m.codes && t.why == "" || !c.startsSomewhere(j, t)) {
				c.giveUp(j, i, t)
			}
		}
	}
	if j.terms.Kind != task.KindFunc { // nodes say which functions they know: if one cannot start a call, that passes
		m.off = m.unable()
	}
	if m.nowhere = len(m.off) > 0 && !c.another(j, m.off); m.nowhere {
		m.off = nil
	}
	was := m.away
	m.away = slices.Contains(m.off, c.cfg.ID) && !j.triesHere()
	if was != m.away && j.queued() {
		c.wakeJob(j)
	}
}

// triesHere reports whether a task that could not start elsewhere is to be tried here, whatever others of its job lacked here.
func (j *job) triesHere() bool {
	for i := range j.missing.tried {
		if at, _ := j.state.Get(i); at == taskQueued {
			return true
		}
	}
	return false
}

// giveUp counts the last failure of a task that no other node can start.
func (c *Core) giveUp(j *job, i uint64, t *tried) {
	delete(j.missing.tried, i)
	c.countFailure(j, t.end)
	st, _ := j.state.Get(i)
	if st == taskCommitted {
		return
	}
	c.dropTry(t)
	if st == taskWithheld {
		return // it rests
	}
	j.put(Span{i, i + 1}, taskQueued)
	c.wakeJob(j)
}

// stray takes those tasks of a span out of the queue that were tried here: the queue is for what may start here.
func (j *job) stray(s Span) {
	for _, i := range j.missing.triedOf(s) {
		j.lookElsewhere() // the last other node may have been left out while it was away
		if t := j.missing.tried[i]; !t.needsHome() && slices.Contains(j.missing.not(t), j.cfg.ID) {
			j.put(Span{i, i + 1}, taskAstray)
		}
	}
}

// strays returns tasks of a job that wait for another node and may leave now: maxParts at most, and the next ones at the next call.
func (c *Core) strays(j *job) (all []uint64) {
	m, n := &j.missing, min(j.astray.Len(), c.spare(j), maxParts)
	if n == 0 {
		return nil
	}
	if n == j.astray.Len() {
		m.look = 0
	} else if len(c.offering) > 0 {
		c.serveAgain(c.now + triedEvery)
	}
	for {
		for r := range j.astray.runsFrom(m.look) {
			for i := max(r.Lo, m.look); i < r.Hi; i++ {
				if uint64(len(all)) == n {
					m.look = i
					return all
				}
				all = append(all, i)
			}
		}
		if m.look = 0; uint64(len(all)) == n {
			return all
		}
	}
}

// untried returns the first part of a span that has been tried nowhere, or its first task.
func (m *missing) untried(s Span) Span {
	if m.tried[s.Lo] != nil {
		return Span{s.Lo, s.Lo + 1}
	}
	if all := m.triedOf(s); len(all) > 0 {
		s.Hi = all[0]
	}
	return s
}

// endTried forgets where tasks were tried that have their outcome now.
func (j *job) endTried(p Piece) {
	for _, i := range j.missing.triedOf(p.Span) {
		j.dropTry(j.missing.tried[i])
		delete(j.missing.tried, i)
	}
}

// triedOf lists the tasks of a span that were tried, in order.
func (m *missing) triedOf(s Span) (all []uint64) {
	if s.Len() <= uint64(len(m.tried)) {
		for i := s.Lo; i < s.Hi; i++ {
			if m.tried[i] != nil {
				all = append(all, i)
			}
		}
		return all
	}
	for i := range m.tried {
		if s.Lo <= i && i < s.Hi {
			all = append(all, i)
		}
	}
	slices.Sort(all)
	return all
}

// excludedFor lists the nodes that a granted task is not to start on, since it could not; none for most tasks.
func (c *Core) excludedFor(id JobID, i uint64) []PeerID {
	if j := c.jobs[id]; j != nil {
		if t := j.missing.tried[i]; t != nil {
			return j.missing.not(t)
		}
		return nil
	}
	for _, u := range c.upOrder {
		if h := u.held(id); h != nil {
			if k := h.find(i); k < len(h.slots) && h.slots[k].Lo <= i {
				return h.slots[k].not
			}
		}
	}
	return nil
}

// triedAt reports whether a task is not to go to a peer any more, where it could not start.
func (m *missing) triedAt(i uint64, p PeerID) bool {
	t := m.tried[i]
	return t != nil && m.avoids(t, p)
}
