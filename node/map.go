package node

import (
	"context"
	"errors"
	"iter"

	"github.com/filchsched/filch/node/internal/valuecopy"
)

// An Outcome is the result of one call of [Func.Map].
type Outcome[R any] struct {
	Index int // the position of the input, counted from 0
	Value R
	Err   error  // nil, a *TaskError, or the reason why the call was refused, dropped or cancelled
	Node  string // peer ID of the node that ran the call; empty if it did not run, or was a child that stayed local
}

// Map calls the function through node n for each value of in, and yields the outcomes, including failures. Outcomes are
// yielded in the order of the inputs, or in the order of completion with [AsTheyEnd].
//
// Map reads in on the caller's goroutine, and yields the finished outcomes between two reads. While in blocks, Map therefore
// yields nothing, unless it has the option [ReadConcurrently]. If Map is at a limit and in is much faster than the caller's loop,
// Map refills after each outcome instead, so that the cores stay busy.
//
// in may reuse a slice of bytes, numbers or strings, as bufio.Scanner.Bytes does, because Map copies such a slice if it is the
// value or a field of it, and takes at most 16 MiB. A call may use all other memory of its argument, such as maps and the
// targets of pointers, until its outcome is yielded.
//
// Map reads only while the calls that are running or waiting to be yielded stay below [MaxInFlight] (by default 1,024) and
// [MaxInFlightBytes], so in may be infinite. See [DropOldest] for an input that must not wait.
//
// When ctx is done, Map stops reading in, cancels the calls in flight and yields their outcomes. Those calls are also
// cancelled if the caller stops iterating.
//
// Map does not copy a field that is tagged msgpack:"-". Inside a function, its copies may take an eighth of the node's
// memory.
//
// Map also counts a result of the recent size for each call in flight. Until the first call has succeeded, a Map
// without DropOldest lets only about as many calls wait as the cluster has cores, or one for each 64 MiB of its limit
// if that is more.
func (f Func[A, R]) Map(ctx context.Context, n *Node, in iter.Seq[A], o ...CallOption) iter.Seq[Outcome[R]] {
	numbered := func(yield func(Outcome[A]) bool) {
		index := 0
		for a := range in {
			if !yield(Outcome[A]{Index: index, Value: a}) {
				return
			}
			index++
		}
	}
	return f.MapOutcomes(ctx, n, numbered, o...)
}

// MapOutcomes is like [Func.Map], but takes the outcomes of an earlier Map, so that Maps form the stages of a stream:
//
//	for o := range track.MapOutcomes(ctx, n, detect.Map(ctx, n, frames)) {
//
// Each outcome keeps its Index. An outcome with an error is passed on without a call, and the stream continues.
func (f Func[A, R]) MapOutcomes(ctx context.Context, n *Node, in iter.Seq[Outcome[A]], o ...CallOption) iter.Seq[Outcome[R]] {
	return func(yield func(Outcome[R]) bool) {
		s, err := f.d.newMapStage(ctx, n, o)
		if err != nil {
			yield(Outcome[R]{Err: err})
			return
		}
		s.yield = func(c *mapCall) bool {
			outcome := Outcome[R]{Index: c.index, Err: c.err, Node: c.failedOn}
			if c.future != nil {
				outcome.Value, outcome.Err = c.typed.(*Future[R]).Wait(s.waitCtx)
				outcome.Node = c.future.executingNode()
				if s.resultMeter != nil && outcome.Err == nil {
					s.noteResult(s.resultMeter.Size(outcome.Value))
				}
			}
			return yield(outcome)
		}
		s.run(func() {
			for element := range in {
				c := &mapCall{index: element.Index}
				if element.Err != nil {
					c.err, c.failedOn = element.Err, element.Node
				} else if s.meter != nil {
					c.bytes = s.meter.Size(element.Value)
				}
				if c.err == nil && s.buffers != nil {
					var allocated int64
					element.Value, allocated = valuecopy.WithOwnBuffers(element.Value, s.buffers)
					c.bytes = max(c.bytes, allocated)
				}
				if !s.admit(c) {
					return
				}
				if c.err == nil {
					future := f.Go(s.ctx, n, element.Value, s.optionsFor(c)...)
					c.future, c.typed = future.untyped, future
				}
				if !s.add(c) {
					return
				}
			}
		})
	}
}

// AsTheyEnd makes [Func.Map] yield outcomes in the order in which the calls finish, instead of the order of the inputs.
func AsTheyEnd() CallOption { return func(o *callOptions) { o.asTheyEnd = true } }

// ReadConcurrently makes [Func.Map] read its input on another goroutine. Map then yields each outcome as soon as it is ready,
// even while the input blocks, and starts further calls while the caller's loop is busy.
//
// Map does not wait for that goroutine when it ends. The input stops at its next value, which is discarded, so an input that
// can block for long should also watch the context.
func ReadConcurrently() CallOption { return func(o *callOptions) { o.readsConcurrently = true } }

// DropOldest makes [Func.Map] drop elements instead of making its input wait, and implies [ReadConcurrently]. When a value
// arrives while Map is at a limit, Map cancels the oldest call that has neither started nor been sent to another node. If there is no
// such call, it drops the new value. The limits should therefore allow more calls than can run at once. Outside a function,
// each such Map is a job of its own, so overloaded Maps share the cores evenly.
//
// Map yields an outcome with [ErrDropped] for each dropped element. The input waits only if 65,536 of these have not been
// yielded yet.
//
// Map also drops the new value while the caller's loop is too slow to take the finished outcomes. DropOldest does not
// speed up earlier stages: if one of them has a low MaxInFlight, each of its calls waits for a core behind the later
// stage, and the source falls behind without any drop. Raise that limit, or give the first stage DropOldest too. Do
// work that must see every element in order, such as decoding video, inside the source.
func DropOldest() CallOption {
	return func(o *callOptions) { o.dropsOldest, o.readsConcurrently = true, true }
}

// ErrDropped is the error in the [Outcome] of an element that was dropped because of [DropOldest].
var ErrDropped = errors.New("the element was dropped, because too many calls were in flight")
