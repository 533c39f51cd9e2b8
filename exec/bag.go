package exec

import (
	"context"
	"sync/atomic"
	"unsafe"
)

// chunkLen is the number of task arguments that a Bag stores in one block (chunk). It is large enough to make the
// per-task cost of locking and reference counting negligible, and small enough for a chunk to be reused while it is
// still in the CPU cache.
const chunkLen = 512

// A Bag is a flat set of tasks of one function, each with an argument of its
// own. Workers take the tasks in the order of submission, in batches if they
// are short, so a task may start before earlier ones in another worker's batch.
// All methods are safe for concurrent use.
//
// Arguments are stored in typed chunks that are reused: after a warm-up, submitting allocates nothing.
type Bag[A any] struct {
	j     *Job
	fn    func(*Ctx, A)
	cores int // cores that each task holds while it runs; 0 means one

	// These fields are guarded by the lock of the job's queue of submitted tasks, j.inbox.mu.
	openChunk  *argChunk[A] // the block of arguments that Submit is filling
	openLen    int64        // number of arguments in openChunk
	freeChunks *argChunk[A]
}

// An argChunk holds the arguments of separately submitted tasks.
type argChunk[A any] struct {
	chunk      // must be first, so that a *chunk can be converted to *argChunk[A]
	bag        *Bag[A]
	next       *argChunk[A]
	unfinished atomic.Int64 // elements of args that are still unused, or belong to an unfinished task
	args       [chunkLen]A
}

// NewBag returns a Bag that runs fn as tasks of j. fn may spawn children, and its Ctx is valid until it returns. A
// panic in fn fails only that task, and Job.Wait reports it.
func NewBag[A any](j *Job, fn func(*Ctx, A)) *Bag[A] {
	return &Bag[A]{j: j, fn: fn}
}

// SetCores makes each task of the bag hold n cores while it runs, or all of the engine's cores if there are fewer. It
// must be called before the first Submit.
func (b *Bag[A]) SetCores(n int) {
	if n > 1 {
		b.cores = n
	}
}

// Submit adds a task with argument a. If the job's queue of submitted tasks (inbox) is full, it blocks until there is
// room or ctx is done.
//
// A task of the same job may call Submit with the context from Ctx.Context, and is never blocked. If the inbox is full
// or closed, Submit then runs the new task inline. It queues the task beyond the limit instead if the task needs
// several cores or if the caller has no worker, which is the case inside Block and on a goroutine that the task
// started.
//
// After Job.Close, Submit returns ErrJobClosed to all callers except the job's own tasks. After Job.Cancel it returns
// the cause. It returns ErrTooDeep if inline tasks are nested so deeply that the goroutine's stack is close to its
// limit.
func (b *Bag[A]) Submit(ctx context.Context, a A) error {
	in := &b.j.inbox
	in.mu.Lock()
	if in.queued >= in.maxQueued || in.closed || in.cancelled {
		in.mu.Unlock()
		c := taskOfJob(ctx, b.j)
		if c != nil && b.cores == 0 && !b.j.cancelled() && c.Current() {
			return b.runInline(c, a)
		}
		if err := b.j.waitForRoom(ctx); err != nil {
			return err
		}
	}
	h := b.openChunk
	if h == nil {
		h = b.newChunk()
	}
	i := b.openLen
	h.args[i] = a
	if b.openLen++; b.openLen == chunkLen {
		b.openChunk = nil
	}
	if p := in.pieces.newest(); p != nil && p.chunk == &h.chunk && p.hi == i {
		p.hi++
	} else {
		in.pieces.push(piece{&h.chunk, i, i + 1})
	}
	in.queued++
	announce := b.j.markInbox()
	in.mu.Unlock()
	if announce {
		b.j.e.announce(b.j)
	}
	return nil
}

// runInline runs a task inline, within the task that submitted it, to keep the queue bounded. The task is counted like
// any other, and its panic is recorded as a failure of the job.
func (b *Bag[A]) runInline(c *Ctx, a A) error {
	if c.tooDeep() {
		return ErrTooDeep
	}
	finished := false
	defer func() {
		b.j.tasksRun.Add(1)
		if !finished {
			b.j.failures.add(newPanicError(recover()))
		}
	}()
	b.fn(c, a)
	finished = true
	return nil
}

// submitPiece adds the tasks of p, which must not be empty, to the job's queue (inbox). It blocks as Submit does.
func (j *Job) submitPiece(ctx context.Context, p piece) error {
	if err := j.waitForRoom(ctx); err != nil {
		return err
	}
	j.inbox.pieces.push(p)
	j.inbox.queued += p.len()
	announce := j.markInbox()
	j.inbox.mu.Unlock()
	if announce {
		j.e.announce(j)
	}
	return nil
}

// newChunk gives Submit a new or recycled block of arguments to fill. The caller holds j.inbox.mu.
func (b *Bag[A]) newChunk() *argChunk[A] {
	h := b.freeChunks
	if h == nil {
		h = &argChunk[A]{bag: b}
		h.run, h.onEnd, h.onDrop, h.cores = runArg[A], endArgs[A], dropArgs[A], b.cores
	} else {
		b.freeChunks = h.next
		h.next = nil
	}
	h.unfinished.Store(chunkLen)
	b.openChunk, b.openLen = h, 0
	return h
}

func runArg[A any](c *Ctx, h *chunk, i int64) {
	t := (*argChunk[A])(unsafe.Pointer(h))
	a := t.args[i]
	var none A
	t.args[i] = none // do not keep the argument alive after the task
	t.bag.fn(c, a)
}

// endArgs records that n tasks from a block of arguments (chunk) have finished, and puts the chunk on the free list
// after the last one. If thieves took all of the caller's tasks, n is 0 and the counter must not be checked: the thief
// with the last task may have freed the chunk already, and a chunk that is listed twice would be used twice at once.
func endArgs[A any](h *chunk, n int64) {
	t := (*argChunk[A])(unsafe.Pointer(h))
	if n == 0 || t.unfinished.Add(-n) > 0 {
		return
	}
	b := t.bag
	b.j.inbox.mu.Lock()
	t.next = b.freeChunks
	b.freeChunks = t
	b.j.inbox.mu.Unlock()
}

// dropArgs releases the arguments of dropped tasks.
func dropArgs[A any](h *chunk, p piece) {
	clear((*argChunk[A])(unsafe.Pointer(h)).args[p.lo:p.hi])
}
