package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/node/internal/retained"
)

// A source yields the value of a future that has ended. Parts of the value may be on other nodes.
type valueSource[R any] interface {
	// locate returns the value, with zero values in place of the parts that are on other nodes. It adds those parts to
	// l. path has the indices that lead from the outermost value to this value. locate does not wait for other nodes.
	locate(l *remoteParts, path []int) (R, error)
	// atStake returns the work that would be repeated if the parts on other nodes were lost.
	atStake() workAtRisk
}

// A layout collects the parts of a future's value that are on other nodes, and so are left out of the value that
// source.locate returns.
type remoteParts struct {
	mayStayRemote func(retainedRef) bool        // reports whether a part may stay on the node that retains it
	holes         []argumentHole                // the parts that may stay on other nodes
	fetchers      []func(context.Context) error // each function brings to this node a part that may not stay on its node
}

// source returns the source of the value of a future that has ended.
func (f *Future[R]) source() valueSource[R] {
	if f.live != nil && f.live.source != nil {
		return f.live.source
	}
	return localSource[R]{f}
}

// A localSource is a future that holds its own value.
type localSource[R any] struct{ future *Future[R] }

func (s localSource[R]) locate(*remoteParts, []int) (R, error) {
	return s.future.Wait(context.Background())
}
func (s localSource[R]) atStake() workAtRisk { return workAtRisk{} }

// resolveWithHoles returns a source's value without the parts that may stay on other nodes, and lists those parts as holes.
// usable reports whether a part may stay at its location. resolve first brings all other parts to this node.
func resolveWithHoles[R any](ctx context.Context, s valueSource[R], usable func(retainedRef) bool) (R, []argumentHole, error) {
	for {
		l := remoteParts{mayStayRemote: usable}
		v, err := s.locate(&l, nil)
		if err == nil && len(l.fetchers) == 0 {
			return v, l.holes, nil
		}
		if err == nil {
			Blocking(ctx, func() {
				err = transferAll(ctx, len(l.fetchers), func(ctx context.Context, i int) error { return l.fetchers[i](ctx) })
			})
		}
		if err != nil {
			return *new(R), nil, err
		}
	}
}

// valueOf returns the complete value of a source.
func valueOf[R any](ctx context.Context, s valueSource[R]) (R, error) {
	v, _, err := resolveWithHoles(ctx, s, func(retainedRef) bool { return false })
	return v, err
}

// transfersAtOnce is the number of parts of one value that are fetched or computed again concurrently.
const transfersAtOnce = 16

// transferAll calls do for each i below n, several at a time. It returns the first error, which cancels the other
// calls.
func transferAll(ctx context.Context, n int, do func(ctx context.Context, i int) error) (first error) {
	if n == 1 {
		return do(ctx, 0)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var next atomic.Int64
	var failure sync.Once
	var workers sync.WaitGroup
	for range min(n, transfersAtOnce) {
		workers.Go(func() {
			for i := next.Add(1) - 1; i < int64(n); i = next.Add(1) - 1 {
				if err := do(ctx, int(i)); err != nil {
					failure.Do(func() { first = err; cancel() })
					return
				}
			}
		})
	}
	workers.Wait()
	return first
}

// findLostResults asks the nodes that retain the parts of an argument which of these results they no longer have, and adds the
// lost results to gone.
func findLostResults(ctx context.Context, x retained.Exchange, holes []argumentHole, gone map[retainedRef]bool) map[retainedRef]bool {
	if len(holes) == 1 {
		return gone // asking would not help: the only alternative is to send the value
	}
	if gone == nil {
		gone = make(map[retainedRef]bool)
	}
	keys := make(map[string][]retainedKey)
	for _, h := range holes {
		keys[h.location.node] = append(keys[h.location.node], h.location.key)
	}
	for node, keys := range keys {
		has := make([]bool, len(keys))
		if x.Reachable(node) {
			has = x.Has(ctx, node, keys)
		}
		for i, key := range keys {
			if !has[i] {
				gone[retainedRef{node, key}] = true
			}
		}
	}
	return gone
}

// A workAtRisk is the work that has gone into results of which the caller's node has no copy.
type workAtRisk struct {
	work time.Duration
	// totalWorkBefore is the value of retainedResults.work just before the oldest call that is counted in work. It is meaningless
	// if work is 0.
	totalWorkBefore time.Duration
}

// plus returns the work that losing both of two inputs would repeat.
func (s workAtRisk) plus(o workAtRisk) workAtRisk {
	switch {
	case s.work == 0:
		return o
	case o.work == 0:
		return s
	}
	return workAtRisk{s.work + o.work, min(s.totalWorkBefore, o.totalWorkBefore)}
}

// add returns the work that losing a call's result would repeat, given s for its inputs, and adds the call's own work
// to the node's total. Inputs often share earlier calls, so their sum can grow exponentially with the depth of a graph.
// It is therefore limited to the work that all calls have done since the oldest call that s counts.
func (s workAtRisk) add(work time.Duration, total *atomic.Int64) workAtRisk {
	now := time.Duration(total.Add(int64(work)))
	s = s.plus(workAtRisk{work, now - work})
	s.work = min(s.work, now-s.totalWorkBefore)
	return s
}
