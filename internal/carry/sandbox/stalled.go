package sandbox

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/internal/carry/link"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/steal/core"
)

// This file watches how long a command waits for files, tells the scheduler, and stops the command if the scheduler has an
// idle core for it (steal/core/coldpeers.go).

// coldRestartVariable is the environment variable of a run or job that forbids such stops, if it has the value 0.
const coldRestartVariable = "FILCH_COLD_RESTART"

// A ColdStart connects a command on a peer to the scheduler, so that its job does not wait for this node's files.
type ColdStart struct {
	MayYield bool // the home node can run the command, so this node may hand it back
	// Report is called every core.WaitReportInterval while the command is waiting for files.
	Report func(stalled bool)
	// ReportInputs, if not nil, is called when it has become clear how the command uses its inputs (see core.InputsRead).
	ReportInputs func(use core.InputUse, waited time.Duration)
	// Yield receives a value when the command should be stopped, provided that it is stalled.
	Yield <-chan struct{}
}

const (
	// stalledShare is the part of its life for which a stalled command has waited.
	stalledShare = 0.75
	// A command is not stalled before it has waited for minStallOnSlowLink or, on other links, for minStall.
	minStallOnSlowLink, minStall = 500 * time.Millisecond, 5 * time.Second
	// A command counts as waiting until it has not been seen to wait for waitMemory.
	waitMemory = 750 * time.Millisecond
	// waitSampleInterval is how often a command is looked at while it counts as waiting.
	waitSampleInterval = 50 * time.Millisecond
)

// A waitRecord estimates from samples how long a command has waited for files. Times count from the command's arrival.
type waitRecord struct {
	age, waited, lastWaitAt time.Duration
}

func (r *waitRecord) addSample(age time.Duration, isWaiting bool) {
	if isWaiting {
		r.waited, r.lastWaitAt = r.waited+age-r.age, age
	}
	r.age = age
}

func (r *waitRecord) isWaiting() bool { return r.age-r.lastWaitAt < waitMemory }

// isNotable reports whether the command is waiting, and has waited so long that the home node should know.
func (r *waitRecord) isNotable(isSlowLink bool) bool {
	return r.isWaiting() && (r.waited >= minStall || isSlowLink && r.waited >= minStallOnSlowLink)
}

func (r *waitRecord) isStalled(isSlowLink bool) bool {
	return r.isNotable(isSlowLink) && r.waited.Seconds() >= stalledShare*r.age.Seconds()
}

// A stallWatcher watches one command.
type stallWatcher struct {
	*ColdStart
	activity *view.Activity
	guard    *repeatGuard
	link     *link.Meter
	output   *proc.Printed // may be nil
	mayStop  bool

	hasItsFiles atomic.Bool // the command has run for a while without waiting
	wasStopped  atomic.Bool
}

type stallWatcherKey struct{}

// runUnlessStalled calls run, which executes c. If the command is stopped because it is stalled, the result hands it back.
func (s *Sandboxes) runUnlessStalled(ctx context.Context, at *Place, c *proc.Command, run func(context.Context) (proc.Result, *proc.Capture)) (proc.Result, *proc.Capture) {
	if at.Cold == nil {
		return run(ctx)
	}
	s.mu.Lock()
	w := &stallWatcher{ColdStart: at.Cold, activity: view.ActivityOf(ctx), guard: at.guard, link: s.linkTo(at.Home), output: c.Printed}
	s.mu.Unlock()
	w.mayStop = w.MayYield && !slices.Contains(c.Env, coldRestartVariable+"=0")

	collection, _ := view.Collection(ctx, task.Done)
	collection, discardChanges := context.WithCancel(collection)
	defer discardChanges()
	running, stop := context.WithCancel(context.WithValue(ctx, stallWatcherKey{}, w))
	var watching sync.WaitGroup
	watching.Go(func() {
		if w.watch(running) {
			w.wasStopped.Store(true)
			discardChanges()
			stop()
		}
	})
	res, changes := run(view.WithCollection(running, collection))
	stop()
	watching.Wait()
	if !w.wasStopped.Load() {
		return res, changes
	}
	changes.Close()
	return replaceResultWithError(&res, &Later{why: cause.WaitedForFiles.Err()}), nil
}

// watch observes the command until ctx is done, or until the command has to be stopped, in which case it returns true.
func (w *stallWatcher) watch(ctx context.Context) (mustStop bool) {
	var record waitRecord
	var reportedAt time.Duration
	began, timer := time.Now(), time.NewTimer(core.WaitReportInterval)
	defer timer.Stop()
	for {
		wasAsked := false
		select {
		case <-timer.C:
		case <-w.Yield:
			wasAsked = true
		case <-ctx.Done():
			return false
		}
		now := time.Now()
		record.addSample(now.Sub(began), w.activity.IsWaiting())
		isSlowLink := w.link.Verdict(now).IsSlow()
		stalled := w.mayStop && record.isStalled(isSlowLink) && w.activity.MayStop() && !w.output.WasPassedOn() && !w.guard.forbidsRepeat()
		if wasAsked && stalled && w.activity.Stop(func() bool { return !w.guard.forbidsRepeat() && w.output.Withhold() }) {
			return true
		}
		if record.isNotable(isSlowLink) && record.age-reportedAt >= core.WaitReportInterval {
			w.Report(stalled)
			reportedAt = record.age
		}
		w.hasItsFiles.Store(!record.isWaiting())
		if record.isWaiting() {
			timer.Reset(waitSampleInterval)
		} else {
			timer.Reset(core.WaitReportInterval)
		}
	}
}

// stallWatcherOf returns the watcher of the command that runs under ctx, or nil.
func stallWatcherOf(ctx context.Context) *stallWatcher {
	w, _ := ctx.Value(stallWatcherKey{}).(*stallWatcher)
	return w
}
