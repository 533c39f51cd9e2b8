package steal

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/filchsched/filch/steal/core"
)

// An outputKey identifies the outputs of one attempt of a task.
type outputKey struct {
	job     core.JobID
	index   uint64
	attempt core.Attempt
}

// outputs stores long outputs until Home or the task's grantor has received them. An output that is being sent stays
// open until the send has finished.
type outputs struct {
	mu    sync.Mutex
	of    map[outputKey][]*kept
	size  int64        // bytes stored, plus bytes reserved by book
	n     atomic.Int64 // len(of), readable without the lock
	over  bool         // the last result of backlog
	ended bool
}

// A kept is a stored output. It is reference-counted and closed after its last use.
type kept struct {
	Output
	users int // unsettled reports that delivered it, plus one if retained; guarded by outputs.mu
	came  int // reports that brought it and have no settle yet, and one more if it is retained; guarded by outputs.mu
}

func newOutputs() *outputs { return &outputs{of: make(map[outputKey][]*kept)} }

func (o *outputs) any() bool { return o.n.Load() > 0 }

// put stores an output and takes ownership of it. The output stays until take or drop removes it, or until settle has
// been called once for each put.
func (o *outputs) put(k outputKey, x Output) {
	o.mu.Lock()
	defer o.mu.Unlock()
	// If the output is a duplicate, keep the first copy.
	if again := slices.IndexFunc(o.of[k], func(old *kept) bool { return old.Name == x.Name }); again >= 0 {
		o.of[k][again].came++
		x.Data.Close()
		return
	}
	if o.ended {
		x.Data.Close()
		return
	}
	o.of[k] = append(o.of[k], &kept{x, 1, 1})
	o.size += x.Data.Len()
	o.n.Store(int64(len(o.of)))
}

// book reserves space for n incoming bytes. It returns false if the store is full.
func (o *outputs) book(n int) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.size > maxOutputs {
		return false
	}
	o.size += int64(n)
	return true
}

// unbook releases the reservation of n bytes that have been stored with put, or discarded.
func (o *outputs) unbook(n int64) {
	o.mu.Lock()
	o.size -= n
	o.mu.Unlock()
}

const (
	// maxBacklog is the volume of waiting outputs above which this process stops accepting work.
	maxBacklog = maxOutputs / 2
	// minBacklog is the volume that may wait no matter how little disk space is free.
	minBacklog = 16 << 20
)

// backlog reports whether the stored outputs exceed maxBacklog, or exceed both minBacklog and the free disk space. Once
// it has returned true, the volume must fall to half the threshold before it returns false again.
func (o *outputs) backlog(spare func() int64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	size := o.size
	if o.over {
		size *= 2
	}
	o.over = size > maxBacklog || size > minBacklog && spare != nil && size > spare()
	return o.over
}

// Waiting returns the total size of the stored outputs and the home nodes of their tasks, if the backlog has made this
// process stop accepting work. Otherwise it returns 0 and nil.
func (d *Driver) Waiting() (size int64, homes []core.PeerID) {
	o := d.outputs
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.over {
		return 0, nil
	}
	for k := range o.of {
		if !slices.Contains(homes, k.job.Home) {
			homes = append(homes, k.job.Home)
		}
	}
	slices.Sort(homes)
	return o.size, homes
}

// weigh checks the output backlog, and notifies the core and Config.Backlog when its state changes.
func (l *loop) weigh() {
	if on := l.outputs.backlog(l.config.Spare); on != l.backlog {
		l.backlog = on
		l.step(core.Backlog{On: on})
		if l.config.Backlog != nil {
			l.config.Backlog(on)
		}
	}
}

// take removes the outputs of a task and returns them. The caller closes them.
func (o *outputs) take(k outputKey) (all []Output) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, x := range o.of[k] {
		o.size -= x.Data.Len()
		all = append(all, x.Output)
	}
	delete(o.of, k)
	o.n.Store(int64(len(o.of)))
	return all
}

// borrow returns the outputs of a task for sending. The caller must pass each of them to giveBack.
func (o *outputs) borrow(k outputKey) []*kept {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, x := range o.of[k] {
		x.users++
	}
	return append([]*kept(nil), o.of[k]...)
}

func (o *outputs) giveBack(x *kept) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.unuse(x)
}

func (o *outputs) unuse(x *kept) {
	if x.users--; x.users == 0 {
		x.Data.Close()
	}
}

// keys returns the keys of all outputs.
func (o *outputs) keys() []outputKey {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Collect(maps.Keys(o.of))
}

// settle releases one report's claim on the outputs of a piece that were neither committed nor forwarded. Outputs that
// another report also delivered stay for that report: an outcome is resent when a channel reconnects, and the first
// report may be obsolete while the second is still waiting to be handled.
func (o *outputs) settle(p core.Piece) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.each(p, func(k outputKey) {
		left := slices.DeleteFunc(o.of[k], func(x *kept) bool {
			if x.came--; x.came > 0 {
				return false
			}
			o.size -= x.Data.Len()
			o.unuse(x)
			return true
		})
		if o.of[k] = left; len(left) == 0 {
			delete(o.of, k)
		}
	})
}

// retain keeps the outputs of an outcome that the home node may commit later. If e.Over is set, it drops them instead.
func (o *outputs) retain(e core.Retain) {
	if e.Over {
		o.drop(e.Piece)
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.each(e.Piece, func(k outputKey) {
		for _, x := range o.of[k] {
			x.came++
		}
	})
}

// drop forgets the outputs of a piece.
func (o *outputs) drop(p core.Piece) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.each(p, func(k outputKey) {
		for _, x := range o.of[k] {
			o.size -= x.Data.Len()
			o.unuse(x)
		}
		delete(o.of, k)
	})
}

// each calls f with the keys of a piece. A peer chose the span, so it may have any length.
func (o *outputs) each(p core.Piece, f func(outputKey)) {
	if p.Len() > uint64(len(o.of)) {
		for k := range o.of {
			if k.job == p.Job && k.attempt == p.Attempt && p.Lo <= k.index && k.index < p.Hi {
				f(k)
			}
		}
	} else {
		for i := p.Lo; i < p.Hi; i++ {
			f(outputKey{p.Job, i, p.Attempt})
		}
	}
	o.n.Store(int64(len(o.of)))
}

// end closes all stored outputs, and makes put close any that arrive later.
func (o *outputs) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ended = true
	for _, all := range o.of {
		for _, x := range all {
			o.unuse(x)
		}
	}
	clear(o.of)
	o.n.Store(0)
}
