package steal

import (
	"sync/atomic"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// A Reach tracks how many tasks of a running piece may start. Initially that is the whole piece, but the driver takes
// back the unstarted tasks if the first tasks take longer than expected. An Executor allows this by calling Begin
// before each task; otherwise it runs the whole piece. The methods are safe for concurrent use. A nil Reach lets all
// tasks start.
type Reach struct {
	state atomic.Uint64 // high 32 bits: tasks started; low 32 bits: tasks allowed to start
}

func newReach(p core.Piece) *Reach {
	r := new(Reach)
	r.state.Store(p.Len())
	return r
}

// Begin reports whether the next task, in index order, may start.
func (r *Reach) Begin() bool {
	if r == nil {
		return true
	}
	s := r.state.Add(1 << 32)
	return s>>32 <= s&(1<<32-1)
}

// End prevents further tasks from starting and returns the part of p that the executor was allowed to start. The
// remaining tasks have gone back to the driver, and the piece's End must not include them.
func (r *Reach) End(p core.Piece) core.Piece {
	if r != nil {
		s := r.state.Add(p.Len() << 32) // count all tasks as started, so that shorten takes none back
		p.Hi = p.Lo + s&(1<<32-1)
	}
	return p
}

// takeBackUnstarted takes back the unstarted tasks and returns their number. It does nothing until at least one task has started.
func (r *Reach) takeBackUnstarted() (left uint64) {
	for {
		s := r.state.Load()
		begun, may := s>>32, s&(1<<32-1)
		if begun == 0 || begun >= may {
			return 0
		}
		if r.state.CompareAndSwap(s, begun<<32|begun) {
			return may - begun
		}
	}
}

// registerReach creates and registers a Reach for a piece of several function calls. It returns nil for other pieces.
func (l *loop) registerReach(r *core.Run) *Reach {
	if r.Terms.Kind != task.KindFunc || r.Piece.Len() == 1 {
		return nil
	}
	reach := newReach(r.Piece)
	l.batchReaches[r.Piece] = reach
	return reach
}

// takeBackUnstartedTasks takes back the unstarted tasks of a running batch (core.Curtail). It runs between two steps, so that the
// batch and the core's record of it change together.
func (l *loop) takeBackUnstartedTasks(p core.Piece) {
	r := l.batchReaches[p]
	if r == nil {
		return // the batch has ended
	}
	if left := r.takeBackUnstarted(); left > 0 {
		delete(l.batchReaches, p)
		short := p
		short.Hi -= left
		l.batchReaches[short] = r
		l.step(core.Curtailed{Piece: p, Left: left})
	}
}
