package node

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"

	"github.com/filchsched/filch/node/internal/retained"
)

// All returns a Future for the results of all the given futures, in the same order. Pass it to [Func.After] to run a
// call with several inputs:
//
//	total := sum.After(ctx, n, node.All(parts...)) // sum takes a slice
//
// Large results of After go directly to the node that runs the call, and the call prefers the node that has most of
// their bytes. All itself starts no call and transfers nothing.
//
// The Future fails as soon as one of the futures fails, with that error. Neither a failure nor Cancel affects the other
// futures.
func All[R any](futures ...*Future[R]) *Future[[]R] {
	if slices.Contains(futures, nil) {
		return failedFuture[[]R](errNilFuture)
	}
	if len(futures) == 0 {
		return Ready([]R{})
	}
	futures = slices.Clone(futures)
	j := newFanIn(len(futures), func() valueSource[[]R] {
		parts := make(sliceSource[R], len(futures))
		for i, f := range futures {
			parts[i] = f.source()
		}
		return parts
	})
	j.live.lastFailure = func(seen visitedFutures) (err error) {
		for i := 0; i < len(futures) && err == nil; i++ {
			err = futures[i].lastFailure(seen)
		}
		return err
	}
	for _, f := range futures {
		addInput(j, f)
	}
	return &j.Future
}

// A Pair holds the results of two futures of different types; see [Both].
type Pair[A, B any] struct {
	First  A
	Second B
}

// Both is like [All] for two futures of different types. Nest it to combine more than two.
func Both[A, B any](first *Future[A], second *Future[B]) *Future[Pair[A, B]] {
	if first == nil || second == nil {
		return failedFuture[Pair[A, B]](errNilFuture)
	}
	j := newFanIn(2, func() valueSource[Pair[A, B]] { return pairSource[A, B]{first.source(), second.source()} })
	j.live.lastFailure = func(seen visitedFutures) error { return cmp.Or(first.lastFailure(seen), second.lastFailure(seen)) }
	addInput(j, first)
	addInput(j, second)
	return &j.Future
}

// A fanIn is a future that ends when all its inputs have succeeded, or one has failed. It needs no goroutine.
type fanIn[R any] struct {
	Future[R]
	pending  atomic.Int64 // inputs that have not succeeded yet
	finished atomic.Bool  // set by the goroutine that ends the future
	// combine returns the source of the combined value. It refers to the input futures, so their results are retained
	// for as long as the fanIn is reachable.
	combine func() valueSource[R]
}

func newFanIn[R any](inputs int, combine func() valueSource[R]) *fanIn[R] {
	j := &fanIn[R]{combine: combine}
	j.pending.Store(int64(inputs))
	j.live = &futureExtraState[R]{cancel: func(cause error) {
		j.fail(func() error { return cmp.Or(cause, context.Canceled) })
	}}
	return j
}

// addInput makes f one of the inputs of j.
func addInput[R, T any](j *fanIn[R], f *Future[T]) {
	f.onEnd(func(failed bool) {
		switch {
		case failed:
			j.fail(func() error { _, err := f.result(context.Background()); return err })
		case j.pending.Add(-1) == 0 && j.finished.CompareAndSwap(false, true):
			j.live.source = j.combine()
			j.settle()
		}
	})
}

// fail ends the future with the error that why returns. It does not call why, which may need the lock of an input.
func (j *fanIn[R]) fail(why func() error) {
	if j.finished.CompareAndSwap(false, true) {
		j.live.source, j.err = failedSource[R](why), ErrCancelled // Wait gets the real error from the source
		j.settle()
	}
}

// A failedSource is the source of an All or Both that has failed. Calling it returns the error of that future.
type failedSource[R any] func() error

func (s failedSource[R]) locate(*remoteParts, []int) (v R, err error) { return v, s() }
func (s failedSource[R]) atStake() retained.WorkAtRisk                { return retained.WorkAtRisk{} }

// A sliceSource provides the value of All, from the sources of its inputs.
type sliceSource[R any] []valueSource[R]

func (s sliceSource[R]) locate(l *remoteParts, path []int) (all []R, err error) {
	all, path = make([]R, len(s)), append(path, 0)
	for i, part := range s {
		path[len(path)-1] = i
		if all[i], err = part.locate(l, path); err != nil {
			return nil, err
		}
	}
	return all, nil
}

func (s sliceSource[R]) atStake() (sum retained.WorkAtRisk) {
	for _, part := range s {
		sum = sum.Plus(part.atStake())
	}
	return sum
}

// A pairSource provides the value of Both, from the sources of its two inputs.
type pairSource[A, B any] struct {
	first  valueSource[A]
	second valueSource[B]
}

func (s pairSource[A, B]) locate(l *remoteParts, path []int) (p Pair[A, B], err error) {
	if p.First, err = s.first.locate(l, append(path, 0)); err == nil {
		p.Second, err = s.second.locate(l, append(path, 1))
	}
	return p, err
}

func (s pairSource[A, B]) atStake() retained.WorkAtRisk {
	return s.first.atStake().Plus(s.second.atStake())
}
