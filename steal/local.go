package steal

import (
	"context"
	"sync"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// A Local drives the state machine of a home that has no peers, such as `filch run` on a machine without a node. It has
// no goroutine of its own. A caller of Tell steps the state machine and carries out the effects, including the effects
// of events that other callers queue in the meantime. The goroutine of a finished command thus starts the next command
// without a goroutine switch.
//
// Its methods are safe for concurrent use, and the Home and the Executor may call them from their callbacks.
type Local struct {
	executor  Executor
	home      Home
	onRunEnd  func(End)
	startTime time.Time

	mu         sync.Mutex // guards events and isStepping
	events     []core.Event
	isStepping bool // a caller of Tell is running the state machine, and owns the fields below

	core        *core.Core
	spareEvents []core.Event
	tickTimer   *time.Timer // the timer for the next Tick; nil until it is first needed
	nextTickAt  time.Duration
	newJobID    chan core.JobID // delivers the new job's ID to Submit
}

// NewLocal returns a Local with the cores and memory of c. The ID, Incarnation and Key of c need not be unique. Its
// clock stops while the machine is suspended, which is safe because there are no leases.
func NewLocal(c core.Config, x Executor, h Home) *Local {
	d := &Local{executor: x, home: h, startTime: time.Now(), core: core.New(c, 0), newJobID: make(chan core.JobID, 1)}
	d.onRunEnd = func(x End) { _ = d.Tell(x.Finished) }
	d.step(core.Tick{})
	return d
}

// Submit creates a job of n tasks. It must not be called concurrently with itself.
func (d *Local) Submit(_ context.Context, t core.Terms, n uint64) (core.JobID, error) {
	_ = d.Tell(core.Submit{Terms: t, N: n})
	return <-d.newJobID, nil
}

// Tell passes events to the state machine, in order. If another caller is already stepping, Tell returns before their
// effects have been carried out. It always returns nil.
func (d *Local) Tell(events ...core.Event) error {
	d.mu.Lock()
	for _, ev := range events {
		d.enqueue(ev)
	}
	if d.isStepping {
		d.mu.Unlock()
		return nil
	}
	d.isStepping = true
	for len(d.events) > 0 {
		batch := d.events
		d.events = d.spareEvents[:0]
		d.mu.Unlock()
		for _, ev := range batch {
			d.step(ev)
		}
		clear(batch)
		d.spareEvents = batch
		d.mu.Lock()
	}
	d.isStepping = false
	d.mu.Unlock()
	return nil
}

// enqueue queues an event, merging consecutive Extend events of one job. Without merging, a caller that reports the end
// of a command could spend seconds on tasks added one at a time before it starts the next command. The caller must hold
// d.mu.
func (d *Local) enqueue(ev core.Event) {
	if x, ok := ev.(core.Extend); ok && x.Past == 0 && len(d.events) > 0 {
		if last, ok := d.events[len(d.events)-1].(core.Extend); ok && last.Job == x.Job {
			last.N += x.N
			d.events[len(d.events)-1] = last
			return
		}
	}
	d.events = append(d.events, ev)
}

// ExtendBy extends a job by as many tasks as more returns.
func (d *Local) ExtendBy(job core.JobID, more func() uint64) error {
	return d.Tell(core.Extend{Job: job, N: more()})
}

// step passes one event to the core, carries out the effects, and sets the timer for the next Tick.
func (d *Local) step(ev core.Event) {
	for _, e := range d.core.Step(time.Since(d.startTime), ev) {
		switch e := e.(type) {
		case core.Run:
			d.executor.Start(Run{Run: e}, d.onRunEnd)
		case core.Halt:
			d.executor.Order(e.Piece, Halt)
		case core.Freeze:
			d.executor.Order(e.Piece, Freeze)
		case core.Thaw:
			d.executor.Order(e.Piece, Thaw)
		case core.TakeBack:
			d.executor.Order(e.Piece, TakeBack)
		case core.Commit:
			d.home.Committed(e, nil)
		case core.Submitted:
			d.newJobID <- e.Job
		default:
			d.home.Told(e)
		}
	}
	due, ok := d.core.Next()
	if !ok || due == d.nextTickAt {
		return
	}
	d.nextTickAt = due
	if wait := due - time.Since(d.startTime); d.tickTimer == nil {
		d.tickTimer = time.AfterFunc(wait, func() { _ = d.Tell(core.Tick{}) })
	} else {
		d.tickTimer.Reset(wait)
	}
}

// Close stops the timer. Tell must not be called afterwards.
func (d *Local) Close() {
	if d.tickTimer != nil {
		d.tickTimer.Stop()
	}
}
