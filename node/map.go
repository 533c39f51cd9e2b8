package node

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
)

// An Outcome is the result of one call of [Func.Map].
type Outcome[R any] struct {
	Index int // the position of the input, counted from 0
	Value R
	Err   error  // nil, a *TaskError, or the reason why the call was cancelled
	Node  string // peer ID of the node that ran the call; empty if it did not run, or was a child that stayed local
}

// Map calls the function through node n for each value of in, and yields the outcomes, including failures. Outcomes are
// yielded in the order of the inputs, or in the order of completion with [AsTheyEnd].
//
// Map reads in on the caller's goroutine, and only when there is room for another call. At most [MaxInFlight] calls (by
// default 1,024) are running or waiting to be yielded, so memory stays bounded even if in is infinite.
//
// When ctx is done, Map stops reading in, cancels the calls in flight and yields their outcomes. Those calls are also
// cancelled if the caller stops iterating.
func (f Func[A, R]) Map(ctx context.Context, n *Node, in iter.Seq[A], o ...CallOption) iter.Seq[Outcome[R]] {
	return func(yield func(Outcome[R]) bool) {
		if f.d == nil {
			yield(Outcome[R]{Err: errNoFunction})
			return
		}
		opt, err := f.d.options(o)
		if err == nil && opt.durableName != "" {
			err = errors.New("the Durable option works only with Call, Go and MapSlice, because the input of Map may be endless")
		}
		if err != nil {
			yield(Outcome[R]{Err: err})
			return
		}
		if o = append(slices.Clip(o), withoutInFlightLimit); opt.isPlain() && opt.timeout == 0 && len(f.d.defaultOptions) == 0 {
			o = nil // the remaining options concern only Map itself
		}
		most := cmp.Or(opt.inFlightLimit, defaultInFlight)
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		more, stop := iter.Pull(in)
		defer stop()
		var w mapWindow[R] = &orderedWindow[R]{}
		if opt.asTheyEnd {
			w = &unorderedWindow[R]{ended: make(chan int, most), pending: make(map[int]*Future[R])}
		}
		for i, over := 0, false; ; {
			for !over && ctx.Err() == nil && w.len() < most {
				a, ok := more()
				if over = !ok; ok {
					w.add(i, f.Go(ctx, n, a, o...))
					i++
				}
			}
			if w.len() == 0 || !yield(w.next(ctx)) {
				return
			}
		}
	}
}

// A mapWindow holds the calls of a Map that are in flight or waiting to be yielded.
type mapWindow[R any] interface {
	len() int
	add(i int, f *Future[R])
	next(ctx context.Context) Outcome[R]
}

func outcomeOf[R any](ctx context.Context, i int, f *Future[R]) Outcome[R] {
	v, err := f.Wait(context.WithoutCancel(ctx)) // the call ends soon after ctx is done
	return Outcome[R]{Index: i, Value: v, Err: err, Node: f.executingNode()}
}

// An orderedWindow yields outcomes in the order of the inputs.
type orderedWindow[R any] struct {
	first   int
	pending []*Future[R]
}

func (w *orderedWindow[R]) len() int { return len(w.pending) }

func (w *orderedWindow[R]) add(_ int, f *Future[R]) { w.pending = append(w.pending, f) }

func (w *orderedWindow[R]) next(ctx context.Context) Outcome[R] {
	f := w.pending[0]
	w.pending[0] = nil
	w.pending = w.pending[1:]
	w.first++
	return outcomeOf(ctx, w.first-1, f)
}

// An unorderedWindow yields outcomes in the order in which the calls end.
type unorderedWindow[R any] struct {
	ended   chan int // receives the index of each call that ends; buffered for all calls in open
	pending map[int]*Future[R]
}

func (w *unorderedWindow[R]) len() int { return len(w.pending) }

func (w *unorderedWindow[R]) add(i int, f *Future[R]) {
	w.pending[i] = f
	f.onEnd(func(bool) { w.ended <- i })
}

func (w *unorderedWindow[R]) next(ctx context.Context) Outcome[R] {
	var i int
	select {
	case i = <-w.ended:
	default:
		Blocking(ctx, func() { i = <-w.ended })
	}
	f := w.pending[i]
	delete(w.pending, i)
	return outcomeOf(ctx, i, f)
}
