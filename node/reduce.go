package node

import (
	"context"
	"fmt"
	"iter"
	"slices"
)

// A Reducer applies a function to many inputs and combines the results into one. Results are combined on the nodes that
// compute them, so only one result is sent for each part that another node takes. Create a Reducer with [DefineReduce].
type Reducer[A, R any] struct{ r *reduction[A, R] }

// reduceBatch is the number of inputs in each call of Reduce. A batch is large enough to be worth splitting, and small
// enough that many fit in memory.
const reduceBatch = 256

// DefineReduce registers a reduction under a name, as [Define] does for a function. fn maps an input to a result, and
// combine merges two results. combine must be associative, that is, combine(combine(a, b), c) must equal combine(a,
// combine(b, c)). It need not be commutative, because the order of the inputs is preserved. It may modify and return
// its first argument.
func DefineReduce[A, R any](name string, fn func(context.Context, A) (R, error), combine func(R, R) R, o ...DefOption) Reducer[A, R] {
	if fn == nil || combine == nil {
		panic(fmt.Sprintf("node: DefineReduce %q: the function and the combine function must not be nil", name))
	}
	r := &reduction[A, R]{fn: fn, combine: combine}
	r.batchFunc = Define(name, r.reduce, append(slices.Clip(o), recursive)...)
	return Reducer[A, R]{r}
}

// Reduce reduces the values of in through node n. If in is empty, it returns the zero R. The input need not fit in
// memory, because it is read in batches, of which at most [MaxInFlight] are in flight. The first failure cancels the
// remaining work.
func (r Reducer[A, R]) Reduce(ctx context.Context, n *Node, in iter.Seq[A], o ...CallOption) (all R, err error) {
	outer := ctx
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	first, whole := true, false
	o = append(slices.Clip(o), inOrderOnly)
	for part := range r.r.batchFunc.Map(ctx, n, batches(in, reduceBatch, &whole), o...) {
		if part.Err != nil {
			return *new(R), part.Err
		}
		if first {
			all, first = part.Value, false
			continue
		}
		all = r.r.combine(all, part.Value)
	}
	if !whole { // Map stops reading its input when its context is done
		return *new(R), contextError(outer)
	}
	return all, nil
}

// inOrderOnly overrides the options for streams, because Reduce promises to combine all inputs in their order.
func inOrderOnly(o *callOptions) {
	o.asTheyEnd, o.readsConcurrently, o.dropsOldest = false, false, false
}

// ReduceSlice is like [Reducer.Reduce] for a slice. It makes a single call, which splits itself whenever a core is
// idle.
func (r Reducer[A, R]) ReduceSlice(ctx context.Context, n *Node, in []A, o ...CallOption) (R, error) {
	if len(in) == 0 {
		return *new(R), nil
	}
	return r.r.batchFunc.Call(ctx, n, in, o...)
}

// batches yields the values of in as slices of up to n values. It sets *whole once it has yielded all of them.
func batches[A any](in iter.Seq[A], n int, whole *bool) iter.Seq[[]A] {
	return func(yield func([]A) bool) {
		var b []A
		for a := range in {
			if b = append(b, a); len(b) == n {
				if !yield(b) {
					return
				}
				b = nil
			}
		}
		if len(b) > 0 && !yield(b) {
			return
		}
		*whole = true
	}
}

// A reduction holds the functions of a Reducer.
type reduction[A, R any] struct {
	fn        func(context.Context, A) (R, error)
	combine   func(R, R) R
	batchFunc Func[[]A, R]
}

// reduce reduces the inputs in order, and splits off the right half of the remaining inputs whenever an idle core would
// take it.
func (r *reduction[A, R]) reduce(ctx context.Context, in []A) (all R, err error) {
	if len(in) == 0 {
		return all, nil
	}
	if all, err = r.fn(ctx, in[0]); err != nil {
		return all, err
	}
	var parts []*Future[R] // the results of the halves that were split off, from right to left
	var group *childGroup  // nil until the first split
	self := attemptOf(ctx)
	for in = in[1:]; len(in) > 0 && !group.hasFailed(); {
		if len(in) > 1 && Hungry(ctx) {
			if group == nil {
				group = newChildGroup(ctx, self) // it ends with the call
			}
			half := len(in) / 2
			part := r.batchFunc.Go(group, nil, in[half:])
			group.watch(part.untyped)
			parts = append(parts, part)
			in = in[:half]
			continue
		}
		if self != nil && self.contextErr() != nil {
			return all, contextError(ctx)
		}
		one, err := r.fn(ctx, in[0])
		if err != nil {
			return all, err
		}
		all, in = r.combine(all, one), in[1:]
	}
	for k, p := range slices.Backward(parts) {
		one, err := p.Wait(group)
		if err != nil {
			_, err = firstFailure(ctx, group, parts, k, err)
			return all, err
		}
		if len(in) == 0 { // otherwise a later part has failed, and the results are not adjacent
			all = r.combine(all, one)
		}
	}
	return all, nil
}
