package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// A batch describes the tasks of a job.
type jobSpec struct {
	job       core.JobID
	ref       uint64
	home      *node
	terms     core.Terms
	n         uint64
	behaviors []taskBehavior
	hedged    bool
	mayRerun  bool    // tasks may run again without any fault
	runJob    *runJob // of a run; nil: the home has no such owner
}

// A nature is the behaviour of one task.
type taskBehavior struct {
	duration      time.Duration
	failuresLeft  int    // number of failures before it succeeds; negative: it always fails
	poison        bool   // kills every node that starts it, except its home
	unstartableOn string // name of a node on which it cannot run
}

// An execution is a piece that runs on a node.
type execution struct {
	core.Run
	n                    *node
	ended                bool
	halting              bool
	endDeferred          bool // it ended while its node was frozen
	suspended            bool
	asleep               bool          // its lease is over, and it waits for its home
	dueAt                time.Duration // when it has taken its time, if nothing stops it
	frozen               bool          // for a tenant that lacks its share
	preempting           bool          // it is to end for such a tenant, and its task starts anew
	terminated           bool          // it has been told so: whatever it ends in does not count
	remaining            time.Duration // of its time, when it stopped
	frozenFor            time.Duration // how long it was frozen
	frozenBesideFreeCore time.Duration // how long it has been frozen beside a free core
	idle                 bool          // it leaves its cores idle
	duration             time.Duration
	startedAt            time.Duration // in the world's time
}

// An engine holds the running tasks of one life of a node.
type engine struct {
	node                *node
	running             []*execution
	ownerPieces         []core.Piece // cores for what runs execute
	leaseDeadlines      map[uint64]time.Duration
	awaitingDescription []core.Piece    // that wait for a run to describe them
	described           map[rowKey]bool // what runs have described
}

func (e *engine) start(r core.Run) {
	n, w := e.node, e.node.w
	w.check.checkCores(n, &r)
	if b := w.specs[r.Piece.Job]; b != nil && b.runJob != nil && e.startRow(r, b.runJob) {
		return
	}
	e.execute(r)
}

// reservedPieces are the pieces that have cores here, and that this process does not execute, or not yet.
func (e *engine) reservedPieces() []core.Piece {
	return slices.Concat(e.ownerPieces, e.awaitingDescription)
}

func (e *engine) execute(r core.Run) {
	n, w := e.node, e.node.w
	x := &execution{Run: r, n: n, startedAt: w.now}
	e.running = append(e.running, x)
	b := w.specs[r.Piece.Job]
	if b == nil {
		w.check.fail("known: %s runs %v, which was never submitted", n.name, r.Piece)
		return
	}
	w.check.checkStart(x, b)
	w.logf("%s starts %v", n.name, r.Piece)
	var takes time.Duration
	for i := r.Piece.Lo; i < r.Piece.Hi; i++ {
		if n.lacksProgram(b) { // a command that cannot start fails soon
			takes += time.Millisecond
			continue
		}
		takes += b.behaviors[i].duration
		if b.behaviors[i].poison && b.home.id != n.id {
			w.logf("%v is poison for %s", r.Piece, n.name)
			w.after(w.randDuration(0, 10*time.Millisecond), func() { n.crashFromPoison(x) })
		}
	}
	x.duration = time.Duration(float64(takes) * n.slowdown)
	x.dueAt = w.now + x.duration
	w.after(x.duration, func() { e.finish(x, b) })
}

// finish ends a run that has taken its time.
func (e *engine) finish(x *execution, b *jobSpec) {
	n := e.node
	if x.ended || x.suspended || x.isStopped() || x.remaining > 0 && n.w.now < x.dueAt {
		return
	}
	if x.terminated {
		e.kill(x)
		return
	}
	if n.frozen && x.Terms.Kind == task.KindFunc { // it was frozen, too; thawed continues it
		x.endDeferred = true
		return
	}
	x.endIdle()
	e.remove(x)
	n.w.check.recordEnd(x, b, true)
	ev := core.Finished{Piece: x.Piece, State: task.Done, Ran: x.duration + x.frozenFor}
	for i := x.Piece.Lo; i < x.Piece.Hi; i++ {
		nat := &b.behaviors[i]
		switch {
		case nat.unstartableOn == n.name || n.lacksProgram(b):
			why := reasonNotFound
			if !n.lacksProgram(b) { // it lacks something that only this task needs
				why = fmt.Sprint("no such directory: ", i)
			}
			n.w.check.recordStartFailure(x.Piece.Job, i)
			ev.Exceptions = append(ev.Exceptions, core.Exception{Index: i, State: task.Failed, Exit: 127, Smell: true, Reason: why})
		case nat.failuresLeft != 0:
			nat.failuresLeft--
			n.w.check.recordFailure(x.Piece.Job, i)
			ev.Exceptions = append(ev.Exceptions, core.Exception{Index: i, State: task.Failed, Exit: 1, Reason: "exit 1"})
		default:
			n.w.check.recordSuccess(n, x.Piece.Job, i)
		}
	}
	n.step(ev)
}

func (e *engine) remove(x *execution) {
	x.ended = true
	for k, o := range e.running {
		if o == x {
			e.running = append(e.running[:k:k], e.running[k+1:]...)
			return
		}
	}
}

// kill ends a run without an outcome.
func (e *engine) kill(x *execution) {
	if x.ended {
		return
	}
	x.endIdle()
	if x.ended {
		return
	}
	e.remove(x)
	e.node.w.check.recordEnd(x, e.node.w.specs[x.Piece.Job], false)
	ended := core.Finished{Piece: x.Piece, State: task.Cancelled}
	if x.terminated {
		ended.Ran = e.node.w.now - x.startedAt
	}
	e.node.step(ended)
}

// halt stops a run soon. A third of the functions ignore it.
func (e *engine) halt(p core.Piece) {
	w := e.node.w
	if k := slices.Index(e.awaitingDescription, p); k >= 0 {
		e.awaitingDescription = slices.Delete(e.awaitingDescription, k, k+1)
		w.after(0, func() { e.node.step(core.Finished{Piece: p, State: task.Cancelled}) })
	}
	for _, x := range e.running {
		if x.Piece != p || x.halting || x.Terms.Kind == task.KindFunc && w.chance(0.3) {
			continue
		}
		x.halting = true
		life := e.node.life
		soon := w.randDuration(0, 50*time.Millisecond)
		if x.Terms.Kind == task.KindProc {
			soon += w.killDelay
		}
		w.after(soon, func() {
			if e.node.life == life && !(e.node.frozen && x.Terms.Kind == task.KindFunc) {
				e.kill(x)
			} else if e.node.life == life {
				x.halting = false
			}
		})
	}
}

// curtail ends a run after its current task, and reports the tasks that have not begun.
func (e *engine) curtail(p core.Piece) {
	n, w := e.node, e.node.w
	for _, x := range e.running {
		if x.Piece != p || x.suspended || x.endDeferred || n.frozen {
			continue
		}
		natures, ran := w.specs[p.Job].behaviors, time.Duration(0)
		for at := p.Lo; at+1 < p.Hi; at++ {
			if ran += time.Duration(float64(natures[at].duration) * n.slowdown); ran <= w.now-x.startedAt {
				continue
			}
			x.Piece.Hi, x.duration = at+1, ran
			w.after(ran-(w.now-x.startedAt), func() { e.finish(x, w.specs[p.Job]) })
			w.check.recordUnstarted(x, core.Span{Lo: at + 1, Hi: p.Hi})
			w.logf("%s goes no further than %v", n.name, x.Piece)
			n.step(core.Curtailed{Piece: p, Left: p.Hi - at - 1})
			return
		}
	}
}

// setLeaseDeadline moves a deadline and sets the supervisor's timer.
func (e *engine) setLeaseDeadline(l core.Leash) {
	e.leaseDeadlines[l.Key] = l.Until
	e.scheduleExpiry(l.Key, l.Until)
	if e.node.clock() < l.Until {
		e.wake(l.Key)
	}
}

// isSleeping reports whether a run is asleep, or is as soon as its supervisor looks at the clock.
func (x *execution) isSleeping() bool {
	return x.asleep || x.Sleeps && x.n.clock() >= x.n.engine.leaseDeadlines[x.Leash]
}

// wake has the commands of a lease go on that its end has put to sleep, but for those that are to end.
func (e *engine) wake(key uint64) {
	w := e.node.w
	for _, x := range e.running {
		if x.Leash != key || !x.asleep || x.halting {
			continue
		}
		w.logf("%s: %v wakes", e.node.name, x.Piece)
		x.resume(&x.asleep)
		w.check.checkWake(x)
	}
}

func (e *engine) scheduleExpiry(key uint64, until time.Duration) {
	n, life := e.node, e.node.life
	n.w.after(n.timeUntil(until), func() {
		if n.life == life && !n.suspended {
			e.endExpired(key)
		}
	})
}

// endExpired ends the runs after their deadline. Commands take some time to die, unless the machine was suspended.
func (e *engine) endExpired(key uint64) {
	if until := e.leaseDeadlines[key]; e.node.clock() < until {
		e.scheduleExpiry(key, until) // its clock jumped, or the deadline was moved
		return
	}
	n, life := e.node, e.node.life
	for _, x := range append([]*execution(nil), e.running...) {
		if x.Leash != key || x.asleep {
			continue
		}
		if x.Sleeps {
			n.w.logf("%s: %v sleeps", n.name, x.Piece)
			x.endIdle()
			x.stop(&x.asleep)
			continue
		}
		n.w.logf("%s: the supervisor ends %v", n.name, x.Piece)
		if left := n.w.killDelay - (n.clock() - e.leaseDeadlines[key]); left > 0 {
			n.w.after(left, func() {
				if n.life == life && !n.suspended {
					e.kill(x)
				}
			})
			continue
		}
		e.kill(x)
	}
}

// suspend stops everything on the machine; after resume the supervisor runs first.
func (e *engine) suspend() {
	for _, x := range e.running {
		x.suspended = true
	}
}

func (e *engine) resume() {
	for key := uint64(1); key <= uint64(len(e.leaseDeadlines)); key++ {
		e.endExpired(key)
	}
	for _, x := range e.running {
		x.suspended, x.endDeferred = false, true
	}
}

// resumeDeferred continues the runs that stood still.
func (e *engine) resumeDeferred() {
	for _, x := range e.running {
		if x.endDeferred {
			x.endDeferred = false
			x := x
			e.node.w.after(e.node.w.randDuration(0, time.Second), func() { e.finish(x, e.node.w.specs[x.Piece.Job]) })
		}
	}
}
