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

// A region is a call of Fn.Here that starts without an engine, because starting workers, or even waking one and waiting
// for it, takes longer than many such calls. Like any task, a region runs on a stack with its own goroutine. The caller
// switches to that goroutine and back with iter.Pull, which bypasses the Go scheduler. If the call turns out to be
// long, the region enlists its stack with an engine. It then has a job and a worker, and other workers steal from it as
// if it had started in the engine.
//
// A region stops running alone when a join finds that it has run too long, when a timer finds the same (in case it
// neither spawns nor joins), or when it calls a method that needs the job or the worker. The job is then charged for
// the time that the region ran alone. A region that finishes alone is not charged, since it occupied no worker and its
// job would finish with it. The Go scheduler divides the cores between workers and such regions.
//
// A call starts alone if the previous call of the same function was short. Otherwise, and on the first call, it starts
// on a worker.
//
// After a call, the stack waits briefly to be reused before the timer stops it. A goroutine that is locked to a thread
// cannot switch with iter.Pull, so its calls always start on workers.
//
// Running a region on the caller's goroutine was rejected. It would save 0.1 to 0.5 µs, but runtime.Goexit in the
// function, or a test's FailNow, would then unavoidably terminate the caller. A new goroutine for each region costs 0.5
// µs more, and waking a goroutine through a channel makes Go wake another thread to look for more work.
type region struct {
	c     *Ctx
	next  func() (struct{}, bool) // runs the call on the stack's goroutine
	stop  func()                  // stops that goroutine while it is waiting for a call
	alone worker                  // placeholder until the stack has a real worker; flagged overdue once there is a job
	// hungry replaces Engine.hungry until the region enlists. No worker wants its children before it has a job.
	hungry atomic.Int32
	// state is regionLeft, regionEnded or a time from regionNow. A positive time is when the current call started. A
	// negative value -t means that the stack has been idle since about t.
	state atomic.Int64

	// The current call. These fields are set before it starts.
	ctx   context.Context
	enter Enter // called at most once, when the region needs a job
	start int64 // from regionNow
	task  *record
	// exited is set if the function called runtime.Goexit, and stuck if it left the goroutine locked to a thread.
	exited, stuck bool
	brief         bool // the function returned before the region had a job

	mu    sync.Mutex
	job   *Job
	leave func()
	over  bool // the job has finished, or is about to
}

// States of a region.
const (
	regionLeft  = 0             // the region has a job or is being stopped, and will not be reused
	regionEnded = math.MinInt64 // the call has finished, and control is returning to the caller
)

const (
	// regionTime is how long a region may run alone. It is a few times the cost of enlisting.
	regionTime = int64(500 * time.Microsecond)
	// restTime is how long an idle stack waits for another call.
	restTime = int64(2 * time.Millisecond)
	// shortCall is the threshold for a call that ran on workers. If either its wall time or its slot time is lower, the
	// next call starts alone. Slot time is considered because, next to a long call, the wait for a worker alone exceeds
	// the threshold, so every short call would have to wait again.
	shortCall = 4 * time.Duration(regionTime)
)

// Values of Fn.last, which describes the function's previous call.
const (
	unknown int32 = iota // there was no call, or it was long
	short
	keeps // a call left its goroutine locked to a thread, so all calls run on workers
)

var regionClock = time.Now()

// regionNow returns the nanoseconds since the program started. It is negative in testing/synctest, where the year is
// 2000.
func regionNow() int64 { return int64(time.Since(regionClock)) }

// regions lists the regions that have no job. While there are any, lookAtRegions runs every regionTime.
var regions struct {
	resting sync.Pool // idle regions; some may have been stopped since (regionLeft)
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

// lookAtRegions exposes long-running regions to thieves, and stops regions that have been idle for restTime.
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

// restingRegion claims an idle or new region for a call that starts at now.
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

// Enter is a function that opens a job, which is cancelled when ctx is done. leave is called after the call has
// finished.
type Enter = func(ctx context.Context) (j *Job, leave func())

// Here calls f as a task that may spawn, and returns when f and all its descendants have finished. It calls enter to
// obtain a job only if the call needs workers, which short calls usually do not. If f panics, Here returns a
// *PanicError.
func (f *Fn[A, R]) Here(ctx context.Context, a A, enter Enter) (res R, err error) {
	now := regionNow()
	// Goroutines in a testing/synctest bubble (now <= 0) cannot share timers or channels with those outside it.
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
		go r.stop() // stop propagates the Goexit to the goroutine that calls it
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

// there calls f on a worker, and records whether the call was short.
func (f *Fn[A, R]) there(ctx context.Context, a A, enter Enter) (res R, err error) {
	j, leave := enter(ctx)
	defer leave()
	start, used := time.Now(), j.Stats().Service
	res, err = f.Call(context.Background(), j, a)
	if errors.Is(err, ErrTooDeep) {
		j.Cancel(err) // the remaining children would recurse without end too
	}
	if time.Since(start) < shortCall || j.Stats().Service-used < shortCall {
		f.last.CompareAndSwap(unknown, short)
	}
	return res, err
}

// serve runs calls on the stack's own goroutine. yield switches to the caller, and returns true when there is another
// call to run.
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
		// Switching from a locked goroutine would crash the program. The function may also have changed the state of
		// its thread, so block forever to keep other goroutines off that thread.
		r.stuck = true
		go yield(struct{}{})
		select {}
	}
	return yield(struct{}{})
}

// call runs the region's task.
func (r *region) call() {
	defer r.end() // also if the function calls runtime.Goexit
	r.c.dq.Fuel = maxFuel
	r.c.runRecord(r.task)
}

// end cleans up after the region's function has returned, and leaves the engine if the region had a job.
func (r *region) end() {
	c := r.c
	r.brief = r.state.Load() != regionLeft
	if c.dq.Len() > 0 {
		c.engaged() // children that were not joined need a job to run in
	}
	if since := r.state.Load(); since != regionLeft && r.state.CompareAndSwap(since, regionEnded) {
		return
	}
	c.engaged() // the timer may only just have exposed the region
	r.mu.Lock()
	r.over = true
	r.mu.Unlock()
	if p := r.task.fail; p != nil && errors.Is(p, ErrTooDeep) {
		r.job.Cancel(p) // the remaining children would recurse without end too
	}
	r.leaveEngine()
}

// leaveEngine runs the children that were not joined, removes the stack from the engine, and calls r.leave, which waits
// for the children that were stolen.
func (r *region) leaveEngine() {
	c, left := r.c, false
	defer func() {
		if !left {
			r.leaveEngine() // a child called runtime.Goexit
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

// expose lets thieves steal from the region even if its function never spawns or joins again.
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

// enlist gives the stack of a region a job and a worker, and charges the job for the time that the region ran alone.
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
	c.advertise() // children spawned before enlisting
}

// engaged enlists the stack if it is a region running alone. Call it before anything that needs the job or the worker.
func (c *Ctx) engaged() {
	if c.region != nil {
		c.enlist()
	}
}

// lookUp replaces refuel for a region that is running alone. It enlists the region once it has run for regionTime.
func (c *Ctx) lookUp() {
	if c.w.overdue.Load() || regionNow()-c.region.start > regionTime {
		c.enlist()
		return
	}
	c.dq.Fuel = maxFuel
}
