package exec

import (
	"context"
	"slices"
	"sync"
)

// inboxPlace is the index of the inbox's bit in a job's presence.
const inboxPlace = 0

// A chunk is the type-independent header of a block of task arguments. Its creator, which knows the full type, sets the
// functions once.
type chunk struct {
	// run runs task i of the chunk on c.
	run func(c *Ctx, h *chunk, i int64)
	// ended records that n tasks of the chunk have ended or were dropped.
	ended func(h *chunk, n int64)
	// dropped releases the arguments of tasks that a cancel has dropped; nil if there is nothing to release.
	dropped func(h *chunk, p piece)
	cores   int // cores that each task holds; 0 means one
}

// A piece is the range of tasks [lo, hi) of a chunk.
type piece struct {
	chunk  *chunk
	lo, hi int64
}

func (p piece) len() int64 { return p.hi - p.lo }

// drop ends the tasks of p without running them.
func (h *chunk) drop(p piece) {
	if h.dropped != nil {
		h.dropped(h, p)
	}
	h.ended(h, p.len())
}

// An inbox holds the work of a job that is not in any deque: submitted pieces, and stacks that are ready to resume. It
// is bounded, so Submit waits when it is full.
type inbox struct {
	mu      sync.Mutex
	pieces  fifo[piece]
	ready   fifo[*Ctx] // stacks that are ready to resume; they take priority over pieces
	queued  int64      // total number of tasks in pieces
	limit   int64
	waiting []chan struct{} // submitters that wait for room
	closed  bool            // submissions from outside the job are refused
	refuse  bool            // the job was cancelled
	stalled bool            // pieces are held back behind another task's reservation
	piece   bool            // take a piece next, even if stacks are ready
	over    bool            // the job has finished; see checkDone
}

func (in *inbox) init(limit int) { in.limit = int64(limit) }

// arrived marks the inbox in the job's presence after an item was added. It reports whether the caller must announce
// the job after unlocking j.in.mu, which it holds.
func (j *Job) arrived() bool {
	return j.in.offers() && !j.present.Marked(inboxPlace) && j.present.Mark(inboxPlace)
}

// left clears the inbox's presence bit if nothing remains to be taken. The caller holds j.in.mu.
func (j *Job) left() {
	if !j.in.offers() {
		j.present.Clear(inboxPlace)
	}
}

// offers reports whether the inbox has an item that a worker can take. Ready stacks are offered even while the inbox is
// stalled, because they may hold the cores that the pieces are waiting for.
func (in *inbox) offers() bool { return in.ready.len() > 0 || in.hasPieces() }

func (in *inbox) hasPieces() bool { return in.queued > 0 && !in.stalled }

// pieceFirst lets one piece go ahead of the ready stacks. It reports whether a piece is available.
func (j *Job) pieceFirst() bool {
	if !j.present.Marked(inboxPlace) {
		return false
	}
	j.in.mu.Lock()
	defer j.in.mu.Unlock()
	j.in.piece = j.in.hasPieces()
	return j.in.piece
}

// pushReady queues a stack that is ready to resume.
func (j *Job) pushReady(c *Ctx) {
	j.in.mu.Lock()
	j.in.ready.push(c)
	announce := j.arrived()
	j.in.mu.Unlock()
	if announce {
		j.e.announce(j)
	}
}

// putBack returns the unstarted tasks p to the head of the inbox, or drops them if the job was cancelled.
func (j *Job) putBack(p piece) {
	if p.len() == 0 {
		return
	}
	j.in.mu.Lock()
	if j.in.refuse {
		j.in.mu.Unlock()
		p.chunk.drop(p)
		return
	}
	j.in.pieces.unshift(p)
	j.in.queued += p.len()
	announce := j.arrived()
	j.in.mu.Unlock()
	if announce {
		j.e.announce(j)
	}
}

// takeFrom removes the next item from the inbox, if any: either a ready stack, or a piece, which becomes a running
// unit. A piece is limited to most tasks and to 1/share of the queued tasks.
func (j *Job) takeFrom(share int64, most int64) (c *Ctx, p piece) {
	if !j.present.Marked(inboxPlace) {
		return nil, p
	}
	in := &j.in
	in.mu.Lock()
	defer in.mu.Unlock()
	skip := in.piece && in.hasPieces()
	in.piece = false
	if in.ready.len() > 0 && !skip {
		c = in.ready.shift()
		j.left()
		return c, p
	}
	if !in.offers() {
		j.left() // the job is cancelled or stalled
		return nil, p
	}
	first := in.pieces.first()
	n := min(most, max(1, in.queued/share), first.len())
	if first.chunk.cores > 0 {
		n = 1 // wide tasks are admitted one at a time
	}
	p = piece{first.chunk, first.lo, first.lo + n}
	first.lo += n
	if first.lo == first.hi {
		in.pieces.shift()
	}
	in.queued -= n
	j.units.Add(1)
	j.left()
	if len(in.waiting) > 0 && in.queued <= in.limit/2 {
		in.wakeSubmitters()
	}
	return nil, p
}

// drain removes and returns all pieces, and makes the inbox refuse new pieces.
func (in *inbox) drain() []piece {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.refuse = true
	var all []piece
	for in.pieces.len() > 0 {
		all = append(all, in.pieces.shift())
	}
	in.queued = 0
	in.wakeSubmitters()
	return all
}

func (in *inbox) wakeSubmitters() {
	for _, c := range in.waiting {
		close(c)
	}
	in.waiting = nil
}

// room waits until the inbox has room. On success it returns with j.in.mu held; on error the lock is not held. The
// job's own tasks never wait, because they are the means by which the inbox empties.
func (j *Job) room(ctx context.Context) error {
	in := &j.in
	in.mu.Lock()
	for {
		switch {
		case in.refuse:
			in.mu.Unlock()
			return context.Cause(j.ctx)
		case (in.closed || in.queued >= in.limit) && !in.over && insideOf(ctx, j) != nil:
			return nil
		case in.closed:
			in.mu.Unlock()
			return ErrJobClosed
		case in.queued < in.limit:
			return nil
		}
		c := make(chan struct{})
		in.waiting = append(in.waiting, c)
		in.mu.Unlock()
		select {
		case <-c:
		case <-ctx.Done():
			in.mu.Lock()
			in.waiting = slices.DeleteFunc(in.waiting, func(x chan struct{}) bool { return x == c })
			in.mu.Unlock()
			return context.Cause(ctx)
		}
		in.mu.Lock()
	}
}

// A fifo is a queue that reuses its memory.
type fifo[T any] struct {
	items []T
	head  int
}

func (f *fifo[T]) len() int  { return len(f.items) - f.head }
func (f *fifo[T]) first() *T { return &f.items[f.head] }

// newest returns the last item that was added, or nil.
func (f *fifo[T]) newest() *T {
	if f.len() == 0 {
		return nil
	}
	return &f.items[len(f.items)-1]
}

func (f *fifo[T]) push(x T) {
	if f.head > 0 && len(f.items) == cap(f.items) && f.head >= len(f.items)/2 {
		n := copy(f.items, f.items[f.head:])
		clear(f.items[n:])
		f.items = f.items[:n]
		f.head = 0
	}
	f.items = append(f.items, x)
}

func (f *fifo[T]) shift() T {
	x := f.items[f.head]
	var none T
	f.items[f.head] = none
	if f.head++; f.head == len(f.items) {
		f.items = f.items[:0]
		f.head = 0
	}
	return x
}

// unshift puts x at the head.
func (f *fifo[T]) unshift(x T) {
	if f.head > 0 {
		f.head--
		f.items[f.head] = x
		return
	}
	f.push(x)
	copy(f.items[1:], f.items)
	f.items[0] = x
}
