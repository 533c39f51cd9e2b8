package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/steal/core"
)

// This file takes children out of the engine's deques for peers that ask for work. Without such a peer a child
// stays where it is, and costs nothing of this.
//
// The exporter takes the oldest child of a deque: in a recursion it stands for the most work. And it has been the
// oldest for a while: its parent has worked on something else all that time, so the child is probably as long, and
// worth the way. So the exporter needs no estimate of how long children take, and a recursion that is nearly over
// keeps its last small ones.
//
// A typed call takes one of two ways. Outside of a function, Go puts a live call into the home table (node/home), and the
// argument stays a Go value. If a core of this node becomes free, the function runs without any encoding. If a peer is
// granted the call, the envelope and the argument are encoded when the grant leaves. The peer looks up the name and
// version (node/function) and decodes within a budget (exec/call).
//
// Inside of a function, Go pushes a child onto the stack's deque, and the child is in no table. Wait runs the child, or
// lends the core to other work while another stack has it. The exporter turns a child into a live call. While a function
// waits for a child on another node, its core counts as free (load.go). Children start before other work, so whatever a
// function waits for can always run. The job of the outermost call is charged for all its descendants (spawning.go), and
// the engine divides its workers between such jobs at each join. When the caller's context ends, the home node records
// the call as cancelled, holders drop the task, and the contexts of the function and of its children end on every node.
//
// Three designs were rejected. Exporting a child whenever a peer is idle ships the leaves at the end of every recursion.
// Estimating a child's length from its depth needs a clock reading for each child. A job for each MapSlice inside of a
// function would start parents before their children, until memory is full of waiting parents.

// exportAge is how long a child has to have been the oldest of its deque: some times what it costs to send one and
// have its result back, on both ends.
const exportAge = 500 * time.Microsecond

// An exporter is the goroutine that exports children. Any goroutine may use wanted and idle.
type exporter struct {
	wanted     atomic.Bool // peers wait for work that we do not have queued
	idle       atomic.Bool // the exporter sleeps until kicked
	wakeup     chan struct{}
	lastOldest map[dequeKey]uint64 // the oldest children of the last look; the exporter's
}

type dequeKey struct {
	job   *exec.Job
	place int
}

func (x *exporter) init() {
	x.wakeup = make(chan struct{}, 1)
	x.lastOldest = make(map[dequeKey]uint64)
}

// notifyDemand is told that peers wait, and whether any function runs here.
func (x *exporter) notifyDemand(running bool) {
	x.wanted.Store(true)
	if running { // else there is no child, and the first one looks
		x.wake()
	}
}

// wake wakes the exporter. While it is at work anyway this is a load.
func (x *exporter) wake() {
	if !x.idle.Load() || !x.idle.Swap(false) {
		return
	}
	select {
	case x.wakeup <- struct{}{}:
	default:
	}
}

// run is the exporter's life. It looks every exportAge while peers wait and children do, and else sleeps.
func (x *exporter) run(ctx context.Context, n *Node) error {
	n.work.table.KeepBy(home.Keeper{Able: n.mayRunHere, Kept: n.warnLocalOnly})
	pause := time.NewTimer(time.Hour)
	defer pause.Stop()
	for {
		clear(x.lastOldest)
		x.idle.Store(true)
		if !x.wanted.Load() || !x.hasQueuedChild(n) {
			select {
			case <-ctx.Done():
				return nil
			case <-x.wakeup:
			}
		}
		x.idle.Store(false)
		for x.wanted.Load() && x.recordOldest(n) {
			pause.Reset(exportAge)
			select {
			case <-ctx.Done():
				return nil
			case <-pause.C:
			}
			if !x.export(ctx, n) {
				break
			}
		}
		if ctx.Err() != nil {
			return nil
		}
	}
}

// hasQueuedChild reports whether a child waits.
func (x *exporter) hasQueuedChild(n *Node) (any bool) {
	for _, j := range n.work.calls.Jobs() {
		j.Oldest(func(int, uint64) bool {
			any = true
			return false
		})
		if any {
			return true
		}
	}
	return false
}

// recordOldest remembers the oldest child of each deque, and tells whether there is any.
func (x *exporter) recordOldest(n *Node) bool {
	next := make(map[dequeKey]uint64, len(x.lastOldest))
	for _, j := range n.work.calls.Jobs() {
		j.Oldest(func(place int, number uint64) bool {
			next[dequeKey{j, place}] = number
			return true
		})
	}
	x.lastOldest = next
	return len(next) > 0
}

// export takes as many children as peers would take now, of those that are still the oldest of their deques. It returns
// false when no peer waits for work any more.
func (x *exporter) export(ctx context.Context, n *Node) bool {
	old := false
	for _, j := range n.work.calls.Jobs() {
		j.Oldest(func(place int, number uint64) bool {
			was, ok := x.lastOldest[dequeKey{j, place}]
			old = ok && was == number
			return !old
		})
		if old {
			break
		}
	}
	if !old {
		return true
	}
	x.wanted.Store(false) // a peer that waits from now on sets it again
	most := 0
	var ofRoot map[core.JobID]int
	if n.work.driver.Ask(ctx, func(c *core.Core) { most, ofRoot = c.Appetite(), c.ChildrenWanted() }) != nil || most <= 0 {
		return false
	}
	x.wanted.Store(true)
	for root, wanted := range ofRoot {
		x.exportFrom(n, n.work.calls.JobsOf(root), wanted)
		most -= wanted
	}
	x.exportFrom(n, n.work.calls.Jobs(), most)
	return true
}

// exportFrom exports at most so many children of the jobs, of those that are still the oldest of their deques.
func (x *exporter) exportFrom(n *Node, jobs []*exec.Job, most int) {
	for _, j := range jobs {
		j.Oldest(func(place int, number uint64) bool {
			if was, ok := x.lastOldest[dequeKey{j, place}]; !ok || was != number || most <= 0 {
				return most > 0
			}
			if t, ok := exec.TakeAt(childTask, j, place, number); ok {
				most--
				t.Arg().leave(n, t)
			}
			return most > 0
		})
	}
}

// leave makes a child that was taken out of its deque a call of the table, which a peer takes, or this node after all.
func (k *child[A, R]) leave(n *Node, t exec.Taken[spawnedChild, struct{}]) {
	k.attempt.childrenInUse++ // the call refers to it: its memory is not used again
	to := k.future
	over := func(err error) {
		to.err = err
		k.attempt.end()
		to.settle()
		t.Finish(struct{}{})
	}
	if err := k.cancelReason(); err != nil {
		over(err)
		return
	}
	calls, err := k.def.descendantCalls(n, &k.attempt, true)
	if err != nil {
		over(n.translateEnded(err))
		return
	}
	u := newLiveCall(k.def, n, k.arg)
	u.depth, u.id, u.ctx = k.attempt.depth, k.attempt.id(), &k.attempt
	u.deadline, _ = k.attempt.Deadline()
	u.traceparent = n.traceparent(k.attempt.parent)
	u.afterSettle = func() {
		f := &u.Future
		to.value, to.err, to.live = f.value, f.err, &u.live
		k.attempt.end()
		to.settle()
		t.Finish(struct{}{})
	}
	if f := u.begin(func() (home.Place, error) { return calls.GoInside(u) }); f != &u.Future {
		over(f.err)
	}
}

// descendantCalls returns the calls without options of a function that descend from a running call. They have its
// weight, and its root job is charged for them.
func (d *definition[A, R]) descendantCalls(n *Node, above *attempt, child bool) (home.LiveCalls, error) {
	key := descendantKey{d.wireName, above.nice(), above.rootJob(), child}
	if c, ok := n.descendants.load(key); ok {
		return c, nil
	}
	t, err := (&callOptions{Common: Common{Nice: key.nice}}).terms(n, d.wireName)
	if err != nil {
		return home.LiveCalls{}, err
	}
	t.Child, t.Root = child, key.root
	ctx, cancel := context.WithTimeout(context.Background(), driverTimeout)
	defer cancel()
	c, err := n.work.table.LiveCalls(ctx, t, nil)
	if err == nil {
		n.descendants.store(key, c)
	}
	return c, err
}

// A descendantKey finds calls in a descendantCache.
type descendantKey struct {
	function string
	nice     int
	root     core.JobID
	child    bool
}

// A descendantCache remembers results of descendantCalls. Root jobs come and go, so it starts anew when it is full.
type descendantCache struct {
	mu    sync.RWMutex
	calls map[descendantKey]home.LiveCalls
}

const maxDescendantCache = 256

func (c *descendantCache) load(key descendantKey) (home.LiveCalls, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	calls, ok := c.calls[key]
	return calls, ok
}

func (c *descendantCache) store(key descendantKey, calls home.LiveCalls) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.calls == nil || len(c.calls) == maxDescendantCache {
		c.calls = make(map[descendantKey]home.LiveCalls)
	}
	c.calls[key] = calls
}

// driverTimeout is how long the driver may take for a step; it has ended otherwise.
const driverTimeout = 10 * time.Second
