package node

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/job/function"
	"github.com/filchsched/filch/steal/core"
)

// An attempt is one execution of a typed function. It is also the context that the function receives, so a child (a
// call made inside a function) that stays on its stack needs no separate context. A cancellable context is created only
// when Done or Future.Cancel needs it.
type attempt struct {
	parentCtx context.Context // provides cancellation and values
	tree      *callTree
	node      *Node
	stack     *exec.Ctx // the stack that the function runs on
	// engineTask is a copy of the task as the engine started it. It is nil for a child call that ran directly from a
	// deque.
	engineTask *function.Task
	caller     *attempt // the attempt that made this call, if that runs on this node
	// exportedTaskID is the task ID of a call from the job table, unless its position there is its ID. It is set for a child,
	// and for a call that was submitted again.
	exportedTaskID string
	depth          int32  // the number of calls that this call is nested in
	childNumber    uint32 // the position of this call among the calls that its caller has made, from 1
	childCount     uint32 // the child calls started so far; written only by the function's goroutine
	noOrphansAsOf  uint32 // the salvage.Cache.Generation that had no orphan below this call; set before it runs
	returned       atomic.Bool
	ownCtx         atomic.Pointer[ownContext] // the attempt's own cancellable context; nil until Done or Cancel needs it
	needsOwnDone   bool                       // Done must use ownCtx, because parent does not end when the function returns

	enclosingChild spawnedChild                        // the child call in which this attempt is embedded; constant
	joinHandle     *exec.Child[spawnedChild, struct{}] // the engine's handle; only the caller's goroutine uses it
	whereabouts    atomic.Uint32                       // who has the child; only valid in a childGroup, whose children are not reused
	nextFree       spawnedChild                        // the next entry in the caller's freeChildren
	// Only the function's own goroutine uses these fields.
	freeChildren  spawnedChild // finished child calls with reusable memory, linked by nextFree
	childrenInUse uint32       // the number of child calls with memory that cannot be reused yet
	isBlocked     bool         // the function is inside Blocking, and counts as a waiting task

	// These fields are used only in an attempt that the engine started (subtrees.go).
	isAdvancing     atomic.Bool  // descendants have begun or ended since the last report
	hasDescendants  atomic.Bool  // the attempt has ever been listed, so it must not be reused
	isListed        bool         // the attempt is in Node.subtrees; guarded by its mutex
	descendantsAway atomic.Int32 // the descendants that are in the job table, and not running on this node
	ancestor        *attempt     // the attempt that the engine started for the caller, if the call has stayed on its node
}

type ownContext struct {
	context.Context
	cancel context.CancelCauseFunc
}

// A callTree is a set of nested attempts with no other context between them. It lets an attempt check for cancellation
// without asking each ancestor: while no attempt in the tree has its own context, they all share the state of base.
type callTree struct {
	baseCtx       context.Context // the parent context of the tree's first attempt
	engineAttempt *attempt        // the attempt that the engine started, from which this tree descends
	ownContexts   atomic.Int32    // the number of attempts in the tree that have a cancellable context of their own
}

// A rootAttempt is an attempt that the engine started. It holds the attempt, its tree and its task in one allocation.
type rootAttempt struct {
	attempt
	firstTree callTree
	task      function.Task
}

// newAttempt returns the attempt for a call that the engine runs. If the call is a child of another task, id and depth
// give its position below that task.
func newAttempt(ctx context.Context, n *Node, t *function.Task, id string, depth int32) *attempt {
	r := &rootAttempt{task: *t}
	r.firstTree.baseCtx, r.firstTree.engineAttempt = ctx, &r.attempt
	r.parentCtx, r.tree, r.node, r.stack, r.engineTask, r.exportedTaskID, r.depth = ctx, &r.firstTree, n, t.Stack, &r.task, id, depth
	r.needsOwnDone = t.Piece.Len() > 1 // ctx stays alive for the piece's next call
	return &r.attempt
}

// reuseOrNewAttempt is like newAttempt, for the consecutive calls of one piece. It reuses the previous attempt if that had no
// children and no context of its own, because nothing can still need it then.
func reuseOrNewAttempt(ctx context.Context, n *Node, t *function.Task) *attempt {
	if at, ok := t.Kept.(*attempt); ok && at.parentCtx == ctx && at.childCount == 0 && !at.hasDescendants.Load() && at.ownCtx.Load() == nil {
		at.engineTask.Index = t.Index
		at.returned.Store(false)
		return at
	}
	at := newAttempt(ctx, n, t, "", 0)
	t.Kept = at
	return at
}

// joinTree adds a child to its caller's tree, or starts a new tree in room if another context lies between the two.
func (a *attempt) joinTree(room *callTree) {
	if a.parentCtx == context.Context(a.caller) {
		a.tree = a.caller.tree
		return
	}
	room.baseCtx, room.engineAttempt = a.parentCtx, a.caller.tree.engineAttempt
	a.tree = room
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
func (a *attempt) Deadline() (time.Time, bool) { return a.tree.baseCtx.Deadline() }

// Done implements context.Context.
func (a *attempt) Done() <-chan struct{} {
	if a.needsOwnDone {
		return a.ensureOwnContext().Done()
	}
	return a.parentCtx.Done()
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

// contextErr is like Err, but ignores whether ancestors have returned. It takes constant time while no attempt in the
// tree has its own context.
func (a *attempt) contextErr() error {
	switch own := a.ownCtx.Load(); {
	case own != nil:
		return own.Err()
	case a.tree.ownContexts.Load() == 0:
		return a.tree.baseCtx.Err()
	case a.caller != nil && a.caller.tree == a.tree:
		return a.caller.contextErr()
	}
	return a.parentCtx.Err()
}

// isOrphaned reports whether an ancestor in the attempt's tree has returned without waiting for it. Ancestors outside
// the tree cancel the tree's base context instead.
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
	return a.parentCtx.Value(key)
}

// String returns the name that a printed context shows.
func (a *attempt) String() string { return "filch task " + a.id() }

// ensureOwnContext returns the attempt's own context, and creates it on first use.
func (a *attempt) ensureOwnContext() *ownContext {
	if own := a.ownCtx.Load(); own != nil {
		return own
	}
	own := new(ownContext)
	own.Context, own.cancel = context.WithCancelCause(a.parentCtx)
	a.tree.ownContexts.Add(1)
	if !a.ownCtx.CompareAndSwap(nil, own) {
		own.cancel(nil)
		return a.ownCtx.Load()
	}
	if a.returned.Load() {
		own.cancel(errContextAfterReturn)
	}
	return own
}

var errContextAfterReturn = fmt.Errorf("%w: a task's context was used after the task's function had returned", context.Canceled)

// end records that the function has returned, and cancels the attempt's own context.
func (a *attempt) end() {
	a.returned.Store(true)
	if own := a.ownCtx.Load(); own != nil {
		own.cancel(errContextAfterReturn)
	}
}

// nice returns the nice value of the outermost call on this node, which its children inherit. A call from another node
// gets at least 0, so that it never outweighs this node's own work.
func (a *attempt) nice() int {
	t := a.tree.engineAttempt.engineTask
	if t.From != "" {
		return max(0, int(t.Nice))
	}
	return int(t.Nice)
}

// rootJob returns the job that is charged for the call and its descendants.
func (a *attempt) rootJob() core.JobID { return a.tree.engineAttempt.engineTask.Root }

// onOwnGoroutine reports whether the current goroutine is the one that runs the function. Only that goroutine may use
// the stack.
func (a *attempt) onOwnGoroutine() bool { return a.stack != nil && a.stack.Current() }

// Here returns the node that is running the function to which ctx was passed. It returns nil if ctx does not belong to
// a task.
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

// Attempt identifies the current execution of the task that ctx belongs to. Attempts are ordered, and none is issued
// twice. A child that stayed on its parent's node shares the parent's attempt. Outside a task, the result is zero.
//
// Only attempts at the same task can be compared, and only if the scheduler has repeated that task by itself. The duplicates
// and retries of Offload and Follow, and the recomputations of After, share a [TaskID], but their attempts have no order.
// The field N counts the attempts of all tasks in the job, so it does not tell how often this task has been tried.
func Attempt(ctx context.Context) task.Attempt {
	if a := attemptOf(ctx); a != nil {
		return a.tree.engineAttempt.engineTask.Piece.Attempt
	}
	return task.Attempt{}
}

// Indices returns the indices of the devices that are assigned to the running function, for a resource that it
// requested with [Need], such as "gpu". No other function or command on this machine is given those devices, but
// children that run on the same node may use them. Indices returns nil outside a task, and for a resource without
// devices.
func Indices(ctx context.Context, resource string) []int {
	if a := attemptOf(ctx); a != nil {
		return a.tree.engineAttempt.engineTask.Devices.Of(resource)
	}
	if t := function.TaskOf(ctx); t != nil {
		return t.Devices.Of(resource)
	}
	return nil
}

// ShouldYield reports whether a long-running function that makes no calls of its own should give up its core soon,
// either because its result is no longer needed or because other work has been waiting for a long time. It takes a few
// nanoseconds.
func ShouldYield(ctx context.Context) bool {
	a := attemptOf(ctx)
	if a == nil {
		return ctx.Err() != nil
	}
	return a.Err() != nil || a.onOwnGoroutine() && a.stack.ShouldYield()
}

// Hungry reports whether the running function should split its remaining work. That is the case when an idle core, on
// this node or on a peer, would take the other half, and no earlier half is still queued. Hungry takes a few
// nanoseconds, so a function can call it at every step and split only on demand, which keeps tasks as large as
// possible. Like Go and Wait, it lets other jobs have their turns on the core.
func Hungry(ctx context.Context) bool {
	a := attemptOf(ctx)
	if a == nil || !a.onOwnGoroutine() {
		return false
	}
	a.stack.AtSplitPoint()
	return a.stack.Hungry() || a.node.exporter.peersWantWork.Load() && a.stack.Queued() == 0
}

// Blocking runs fn and lends the calling function's core to other work until fn returns. Use it when fn waits for
// something outside the program, such as a network response. fn must not use ctx to make calls through a node. Outside
// a task, Blocking simply runs fn.
//
// While calls block, a node may start up to 1,024 calls for each core. [MaxInFlight] limits them, unless they are
// children. If children wait without Blocking, the node starts further calls after a while, so [Config.Workers] does
// not limit them either.
func Blocking(ctx context.Context, fn func()) {
	a := attemptOf(ctx)
	switch {
	case a == nil || !a.onOwnGoroutine() || a.isBlocked:
		fn()
	case a.engineTask != nil && a.childCount == 0:
		a.isBlocked = true
		defer func() { a.isBlocked = false }()
		a.node.work.slack.WaitAsTask(a.stack, fn)
	default:
		a.node.exporter.pauseForPeers()
		a.node.work.slack.Wait(a.stack, fn)
	}
}

// transferring is like Blocking for a function that sends or receives a call's data.
func transferring(ctx context.Context, fn func()) {
	if a := attemptOf(ctx); a != nil && a.onOwnGoroutine() {
		a.node.work.slack.Transfer(a.stack, fn)
		return
	}
	fn()
}
