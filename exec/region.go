package exec

import (
	"context"
	"errors"
	"iter"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/filchsched/filch/exec/gid"
)

// A region is a call from outside that begins without an engine: to start workers, or only to wake one and wait for it,
// takes longer than many regions. It has a stack as any task, with a goroutine of its own. The caller's goroutine switches
// to that one and back without Go's scheduler (iter.Pull). A region that lasts enlists its stack with an engine. Then it
// has a job and a worker, and others steal from it, as if it had begun there.
//
// Three things end its time alone: a join that finds it old, a timer if it neither spawns nor joins, and a call that
// needs the job or the worker. The job then pays for the time before. A region that ends alone is charged to no job:
// no worker was busy with it, and its own job would end with it. Go divides the cores between workers and such regions.
//
// A function's last call says how the next one begins: alone if that call was short, and else on a worker. So does a
// first call.
//
// Stacks wait a moment for the next region; the timer then ends them. A goroutine that is locked to a thread cannot switch
// in that way, so its calls begin on workers.
//
// Rejected: to run regions on their caller's goroutine. That saves 0.1 to 0.5 µs, but runtime.Goexit in the function, or
// FailNow of a test, then ends the caller, and nothing can prevent it. A new goroutine for each region takes 0.5 µs more,
// and one that is woken by a channel has Go wake another thread to look for more.
type region struct {
	c     *Ctx
	next  func() (struct{}, bool) // runs the call on the stack's goroutine
	stop  func()                  // ends that goroutine, which waits for a call
	alone worker                  // stands for a worker until the stack has one; overdue when there is a job
	// hungry stands for Engine.hungry: no worker waits for the children of a region before it has a job.
	hungry atomic.Int32
	// state is when the call began, by regionNow, or else one of the constants below. Less than 0: the stack waits
	// for a call since then.
	state atomic.Int64

	// The call, written before it begins.
	ctx   context.Context
	enter Enter // called once, if the region is to have a job
	start int64 // by regionNow
	task  *record
	// exited is true if runtime.Goexit ends the stack's goroutine, stuck if the function has left it locked to a thread.
	exited, stuck bool
	brief         bool // the function has returned before the region had a job

	mu    sync.Mutex
	job   *Job
	leave func()
	over  bool // the job has ended, or is about to
}

// States of a region.
const (
	regionLeft  = 0             // it has a job, or its goroutine ends; it serves no other call
	regionEnded = math.MinInt64 // the call has ended, and its caller comes back
)

const (
	// regionTime is how long a region is short: some times what it takes to enlist.
	regionTime = int64(500 * time.Microsecond)
	// restTime is how long a stack waits for another call.
	restTime = int64(2 * time.Millisecond)
	// shortCall is how long a call may take, or else have workers, for its function to begin alone the next time. Beside
	// a long call the wait for a worker is longer than this: if it counted, each short call would wait again.
	shortCall = 4 * time.Duration(regionTime)
)

// What is known of a function by its last region.
const (
	unknown int32 = iota // there was none, or it was long
	short
	keeps // it has left its goroutine locked to a thread, and always runs on workers
)

var regionClock = time.Now()

// regionNow returns the time since the program has begun. In testing/synctest, where the year is 2000, it is less than 0.
func regionNow() int64 { return int64(time.Since(regionClock)) }

// regions are those without a job. While there are any, lookAtRegions runs each regionTime.
var regions struct {
	resting sync.Pool // of those that wait for a call; some have left
	mu      sync.Mutex
	all     []*region
	timer   *time.Timer
}

// newRegion returns a region that waits for a call.
func newRegion() *region {
	r := &region{}
	r.c = newCtx(&r.hungry)
	r.c.region, r.c.w = r, &r.alone
	r.next, r.stop = iter.Pull(r.serve)
	r.state.Store(-regionNow())
	regions.mu.Lock()
	defer regions.mu.Unlock()
	regions.all = append(regions.all, r)
	switch {
	case regions.timer == nil:
		regions.timer = time.AfterFunc(time.Duration(regionTime), lookAtRegions)
	case len(regions.all) == 1:
		regions.timer.Reset(time.Duration(regionTime))
	}
	return r
}

// lookAtRegions opens regions that last to thieves, and ends those that have waited for long.
func lookAtRegions() {
	var long, idle []*region
	now := regionNow()
	regions.mu.Lock()
	regions.all = slices.DeleteFunc(regions.all, func(r *region) bool {
		switch since := r.state.Load(); {
		case since == regionLeft:
			return true
		case since > 0 && now-since > regionTime && r.state.CompareAndSwap(since, regionLeft):
			long = append(long, r)
			return true
		case since < 0 && now+since > restTime && r.state.CompareAndSwap(since, regionLeft):
			idle = append(idle, r)
			return true
		}
		return false
	})
	if len(regions.all) > 0 {
		regions.timer.Reset(time.Duration(regionTime))
	}
	regions.mu.Unlock()
	for _, r := range idle {
		r.stop()
	}
	for _, r := range long {
		r.expose()
	}
}

// restingRegion returns a region for a call that begins now.
func restingRegion(ctx context.Context, enter Enter, now int64) *region {
	for {
		r, ok := regions.resting.Get().(*region)
		if !ok {
			r = newRegion()
		}
		r.ctx, r.enter, r.start = ctx, enter, now
		if since := r.state.Load(); since != regionLeft && r.state.CompareAndSwap(since, now) {
			return r
		}
	}
}

// Enter opens a job that is cancelled with ctx. leave is called when the job has ended.
type Enter = func(ctx context.Context) (j *Job, leave func())

// Here calls f as a task that may spawn, and returns when all that it has spawned has ended. It calls enter for a job only
// if the call lasts. Here returns a *PanicError if f panicked.
func (f *Fn[A, R]) Here(ctx context.Context, a A, enter Enter) (res R, err error) {
	now := regionNow()
	// Goroutines of testing/synctest share neither timers nor channels with others.
	if f.last.Load() != short || now <= 0 || gid.Locked() {
		return f.there(ctx, a, enter)
	}
	r := restingRegion(ctx, enter, now)
	t := (*Child[A, R])(unsafe.Pointer(r.c.frame(unsafe.Pointer(f))))
	t.arg, r.task = a, &t.record
	r.next()
	if t.fail != nil {
		err = t.fail
	}
	res = t.res
	switch {
	case r.stuck:
		f.last.Store(keeps)
		r.state.Store(regionLeft)
	case r.exited:
		r.state.Store(regionLeft)
		go r.stop() // which ends the goroutine that calls it, too
	case r.state.Load() == regionLeft:
		if !r.brief {
			f.last.Store(unknown)
		}
		r.stop()
	default:
		t.arg, t.res, t.fail = *new(A), *new(R), nil
		t.slab.put(&t.record)
		r.ctx, r.enter, r.task = nil, nil, nil
		r.state.Store(-now)
		regions.resting.Put(r)
	}
	return res, err
}

// there calls f on a worker.
func (f *Fn[A, R]) there(ctx context.Context, a A, enter Enter) (res R, err error) {
	j, leave := enter(ctx)
	defer leave()
	start, used := time.Now(), j.Stats().Service
	res, err = f.Call(context.Background(), j, a)
	if errors.Is(err, ErrTooDeep) {
		j.Cancel(err) // the children that are left have no end either
	}
	if time.Since(start) < shortCall || j.Stats().Service-used < shortCall {
		f.last.CompareAndSwap(unknown, short)
	}
	return res, err
}

// serve runs calls on the stack's own goroutine. yield returns to the caller, and then true for another call.
func (r *region) serve(yield func(struct{}) bool) {
	r.c.goroutine.Store(gid.Current())
	stopped := false
	defer func() {
		if !stopped {
			r.exited = true
			r.comeBack(yield)
		}
	}()
	for another := true; another; another = r.comeBack(yield) {
		r.call()
	}
	stopped = true
}

// comeBack switches to the caller's goroutine.
func (r *region) comeBack(yield func(struct{}) bool) (another bool) {
	if gid.Locked() {
		// Go would end the program. The function may have changed its thread, so that is kept from others for good.
		r.stuck = true
		go yield(struct{}{})
		select {}
	}
	return yield(struct{}{})
}

// call runs the call.
func (r *region) call() {
	defer r.end() // also if the function calls runtime.Goexit
	r.c.dq.Fuel = maxFuel
	r.c.runRecord(r.task)
}

// end ends the call.
func (r *region) end() {
	c := r.c
	r.brief = r.state.Load() != regionLeft
	if c.dq.Len() > 0 {
		c.engaged() // for children that were not joined
	}
	if since := r.state.Load(); since != regionLeft && r.state.CompareAndSwap(since, regionEnded) {
		return
	}
	c.engaged() // the timer has just opened it
	r.mu.Lock()
	r.over = true
	r.mu.Unlock()
	if p := r.task.fail; p != nil && errors.Is(p, ErrTooDeep) {
		r.job.Cancel(p) // the children that are left have no end either
	}
	r.leaveEngine()
}

// leaveEngine runs the children that were not joined, and waits for those that others run.
func (r *region) leaveEngine() {
	c, left := r.c, false
	defer func() {
		if !left {
			r.leaveEngine() // one of them has called runtime.Goexit
		}
	}()
	c.endUnit()
	c.seesWork()
	c.goroutine.Store(0)
	c.e.give(c.lend())
	c.e.retireStack(c)
	c.e.wg.Done()
	left = true
	r.leave()
}

// publish gives the region a job, if it has none. Any goroutine may call it.
func (r *region) publish() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.over || r.job != nil {
		return
	}
	r.job, r.leave = r.enter(r.ctx)
	j := r.job
	j.units.Add(1)
	j.e.ctxMu.Lock()
	j.e.enrol(r.c)
	j.e.ctxMu.Unlock()
	r.c.job.Store(j)
	r.hungry.Store(1)
	r.alone.overdue.Store(true)
}

// expose opens the region to thieves while its function neither spawns nor joins.
func (r *region) expose() {
	r.publish()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.over {
		return
	}
	c := r.c
	c.dq.Alert()
	if j := r.job; c.place > 0 && j.present.Mark(c.place) && j.e.announce(j) {
		handOver()
	}
}

// enlist gives the stack of a region a job and a worker. The job pays for the time that the region had alone.
func (c *Ctx) enlist() {
	r := c.region
	r.state.Store(regionLeft)
	r.publish()
	c.region = nil
	j := c.job.Load()
	c.hungry = &c.e.hungry
	if c.place > 0 {
		c.bit, c.mask = j.present.Word(c.place)
	}
	c.w = nil
	before := regionNow() - r.start
	j.pushReady(c)
	<-c.wake
	c.resumed()
	c.e.mu.Lock()
	c.w.start -= before
	c.e.mu.Unlock()
	c.advertise() // what it has spawned alone
}

// engaged enlists the stack of a region before what needs the job or the worker.
func (c *Ctx) engaged() {
	if c.region != nil {
		c.enlist()
	}
}

// lookUp is the refuel of a stack that is alone.
func (c *Ctx) lookUp() {
	if c.w.overdue.Load() || regionNow()-c.region.start > regionTime {
		c.enlist()
		return
	}
	c.dq.Fuel = maxFuel
}
