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
	stack        *Ctx
	switchToCall func() (struct{}, bool) // runs the call on the stack's goroutine
	stop         func()                  // stops the stack's goroutine while it is waiting for a call
	// placeholderWorker stands in until the stack has a real worker. It is flagged overdue once there is a job.
	placeholderWorker worker
	// hungryWorkers replaces Engine.hungryWorkers until the call has joined an engine. No worker wants its child tasks
	// before it has a job.
	hungryWorkers atomic.Int32
	// state is regionRetired, regionReturning or a time from regionNow. A positive time is when the current call
	// started. A negative value -t means that the stack has been idle since about t.
	state atomic.Int64

	// These fields describe the current call, and are set before it starts.
	ctx     context.Context
	openJob Enter // opens a job; called at most once, when the call needs workers
	start   int64 // when the call started, as returned by regionNow
	task    *childRecord
	// calledGoexit is set if the function called runtime.Goexit, and threadLocked if it left the goroutine locked to a
	// thread.
	calledGoexit, threadLocked bool
	finishedAlone              bool // the function returned without having needed a job or a worker

	mu          sync.Mutex
	job         *Job
	closeJob    func()
	jobFinished bool // the job has finished, or is about to
}

// Special values of region.state, the state of a call that starts without an engine.
const (
	regionRetired   = 0             // the call has a job or the stack is being stopped, so it is not reused
	regionReturning = math.MinInt64 // the call has finished, and control is returning to the caller
)

const (
	// maxRunAlone is how long a call may run without a job and a worker. It is a few times the cost of acquiring them.
	maxRunAlone = int64(500 * time.Microsecond)
	// regionIdleTimeout is how long an idle stack waits for another call.
	regionIdleTimeout = int64(2 * time.Millisecond)
	// shortCallThreshold decides whether a call that ran on workers was short. If either its wall time or the time for
	// which it held workers (slot time) is lower, the next call starts without a worker. Slot time is considered
	// because, next to a long call, the wait for a worker alone exceeds the threshold, so every short call would have
	// to wait again.
	shortCallThreshold = 4 * time.Duration(maxRunAlone)
)

// Values of Fn.lastCall, which describes the function's previous call.
const (
	lastCallUnknown int32 = iota // the function has not been called, or its last call was long
	lastCallShort
	lastCallLockedThread // a call left its goroutine locked to a thread, so all calls run on workers
)

var regionEpoch = time.Now()

// regionNow returns the nanoseconds since the program started. It is negative in testing/synctest, where the year is
// 2000.
func regionNow() int64 { return int64(time.Since(regionEpoch)) }

// regions lists the stacks for calls that run without a job (see region). While there are any, sweepRegions runs every
// maxRunAlone.
var regions struct {
	resting sync.Pool // regions that wait for a call; some may have been stopped since (regionRetired)
	mu      sync.Mutex
	all     []*region
	timer   *time.Timer
}

// newRegion returns a stack that waits to run a call without an engine.
func newRegion() *region {
	r := &region{}
	r.stack = newCtx(&r.hungryWorkers)
	r.stack.region, r.stack.w = r, &r.placeholderWorker
	r.switchToCall, r.stop = iter.Pull(r.serve)
	r.state.Store(-regionNow())
	regions.mu.Lock()
	defer regions.mu.Unlock()
	regions.all = append(regions.all, r)
	switch {
	case regions.timer == nil:
		regions.timer = time.AfterFunc(time.Duration(maxRunAlone), sweepRegions)
	case len(regions.all) == 1:
		regions.timer.Reset(time.Duration(maxRunAlone))
	}
	return r
}

// sweepRegions checks the calls that run without an engine. It lets thieves steal from calls that have run for long,
// and stops stacks that have been idle for regionIdleTimeout.
func sweepRegions() {
	var long, idle []*region
	now := regionNow()
	regions.mu.Lock()
	regions.all = slices.DeleteFunc(regions.all, func(r *region) bool {
		switch since := r.state.Load(); {
		case since == regionRetired:
			return true
		case since > 0 && now-since > maxRunAlone && r.state.CompareAndSwap(since, regionRetired):
			long = append(long, r)
			return true
		case since < 0 && now+since > regionIdleTimeout && r.state.CompareAndSwap(since, regionRetired):
			idle = append(idle, r)
			return true
		}
		return false
	})
	if len(regions.all) > 0 {
		regions.timer.Reset(time.Duration(maxRunAlone))
	}
	regions.mu.Unlock()
	for _, r := range idle {
		r.stop()
	}
	for _, r := range long {
		r.exposeToThieves()
	}
}

// claimRegion claims an idle or new stack for a call that starts without an engine, at the time now.
func claimRegion(ctx context.Context, enter Enter, now int64) *region {
	for {
		r, ok := regions.resting.Get().(*region)
		if !ok {
			r = newRegion()
		}
		r.ctx, r.openJob, r.start = ctx, enter, now
		if since := r.state.Load(); since != regionRetired && r.state.CompareAndSwap(since, now) {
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
	if f.lastCall.Load() != lastCallShort || now <= 0 || gid.Locked() {
		return f.callOnWorker(ctx, a, enter)
	}
	r := claimRegion(ctx, enter, now)
	t := (*Child[A, R])(unsafe.Pointer(r.stack.allocFrame(unsafe.Pointer(f))))
	t.arg, r.task = a, &t.childRecord
	r.switchToCall()
	if t.panicErr != nil {
		err = t.panicErr
	}
	res = t.res
	switch {
	case r.threadLocked:
		f.lastCall.Store(lastCallLockedThread)
		r.state.Store(regionRetired)
	case r.calledGoexit:
		r.state.Store(regionRetired)
		go r.stop() // stop propagates the Goexit to the goroutine that calls it
	case r.state.Load() == regionRetired:
		if !r.finishedAlone {
			f.lastCall.Store(lastCallUnknown)
		}
		r.stop()
	default:
		t.arg, t.res, t.panicErr = *new(A), *new(R), nil
		t.pool.put(&t.childRecord)
		r.ctx, r.openJob, r.task = nil, nil, nil
		r.state.Store(-now)
		regions.resting.Put(r)
	}
	return res, err
}

// callOnWorker calls f on a worker, and records whether the call was short.
func (f *Fn[A, R]) callOnWorker(ctx context.Context, a A, enter Enter) (res R, err error) {
	j, leave := enter(ctx)
	defer leave()
	start, used := time.Now(), j.Stats().Service
	res, err = f.Call(context.Background(), j, a)
	if errors.Is(err, ErrTooDeep) {
		j.Cancel(err) // the remaining child tasks would recurse without end too
	}
	if time.Since(start) < shortCallThreshold || j.Stats().Service-used < shortCallThreshold {
		f.lastCall.CompareAndSwap(lastCallUnknown, lastCallShort)
	}
	return res, err
}

// serve runs calls on the stack's own goroutine. yield switches to the caller, and returns true when there is another
// call to run.
func (r *region) serve(yield func(struct{}) bool) {
	r.stack.goroutine.Store(gid.Current())
	stopped := false
	defer func() {
		if !stopped {
			r.calledGoexit = true
			r.switchToCaller(yield)
		}
	}()
	for another := true; another; another = r.switchToCaller(yield) {
		r.call()
	}
	stopped = true
}

// switchToCaller switches to the caller's goroutine.
func (r *region) switchToCaller(yield func(struct{}) bool) (another bool) {
	if gid.Locked() {
		// Switching from a locked goroutine would crash the program. The function may also have changed the state of
		// its thread, so block forever to keep other goroutines off that thread.
		r.threadLocked = true
		go yield(struct{}{})
		select {}
	}
	return yield(struct{}{})
}

// call runs the function that was passed to Fn.Here.
func (r *region) call() {
	defer r.end() // also if the function calls runtime.Goexit
	r.stack.dq.Fuel = maxFuel
	r.stack.runRecord(r.task)
}

// end cleans up after the region's function has returned, and leaves the engine if the region had a job.
func (r *region) end() {
	c := r.stack
	r.finishedAlone = r.state.Load() != regionRetired
	if c.dq.Len() > 0 {
		c.ensureEnlisted() // children that were not joined need a job to run in
	}
	if since := r.state.Load(); since != regionRetired && r.state.CompareAndSwap(since, regionReturning) {
		return
	}
	c.ensureEnlisted() // the timer may only just have exposed the region
	r.mu.Lock()
	r.jobFinished = true
	r.mu.Unlock()
	if p := r.task.panicErr; p != nil && errors.Is(p, ErrTooDeep) {
		r.job.Cancel(p) // the remaining children would recurse without end too
	}
	r.leaveEngine()
}

// leaveEngine runs the children that were not joined, removes the stack from the engine, and calls r.closeJob, which
// waits for the children that were stolen.
func (r *region) leaveEngine() {
	c, left := r.stack, false
	defer func() {
		if !left {
			r.leaveEngine() // a child called runtime.Goexit
		}
	}()
	c.endUnit()
	c.seesWork()
	c.goroutine.Store(0)
	c.e.handOffWorker(c.yieldWorker())
	c.e.retireStack(c)
	c.e.wg.Done()
	left = true
	r.closeJob()
}

// ensureJob opens a job for a call that started without an engine, if it has none yet. Any goroutine may call it.
func (r *region) ensureJob() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.jobFinished || r.job != nil {
		return
	}
	r.job, r.closeJob = r.openJob(r.ctx)
	j := r.job
	j.runningUnits.Add(1)
	j.e.ctxMu.Lock()
	j.e.registerStack(r.stack)
	j.e.ctxMu.Unlock()
	r.stack.job.Store(j)
	r.hungryWorkers.Store(1)
	r.placeholderWorker.overdue.Store(true)
}

// exposeToThieves lets thieves steal from a call that started without an engine, even if its function never spawns or
// joins again.
func (r *region) exposeToThieves() {
	r.ensureJob()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.jobFinished {
		return
	}
	c := r.stack
	c.dq.Alert()
	if j := r.job; c.place > 0 && j.presence.Mark(c.place) && j.e.announce(j) {
		flushRunnext()
	}
}

// enlist gives a job and a worker to a stack that started without an engine (see region), and charges the job for the
// time that the stack has run without them.
func (c *Ctx) enlist() {
	r := c.region
	r.state.Store(regionRetired)
	r.ensureJob()
	c.region = nil
	j := c.job.Load()
	c.hungryWorkers = &c.e.hungryWorkers
	if c.place > 0 {
		c.presenceWord, c.presenceMask = j.presence.Word(c.place)
	}
	c.w = nil
	before := regionNow() - r.start
	j.pushReady(c)
	<-c.wake
	c.afterResume()
	c.e.mu.Lock()
	c.w.turnStart -= before
	c.e.mu.Unlock()
	c.advertiseChildren() // children spawned before enlisting
}

// ensureEnlisted gives the stack a job and a worker if it is running without an engine (see region). Call it before
// anything that needs the job or the worker.
func (c *Ctx) ensureEnlisted() {
	if c.region != nil {
		c.enlist()
	}
}

// enlistIfLong replaces refuelAndYield for a stack that is running without an engine (see region). It gives the stack a
// job and a worker once it has run for maxRunAlone.
func (c *Ctx) enlistIfLong() {
	if c.w.overdue.Load() || regionNow()-c.region.start > maxRunAlone {
		c.enlist()
		return
	}
	c.dq.Fuel = maxFuel
}
