package node

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/job/call"
	"github.com/filchsched/filch/internal/job/home"
)

// TestAChildCostsOneAllocation, whatever else it does. A child that stays on its node is entered in no table and is
// never encoded.
func TestAChildCostsOneAllocation(t *testing.T) {
	n, err := Start(t.Context(), Config{Workers: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Drain(context.Background())
	few, err := allocs.Call(t.Context(), n, 1000)
	if err != nil || few > 1.2 {
		t.Errorf("%.2f allocations for a child, %v", few, err)
	}
}

// allocs is how many allocations a child takes, of so many.
var allocs = Define("test/allocs", func(ctx context.Context, n int) (float64, error) {
	for i := range n { // frames of the engine
		benchSame.Go(ctx, nil, i).Wait(ctx)
	}
	return testing.AllocsPerRun(n, func() { benchSame.Go(ctx, nil, 1).Wait(ctx) }), nil
})

// TestANestedMapSliceAllocatesNoContext. A recursion pays this cost at every level.
func TestANestedMapSliceAllocatesNoContext(t *testing.T) {
	n, err := Start(t.Context(), Config{Workers: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Drain(context.Background())
	const levels, limit = 100, 8
	perRecursion := testing.AllocsPerRun(20, func() {
		if _, err := nestMapSlices.Call(t.Context(), n, levels); err != nil {
			t.Error(err)
		}
	})
	if perLevel := perRecursion / levels; perLevel > limit {
		t.Errorf("each level makes %.1f allocations, want at most %d", perLevel, limit)
	}
}

var nestMapSlices = DefineSelf("test/nest-map-slices", func(ctx context.Context, self Func[int, int], levels int) (int, error) {
	if levels == 0 {
		return 0, nil
	}
	_, err := self.MapSlice(ctx, nil, []int{levels - 1})
	return 0, err
})

// TestNaNIsNoChange: an argument with a NaN differs from itself, and its function has not written to it.
func TestNaNIsNoChange(t *testing.T) {
	d := unregistered(t, func(_ context.Context, in []float64) (int, error) { return len(in), nil })
	if n, err := d.callWithCodecRoundTrip(t.Context(), nil, []float64{1, math.NaN()}, false); n != 2 || err != nil {
		t.Errorf("%d, %v", n, err)
	}
	d = unregistered(t, func(_ context.Context, in []float64) (int, error) { in[0] = 5; return 0, nil })
	if _, err := d.callWithCodecRoundTrip(t.Context(), nil, []float64{1, 2}, false); err == nil {
		t.Error("a changed argument is not reported")
	}
}

// TestTooLargeForATravel: an argument that is too large keeps its call on its node, where the function gets it as it is. A result that is too
// large fails the call, since it may have run elsewhere.
func TestTooLargeForATravel(t *testing.T) {
	type list struct{ Next *list }
	long := new(list)
	for range call.MaxDepth + 1 {
		long = &list{long}
	}
	var got *list
	d := unregistered(t, func(_ context.Context, in *list) (*list, error) { got = in; return nil, nil })
	if _, err := d.callWithCodecRoundTrip(t.Context(), nil, long, false); err != nil || got != long {
		t.Errorf("the function got its argument as it is: %v; %v", got == long, err)
	}
	d = unregistered(t, func(context.Context, *list) (*list, error) { return long, nil })
	if _, err := d.callWithCodecRoundTrip(t.Context(), nil, nil, false); call.KindOf(err) != call.BadResult || !errors.Is(err, call.ErrTooLarge) {
		t.Errorf("a result that is too large: %v", err)
	}

	s := unregistered(t, func(_ context.Context, in string) (int, error) { return len(in), nil })
	if n, err := s.callWithCodecRoundTrip(t.Context(), nil, strings.Repeat("x", home.MaxArgument+1), false); n != home.MaxArgument+1 || err != nil {
		t.Errorf("%d, %v", n, err)
	}
}

// unregistered returns a definition of fn with the plain codecs, which no node knows.
func unregistered[A, R any](t *testing.T, fn func(context.Context, A) (R, error)) *definition {
	d, err := newDefinition("f", signatureOf(fn), []DefOption{Codecs(call.MsgPack[A](), call.MsgPack[R]())})
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// untypedSlice returns the elements of a slice as the arguments of untyped calls.
func untypedSlice[T any](in []T) (all []any) {
	for _, v := range in {
		all = append(all, v)
	}
	return all
}
