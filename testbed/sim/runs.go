package sim

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file simulates runs: processes beside a node that own jobs there. The node is the jobs' home (steal/core/owner.go). A run executes the rows that the node
// starts on its machine, describes rows to peers that ask, and keeps all outcomes. It outlives its node: it comes back to the node's next process, or
// is its own home from then on.

// A run is the process. Each of its rows has the same index in all jobs of the run.
type run struct {
	w                 *world
	name              string
	node              *node
	terms             core.Terms
	behaviors         []taskBehavior
	rows              []*row
	jobs              []*runJob
	lackingNodes      []*node       // that lack the program
	localRunning      int           // rows that it executes as its own home
	maxReadDelay      time.Duration // how long it may take to read an outcome
	reconnectTimeout  time.Duration // how long it waits for its node's next process
	maxReconnectDelay time.Duration // how long after the start of that process it may come
	silenceTimeout    time.Duration // how long it bears that its node says nothing
	standalone        bool          // it is its own home
	lostLastMessages  bool          // it has not got the last messages of its node
	exited            bool          // it has ended
}

// A post is a job of a run at its node.
type runJob struct {
	run          *run
	job          core.JobID
	taskCount    uint64 // tasks
	nodeLife     int    // of the node
	closedByRun  bool   // the run wants nothing more to start
	closedByNode bool   // so does the node, or it has ended
	lastArrival  [2]time.Duration
}

// A row is a command of a run.
type row struct {
	index         uint64
	job           *runJob // that has it; nil: the run itself
	described     bool    // a peer knows what it is
	state         task.State
	local         *execution // at the run
	startedBy     *runJob    // that had it started at its node
	piece         core.Piece // as that node calls it
	running       []*execution
	starts        int
	successes     int
	failures      int
	startFailures int  // starts where the program is missing
	settledByRun  bool // the run has ended it itself
	ackedEarly    bool // a peer was told that its outcome is recorded before the run had it
}

// addRun starts a run beside a node.
func (w *world) addRun(n *node, name string, terms core.Terms, natures []taskBehavior, without ...*node) *run {
	r := &run{w: w, name: name, node: n, terms: terms, behaviors: natures, lackingNodes: without}
	for i := range natures {
		r.rows = append(r.rows, &row{index: uint64(i)})
	}
	w.runs = append(w.runs, r)
	r.submitRows(r.rows)
	r.monitorNode(0)
	return r
}

// submitRows gives rows to the run's home, as a job of their own.
func (r *run) submitRows(rows []*row) {
	n, w := r.node, r.w
	switch {
	case len(rows) == 0 || r.exited:
	case r.standalone:
		for _, x := range rows {
			x.job, x.described = nil, false
		}
		r.startLocalRows()
	case !n.alive: // the run gives them to the next process
	case n.frozen:
		life := n.life
		w.after(50*time.Millisecond, func() {
			if n.life == life && !r.standalone {
				r.submitRows(rows)
			}
		})
	default:
		p := &runJob{run: r, nodeLife: n.life, taskCount: uint64(len(r.rows))}
		w.lastRef++
		b := &jobSpec{home: n, ref: w.lastRef, terms: r.terms, behaviors: r.behaviors, runJob: p}
		w.specs[core.JobID{Seq: b.ref}] = b
		r.jobs = append(r.jobs, p)
		n.step(core.Submit{Ref: b.ref, Terms: r.terms})
		p.job = b.job
		next := uint64(0)
		for _, x := range rows {
			x.job, x.described = p, false
			n.step(core.Extend{Job: p.job, Past: x.index - next, N: 1})
			next = x.index + 1
		}
		p.taskCount = next
	}
}

// startLocalRows starts rows that have no home but the run.
func (r *run) startLocalRows() {
	for _, x := range r.rows {
		if r.localRunning < r.node.cores && x.job == nil && x.local == nil && x.state == 0 && !r.exited {
			r.localRunning++
			r.execute(x)
		}
	}
}

// send calls do after the time that a message takes, in order, unless the other side of the connection has ended.
func (p *runJob) send(node bool, late time.Duration, do func()) {
	r, k, life := p.run, 0, p.nodeLife
	if node {
		k = 1
	}
	at := max(r.w.now+r.w.randDuration(0, time.Millisecond)+late, p.lastArrival[k]+1)
	p.lastArrival[k] = at
	r.w.after(at-r.w.now, func() {
		if !r.exited && (r.node.life == life || !node && !r.lostLastMessages) {
			do()
		}
	})
}

// requestStart is the node's part of a start: there is a core for a row.
func (p *runJob) requestStart(e core.Run) {
	eng := &p.run.node.engine
	eng.ownerPieces = append(eng.ownerPieces, e.Piece)
	p.send(false, 0, func() { p.run.handleStart(p, e) })
}

func (r *run) handleStart(p *runJob, e core.Run) {
	x := r.rows[e.Piece.Lo]
	switch {
	case x.state != 0:
		p.report(core.Finished{Piece: e.Piece, State: task.Done})
	case x.job != p || p.closedByRun:
		p.report(core.Finished{Piece: e.Piece, State: task.Cancelled})
	default:
		x.startedBy, x.piece = p, e.Piece
		if x.local == nil { // else it runs since the node's former process has started it
			r.execute(x)
		}
	}
}

// report tells the node how a row has ended that it has started.
func (p *runJob) report(ev core.Finished) {
	ev.Owner = true
	p.send(true, 0, func() { p.run.node.engine.finishOwnerPiece(ev.Piece, ev) })
}

// execute runs the command of a row.
func (r *run) execute(x *row) {
	e := &execution{n: r.node, startedAt: r.w.now, duration: time.Duration(float64(r.behaviors[x.index].duration) * r.node.slowdown)}
	e.Piece.Span = core.Span{Lo: x.index, Hi: x.index + 1}
	r.w.logf("%s starts row %d itself", r.name, x.index)
	x.local = e
	r.checkStart(x, e)
	r.w.after(e.duration, func() {
		if !e.ended {
			r.finishRow(x, e)
		}
	})
}

func (r *run) finishRow(x *row, e *execution) {
	e.ended, x.local = true, nil
	r.recordEnd(x, e)
	ev := core.Finished{Piece: x.piece, State: task.Done, Ran: e.duration}
	nat := &r.behaviors[x.index]
	switch {
	case slices.Contains(r.lackingNodes, r.node):
		x.startFailures++
		ev.State, ev.Exit, ev.Smell, ev.Reason = task.Failed, 127, true, reasonNotFound
	case nat.failuresLeft != 0:
		nat.failuresLeft--
		x.failures++
		ev.State, ev.Exit, ev.Again = task.Failed, 1, x.failures <= int(r.terms.Retries)
	default:
		x.successes++
	}
	if !ev.Again && (!ev.Smell || x.job == nil) { // else its home looks for another node
		x.settledByRun = true
		r.recordOutcome(x, ev.State)
	}
	if x.startedBy != nil {
		x.startedBy.report(ev)
		x.startedBy = nil
	}
	if x.job == nil {
		r.localRunning = max(0, r.localRunning-1)
		r.startLocalRows()
	}
}

// describe answers a peer that asks what a row is. From then on the peer may start it.
func (p *runJob) describe(i uint64) bool {
	x := p.run.rows[i]
	if p.run.exited || p.closedByRun || x.job != p || x.state != 0 || x.local != nil {
		return false
	}
	x.described = true
	return true
}

// forwardCommit passes an outcome to the run, and the run's receipt to the node.
func (p *runJob) forwardCommit(c core.Commit) {
	if p.closedByNode || c.State == task.Cancelled && p.closedByRun {
		return // the run knows
	}
	r := p.run
	late := time.Duration(0)
	if r.maxReadDelay > 0 {
		late = r.w.randDuration(0, r.maxReadDelay)
	}
	p.send(false, late, func() {
		var again []*row
		for i := c.Piece.Lo; i < c.Piece.Hi; i++ {
			x := r.rows[i]
			switch {
			case x.state != 0 && !x.settledByRun:
				r.w.check.fail("once: row %d of %s is %v, and was %v", i, r.name, c.State, x.state)
			case x.job != p || x.state != 0: // the run has moved it, or has ended it itself
			case c.State == task.Cancelled:
				again = append(again, x)
			default:
				r.recordOutcome(x, c.State)
			}
		}
		r.submitRows(again)
		p.send(true, 0, func() { r.node.step(core.Kept{Job: p.job, Span: c.Piece.Span}) })
	})
}

// recordOutcome records the outcome of a row.
func (r *run) recordOutcome(x *row, s task.State) {
	switch {
	case s == task.Done && x.successes == 0:
		r.w.check.fail("forged: row %d of %s is done, and never ran to its end", x.index, r.name)
	case s == task.Failed && x.failures <= int(r.terms.Retries) && x.startFailures == 0:
		r.w.check.fail("retries: row %d of %s has failed after %d failures, with %d retries", x.index, r.name, x.failures, r.terms.Retries)
	}
	x.state = s
	r.w.logf("%s: row %d is %v", r.name, x.index, s)
	if !slices.ContainsFunc(r.rows, func(x *row) bool { return x.state == 0 }) {
		r.exit()
	}
}

// checkStart checks a start of a row, at the run or at a peer.
func (r *run) checkStart(x *row, e *execution) {
	for _, o := range x.running {
		r.w.check.fail("copies: row %d of %s starts at %s while it runs at %s", x.index, r.name, e.n.name, o.n.name)
	}
	if x.state != 0 {
		r.w.check.fail("kept: row %d of %s starts at %s, and the run has its outcome", x.index, r.name, e.n.name)
	}
	if r.w.restartsOnly && x.starts > x.failures+x.startFailures && !x.ackedEarly {
		r.w.check.fail("twice: row %d of %s starts again at %s", x.index, r.name, e.n.name)
	}
	x.starts++
	x.running = append(x.running, e)
}

func (r *run) recordEnd(x *row, e *execution) {
	x.running = slices.DeleteFunc(x.running, func(o *execution) bool { return o == e })
}

// exit ends the process of the run.
func (r *run) exit() {
	r.exited = true
	for _, x := range r.rows {
		if e := x.local; e != nil { // its supervisor ends what it runs
			e.ended, x.local = true, nil
			r.w.after(r.w.randDuration(0, 2*time.Second), func() { r.recordEnd(x, e) })
		}
	}
	for _, p := range r.jobs {
		p.closeFromRun()
	}
}

// closeFromRun closes the run's side of a connection. The node cancels the job when it reads that, and then closes its own.
func (p *runJob) closeFromRun() {
	p.closedByRun = true
	p.cancelAtNode(p.nodeLife)
}

func (p *runJob) cancelAtNode(life int) {
	n, w := p.run.node, p.run.w
	w.after(w.randDuration(0, 200*time.Millisecond), func() {
		switch {
		case n.life != life:
		case n.frozen:
			p.cancelAtNode(life)
		default:
			n.step(core.CancelJob{Job: p.job})
		}
	})
}

// handleEffect handles the news of a job at its node.
func (p *runJob) handleEffect(e core.Effect) {
	n, w := p.run.node, p.run.w
	switch e.(type) {
	case core.CancelAccepted: // what the run executes is over, as far as the node is concerned
		w.after(0, func() {
			for _, piece := range slices.Clone(n.engine.ownerPieces) {
				if piece.Job == p.job && n.life == p.nodeLife {
					n.engine.finishOwnerPiece(piece, core.Finished{Piece: piece, State: task.Cancelled, Owner: true})
				}
			}
		})
		p.send(false, 0, p.closeFromNode)
	case core.Stopped:
		w.after(0, func() {
			if n.life == p.nodeLife {
				n.step(core.Forget{Job: p.job})
			}
		})
	}
}

// closeFromNode is the end of the connection at the node's side: it grants and renews nothing of the job any more. What peers may run starts anew when no lease can
// be valid.
func (p *runJob) closeFromNode() {
	r, life := p.run, p.nodeLife
	p.closedByNode = true
	r.w.after(core.LeaseTTL, func() {
		if r.standalone && p.nodeLife == life {
			r.submitRows(r.unfinishedRows(p))
		}
	})
}

// unfinishedRows returns the rows of a job that have no outcome.
func (r *run) unfinishedRows(p *runJob) (rows []*row) {
	for _, x := range r.rows {
		if x.job == p && x.state == 0 {
			rows = append(rows, x)
		}
	}
	return rows
}

// monitorNode checks from time to time whether the node answers. One that is silent for long is left.
func (r *run) monitorNode(silent time.Duration) {
	const every = time.Second / 2
	switch {
	case r.exited || r.standalone:
		return
	case !r.node.frozen:
		silent = 0
	case silent >= r.silenceTimeout:
		r.becomeStandalone()
		return
	}
	r.w.after(every, func() { r.monitorNode(silent + every) })
}

// becomeStandalone makes the run its own home, for all rows that no peer can have.
func (r *run) becomeStandalone() {
	r.w.logf("%s goes on alone", r.name)
	r.standalone = true
	for _, p := range r.jobs {
		if !p.closedByRun {
			p.closeFromRun()
		}
		rows := slices.DeleteFunc(r.unfinishedRows(p), func(x *row) bool { return x.described && x.local == nil })
		r.submitRows(rows)
	}
}

// handleNodeCrash is the end of the node's process, as the run notices it.
func (r *run) handleNodeCrash() {
	if r.exited {
		return
	}
	died := r.w.now
	r.lostLastMessages = r.w.chance(0.5)
	for _, p := range r.jobs {
		if !p.closedByNode {
			p.closeFromNode()
		}
	}
	if r.standalone {
		return
	}
	life, read := r.node.life, r.w.randDuration(0, 20*time.Millisecond)
	if !r.lostLastMessages { // it reads what the node has written before it finds that the connection has ended
		for _, p := range r.jobs {
			read = max(read, p.lastArrival[0]-r.w.now+1)
		}
	}
	r.w.after(read, func() { r.awaitRestart(died+r.reconnectTimeout, life) })
}

// awaitRestart looks for the next process of the node until a time.
func (r *run) awaitRestart(until time.Duration, life int) {
	n := r.node
	switch {
	case r.exited || r.standalone || n.life != life:
	case n.alive && !n.frozen:
		r.w.after(r.w.randDuration(0, r.maxReconnectDelay), func() {
			if n.life == life && !n.frozen {
				r.reconnect()
			} else {
				r.awaitRestart(until, life)
			}
		})
	case r.w.now >= until:
		r.becomeStandalone()
	default:
		r.w.after(50*time.Millisecond, func() { r.awaitRestart(until, life) })
	}
}

// reconnect gives the node's next process the rows that no peer can have, as a new job, and what the run knows of the others.
func (r *run) reconnect() {
	if r.exited || r.standalone {
		return
	}
	r.w.logf("%s comes back", r.name)
	var fresh []*row
	for _, p := range slices.Clone(r.jobs) {
		var out []core.Span
		for _, x := range r.unfinishedRows(p) {
			if x.described && x.local == nil {
				out = append(out, core.Span{Lo: x.index, Hi: x.index + 1})
			} else {
				fresh = append(fresh, x)
			}
		}
		if p.nodeLife == r.node.life || len(out) == 0 {
			continue
		}
		p.nodeLife, p.closedByRun, p.closedByNode, p.lastArrival = r.node.life, false, false, [2]time.Duration{}
		r.node.step(core.Adopt{Job: p.job, Terms: r.terms, Tasks: p.taskCount, Out: out})
	}
	slices.SortFunc(fresh, func(a, b *row) int { return cmp.Compare(a.index, b.index) })
	r.submitRows(fresh)
}
