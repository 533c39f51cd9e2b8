package node

import (
	"context"
	"time"

	"github.com/filchsched/filch/node/internal/outlook"
	"github.com/filchsched/filch/node/internal/retained"
	"github.com/filchsched/filch/steal/core"
)

// This file keeps the large results of After from piling up behind narrow links. It tells the scheduler which results will
// have to travel (package outlook, core/outflow.go), and fetches those that the program waits for as soon as they exist.

// isPartOfGraph reports whether f comes from After, All or Both.
func (f *untypedFuture) isPartOfGraph() bool {
	return f.parentStack == nil && f.live != nil && (f.live.eachPart != nil || f.live.source != nil)
}

// eachAfterCall calls yield for the calls of After whose results make up the value of f.
func (f *untypedFuture) eachAfterCall(yield func(*afterCall)) {
	if !f.isPartOfGraph() {
		return
	}
	if f.live.eachPart != nil {
		f.live.eachPart(func(part *untypedFuture) { part.eachAfterCall(yield) })
	} else if s, ok := f.live.source.(*afterCall); ok {
		yield(s)
	}
}

// addToGraph records a new call that takes the value of input.
func (s *afterCall) addToGraph(input *untypedFuture) {
	var inputs []*outlook.Call
	input.eachAfterCall(func(earlier *afterCall) {
		if earlier.node == s.node {
			inputs = append(inputs, earlier.vertex)
		}
	})
	s.vertex = s.node.retained.graph.Add(s.def.wireName, inputs)
}

// waitForGraph is like Wait, but also records that the program wants the value, and fetches its parts as their calls end.
func (f *untypedFuture) waitForGraph(ctx context.Context) (any, error) {
	var waiter *earlyFetcher
	if f.live.eachPart != nil && !f.isDone() {
		waiting, cancel := context.WithCancel(ctx)
		defer cancel()
		waiter = &earlyFetcher{waiting, make(chan struct{}, retained.TransfersAtOnce)}
	}
	f.eachAfterCall(func(s *afterCall) {
		s.node.retained.graph.Await(s.vertex)
		if waiter != nil {
			s.earlyFetcher.Store(waiter)
			s.fetchEarly()
		}
	})
	return f.Wait(ctx)
}

// An earlyFetcher is a call of Wait for a future of All or Both.
type earlyFetcher struct {
	ctx   context.Context
	slots chan struct{} // limits the concurrent transfers
}

// fetchEarly starts to fetch the result if it is on another node, and the program waits for it.
func (s *afterCall) fetchEarly() {
	s.mu.Lock()
	isRemote := !s.isLocal && s.location != retainedRef{}
	s.mu.Unlock()
	if waiter := s.earlyFetcher.Load(); waiter != nil && isRemote {
		go func() {
			select {
			case waiter.slots <- struct{}{}:
				_ = s.fetch(waiter.ctx) // Wait tries again
				<-waiter.slots
			case <-waiter.ctx.Done():
			}
		}()
	}
}

// runNearUse is like run, but repeats the call once if its result turns out to be behind a link that is too narrow for it.
// Nothing has used the first result by then, so the function need not be deterministic.
func (s *afterCall) runNearUse(ctx context.Context, input valueSource, claim func(retained.Receipt)) (*remoteResult, any, error) {
	first, v, err := s.run(ctx, input, claim, "")
	if err != nil || !s.isPlanned || s.reportResult(ctx, first, v, s.mayRunAnywhere) {
		return first, v, err
	}
	second, v, err := s.run(ctx, input, claim, "")
	if err != nil && ctx.Err() == nil {
		return first, nil, nil
	}
	if err == nil {
		s.reportResult(ctx, second, v, false)
	}
	return second, v, err
}

// mayRunAnywhere reports whether a call could be repeated on any nearer node, without using up a limit.
func (o *callOptions) mayRunAnywhere() bool {
	namesNodes := len(o.Where.On)+len(o.Where.Require)+len(o.Where.Avoid)+len(o.Common.Prefer) > 0 || o.Common.Spread != ""
	needsResources := len(o.Needs) > 0 || o.Memory > 0 || o.Cores > 1
	return !namesNodes && !needsResources && o.Common.Rate == "" && o.timeout <= 0
}

// reportResult tells the scheduler about the outcome of run. It returns false if the scheduler prefers to repeat the call.
func (s *afterCall) reportResult(ctx context.Context, result *remoteResult, v any, mayRepeat bool) (isKept bool) {
	graph, last, ran := &s.node.retained.graph, s.lastRun.Load(), time.Duration(s.ran.Load())
	var size int64
	if result != nil {
		size = result.digest.Size
	} else if last.node == string(s.node.peerID()) {
		if last.stage != core.LargeInputs || graph.IsMeasured(s.vertex) { // a local result must be encoded to learn its size
			return true
		}
		size = s.def.largeSizeOf(v)
	}
	if !graph.Measure(s.vertex, size, ran) {
		return true
	}
	report := core.ResultStored{Function: s.def.wireName, Stage: last.stage, At: core.PeerID(last.node)}
	forecast := func() outlook.Forecast { return graph.Forecast(s.vertex, size, ran) }
	if mayRepeat && result != nil && s.isStranded(ctx, report, result.location, forecast) {
		report.At = ""
	}
	report.Outflow = forecast().Least
	_ = s.node.work.tellDriver(report) // fails only during shutdown
	return report.At != ""
}

// maxForecastWait is how long a result behind a narrow link waits until other nodes show what the next stage makes of it.
const maxForecastWait = time.Second

// isStranded reports whether repeating a call is quicker than sending its result, or the results of its later stages.
func (s *afterCall) isStranded(ctx context.Context, report core.ResultStored, at retainedRef, forecast func() outlook.Forecast) bool {
	isTooLarge := func(out core.Outflow) (repeat bool) {
		report.Outflow = out
		var link string
		judge := func(c *core.Core) { repeat, link = c.JudgeResult(report) }
		if out.Bytes > 0 && s.node.work.askDriver(ctx, judge) == nil && link != "" {
			retainedExchange(s.node).MeasureLink(ctx, link, retained.Request{Ref: at, Home: s.node.peerID()})
			_ = s.node.work.askDriver(ctx, judge) // without an answer, the result is kept
		}
		return repeat
	}
	waiting, cancel := context.WithTimeout(ctx, maxForecastWait)
	defer cancel()
	for f := forecast(); isTooLarge(f.Most); f = forecast() {
		if f.Improved == nil || isTooLarge(f.Least) {
			return true
		}
		select {
		case <-f.Improved:
		case <-waiting.Done():
			return false
		}
	}
	return false
}

// A finishedRun describes a call of After that has succeeded.
type finishedRun struct {
	node  string
	stage core.Stage
}
