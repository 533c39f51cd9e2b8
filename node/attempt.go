package node

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/function"
	"github.com/filchsched/filch/steal/core"
)

// An attempt is one run of a typed function, and the context that the function gets. A child that stays on its stack
// costs no context beside it: Done makes one when it is asked, and Cancel.
type attempt struct {
	parent       context.Context // what it is cancelled by, and what it has its values from
	tree         *callTree
	node         *Node
	stack        *exec.Ctx      // that it runs on
	engineTask   *function.Task // of one that the engine runs, as it was at the start; nil for a child that stayed
	caller       *attempt       // its parent, if that runs on this node
	remoteID     string         // its parent's name, if that runs elsewhere
	depth        int32          // of tasks above it
	number       uint32         // among the children of above
	childCount   uint32         // children so far; only the function's own goroutine counts
	returned     atomic.Bool
	ownCtx       atomic.Pointer[ownContext] // nil until Done or Cancel needs it
	needsOwnDone bool                       // Done is own's: ctx does not end with the function

	self     spawnedChild // the child that it is part of; constant
	nextFree spawnedChild // in its parent's spare
	// Only the function's own goroutine uses them.
	freeChildren  spawnedChild // children whose memory is free: a list by next
	childrenInUse uint32       // children whose memory is in use
}

type ownContext struct {
	context.Context
	cancel context.CancelCauseFunc
}

// A callTree is attempts one inside of the other, with nothing between their contexts, so that none has to ask all
// those above it whether it is cancelled. While none has a context of its own, what holds for the first holds for all.
type callTree struct {
	base        context.Context // of the first
	top         *attempt        // the one that the engine runs, to which trees of children lead back
	ownContexts atomic.Int32    // attempts that have a context of their own
}

// A running call is one that the engine runs: the first attempt of a tree, in one piece of memory.
type rootAttempt struct {
	attempt
	first callTree
	task  function.Task
}

// newAttempt is the attempt of a call that the engine runs. id and depth are those of a child of another node's task.
func newAttempt(ctx context.Context, n *Node, t *function.Task, id string, depth int32) *attempt {
	r := &rootAttempt{task: *t}
	r.first.base, r.first.top = ctx, &r.attempt
	r.parent, r.tree, r.node, r.stack, r.engineTask, r.remoteID, r.depth = ctx, &r.first, n, t.Stack, &r.task, id, depth
	r.needsOwnDone = t.Piece.Len() > 1 // ctx goes on with the next call
	return &r.attempt
}

// nextAttempt is newAttempt for calls of one piece, one after the other. The memory of the call before is used again if nothing
// can refer to it that is still of use: no child, and no context made from it.
func nextAttempt(ctx context.Context, n *Node, t *function.Task) *attempt {
	if at, ok := t.Kept.(*attempt); ok && at.parent == ctx && at.childCount == 0 && at.ownCtx.Load() == nil {
		at.engineTask.Index = t.Index
		at.returned.Store(false)
		return at
	}
	at := newAttempt(ctx, n, t, "", 0)
	t.Kept = at
	return at
}

// joinTree puts a child into the tree of the attempt above it, or begins another one where a context lies between.
func (a *attempt) joinTree() {
	if a.parent == context.Context(a.caller) {
		a.tree = a.caller.tree
		return
	}
	a.tree = &callTree{base: a.parent, top: a.caller.tree.top}
}

type attemptKey struct{}

// attemptOf returns the attempt that ctx belongs to, or nil.
func attemptOf(ctx context.Context) *attempt {
	if a, ok := ctx.(*attempt); ok {
		return a
	}
	a, _ := ctx.Value(attemptKey{}).(*attempt)
	return a
}

// Deadline implements context.Context.
func (a *attempt) Deadline() (time.Time, bool) { return a.tree.base.Deadline() }

// Done implements context.Context.
func (a *attempt) Done() <-chan struct{} {
	if a.needsOwnDone {
		return a.cancellable().Done()
	}
	return a.parent.Done()
}

// Err implements context.Context.
func (a *attempt) Err() error {
	if err := a.contextErr(); err != nil {
		return err
	}
	if a.isOrphaned() {
		return context.Canceled
	}
	return nil
}

// contextErr is Err, but for whether functions above it have returned, at a cost that depth does not raise while none has a context.
func (a *attempt) contextErr() error {
	switch own := a.ownCtx.Load(); {
	case own != nil:
		return own.Err()
	case a.tree.ownContexts.Load() == 0:
		return a.tree.base.Err()
	case a.caller != nil && a.caller.tree == a.tree:
		return a.caller.contextErr()
	}
	return a.parent.Err()
}

// isOrphaned reports whether a function above it in its tree has returned and not waited. Beyond the tree the base decides.
func (a *attempt) isOrphaned() bool {
	for p := a.caller; p != nil && p.tree == a.tree; p = p.caller {
		if p.returned.Load() {
			return true
		}
	}
	return false
}

// Value implements context.Context.
func (a *attempt) Value(key any) any {
	if _, ok := key.(attemptKey); ok {
		return a
	}
	if own := a.ownCtx.Load(); own != nil {
		return own.Value(key)
	}
	return a.parent.Value(key)
}

// String returns the name that a printed context shows.
func (a *attempt) String() string { return "filch task " + a.id() }

// cancellable is the attempt's own context.
func (a *attempt) cancellable() *ownContext {
	if own := a.ownCtx.Load(); own != nil {
		return own
	}
	own := new(ownContext)
	own.Context, own.cancel = context.WithCancelCause(a.parent)
	a.tree.ownContexts.Add(1)
	if !a.ownCtx.CompareAndSwap(nil, own) {
		own.cancel(nil)
		return a.ownCtx.Load()
	}
	if a.returned.Load() {
		own.cancel(errReturned)
	}
	return own
}

var errReturned = fmt.Errorf("%w: a task's context was used after the task's function had returned", context.Canceled)

// end is called when the function has returned.
func (a *attempt) end() {
	a.returned.Store(true)
	if own := a.ownCtx.Load(); own != nil {
		own.cancel(errReturned)
	}
}

// nice is the weight of the call that it is part of, which that of its children is, too. What came from another node gets no
// more of this one than its own work has, whatever it was worth at home.
func (a *attempt) nice() int {
	t := a.tree.top.engineTask
	if t.From != "" {
		return max(0, int(t.Nice))
	}
	return int(t.Nice)
}

// rootJob returns the job that is charged for the call and its descendants.
func (a *attempt) rootJob() core.JobID { return a.tree.top.engineTask.Root }

// onOwnGoroutine reports whether the function's own goroutine asks, so that the stack may be used.
func (a *attempt) onOwnGoroutine() bool { return a.stack != nil && a.stack.Current() }

// id is a name of the task for people: that of its parent and its number among the children, or home and number.
func (a *attempt) id() string {
	switch {
	case a.caller != nil:
		return a.caller.id() + "." + strconv.FormatUint(uint64(a.number), 10)
	case a.remoteID != "":
		return a.remoteID
	}
	return a.engineTask.Piece.Job.String() + "/" + strconv.FormatUint(a.engineTask.Index, 10)
}

// Here returns the node that runs the function that ctx was given to, or nil outside of one.
func Here(ctx context.Context) *Node {
	if a := attemptOf(ctx); a != nil {
		return a.node
	}
	if t := function.TaskOf(ctx); t != nil {
		n, _ := t.Owner.(*Node)
		return n
	}
	return nil
}

// TaskID returns the name of the task that ctx belongs to: home, job and index, as filch explain takes them, and the
// numbers of children behind points. It is "" outside of a task.
func TaskID(ctx context.Context) string {
	if a := attemptOf(ctx); a != nil {
		return a.id()
	}
	return ""
}

// Attempt returns which try at its task the running function is: attempts are ordered, and none is issued twice. A child
// that did not leave has that of its parent. It is zero outside of a task. N counts the attempts of a job, at all of its tasks: it says nothing of how often this
// one was tried.
func Attempt(ctx context.Context) task.Attempt {
	if a := attemptOf(ctx); a != nil {
		return a.tree.top.engineTask.Piece.Attempt
	}
	return task.Attempt{}
}

// Indices returns the devices that the running function has of a resource that it needs, such as "gpu": no other function or command on this machine has
// them. Children that run on its node may use them, too. It is nil outside of a task, and for a resource without devices.
func Indices(ctx context.Context, resource string) []int {
	if a := attemptOf(ctx); a != nil {
		return a.tree.top.engineTask.Devices.Of(resource)
	}
	if t := function.TaskOf(ctx); t != nil {
		return t.Devices.Of(resource)
	}
	return nil
}

// ShouldYield reports whether a long function without calls of its own should end its turn soon: its result is not
// wanted any more, or others have waited for long. It costs a few nanoseconds.
func ShouldYield(ctx context.Context) bool {
	a := attemptOf(ctx)
	if a == nil {
		return ctx.Err() != nil
	}
	return a.Err() != nil || a.onOwnGoroutine() && a.stack.ShouldYield()
}

// Hungry reports whether an idle core, here or at a peer, would take the other half if the function split what it has
// left, and nothing that it split off before is still queued. A function that can split calls it at every step, for a
// few nanoseconds, and splits only then; so tasks are as large as can be.
func Hungry(ctx context.Context) bool {
	a := attemptOf(ctx)
	return a != nil && a.onOwnGoroutine() && (a.stack.Hungry() || a.node.exporter.wanted.Load() && a.stack.Queued() == 0)
}

// Blocking runs fn, which may wait for something outside of the program, and lends the function's core to others
// for as long. fn must not call functions of nodes with this ctx. Outside of a task it just runs fn.
func Blocking(ctx context.Context, fn func()) {
	if a := attemptOf(ctx); a != nil && a.onOwnGoroutine() {
		a.stack.Block(fn)
		return
	}
	fn()
}
