package node

import (
	"bytes"
	"context"
	"errors"
	"math"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/node/home"
)

const someTraceparent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

// TestEnvelope: what goes in comes out.
func TestEnvelope(t *testing.T) {
	for _, e := range []envelope{{}, {timeLeft: time.Second}, {depth: 3, parentTaskID: "n/1.2/3.4"}, {timeLeft: 1, depth: MaxNesting, parentTaskID: ""}, {traceparent: someTraceparent}, {depth: 2, parentTaskID: "n/1.2/3.4", traceparent: someTraceparent}, {resultKey: retainedKey{1, 2}}, {resultKey: retainedKey{1}, acceptsReceipt: true, holes: "holes"}, {timeLeft: 1, depth: 1, parentTaskID: "p", resultKey: retainedKey{3}, argRef: retainedRef{"node", retainedKey{4}}}} {
		got, args, err := openEnvelope(append(e.append(nil), "args"...))
		if err != nil || got != e || string(args) != "args" {
			t.Errorf("%+v became %+v, %q, %v", e, got, args, err)
		}
	}
}

// TestEnvelopesOfReleases: those of the first release are read and still written; what a later one appends is skipped, and a later
// format is refused with what to do.
func TestEnvelopesOfReleases(t *testing.T) {
	e := envelope{timeLeft: time.Second, depth: 3, parentTaskID: "n/1.2/3.4"}
	const first = "\x03\x80\x94\xeb\xdc\x03\x03\x09n/1.2/3.4"
	if got := string(e.append(nil)); got != first {
		t.Errorf("%q is written, and the first release reads %q", got, first)
	}
	later := "\x07" + first[1:] + "\x05later"
	for _, text := range []string{first, later} {
		if got, args, err := openEnvelope([]byte(text + "args")); err != nil || got != e || string(args) != "args" {
			t.Errorf("%q is read as %+v, %q, %v", text, got, args, err)
		}
	}
	const ticket = "0123456789abcdef"
	for text, want := range map[string]envelope{
		"\x04\x10" + ticket:                   {resultKey: retainedKey([]byte(ticket))},
		"\x04\x11" + ticket + "\x01":          {resultKey: retainedKey([]byte(ticket)), acceptsReceipt: true},
		"\x14\x11" + ticket + "\x01\x05holes": {resultKey: retainedKey([]byte(ticket)), acceptsReceipt: true, holes: "holes"},
	} {
		if got, _, err := openEnvelope([]byte(text)); err != nil || got != want || string(want.append(nil)) != text {
			t.Errorf("%q is read as %+v, %v, and written as %q", text, got, err, want.append(nil))
		}
	}
	if _, _, err := openEnvelope([]byte("\x23" + first[1:])); err == nil || !strings.Contains(err.Error(), "run the same release of filch") {
		t.Errorf("the next format: %v", err)
	}
}

// TestTraceparentPassesThroughARelease: a node of the first release has both for the parent's ID, and gives its child's number behind it.
func TestTraceparentPassesThroughARelease(t *testing.T) {
	from := envelope{depth: 4, parentTaskID: "n/1.2/3.4 " + someTraceparent + ".17"}
	want := envelope{depth: 4, parentTaskID: "n/1.2/3.4.17", traceparent: someTraceparent}
	if got, _, err := openEnvelope(from.append(nil)); err != nil || got != want {
		t.Errorf("%+v, %v", got, err)
	}
}

// FuzzOpenEnvelope: whatever comes is read as something that append writes, or refused.
func FuzzOpenEnvelope(f *testing.F) {
	f.Add([]byte{})
	f.Add((&envelope{timeLeft: time.Hour, depth: 2, parentTaskID: "p"}).append(nil))
	f.Add((&envelope{depth: 2, parentTaskID: "p", traceparent: someTraceparent}).append(nil))
	f.Add([]byte{3, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		e, args, err := openEnvelope(b)
		if err != nil {
			return
		}
		if e.timeLeft < 0 || e.depth < 0 || e.depth > MaxNesting || len(e.parentTaskID) > maxParentIDLen {
			t.Fatalf("%+v", e)
		}
		again, rest, err := openEnvelope(append(e.append(nil), args...))
		if err != nil || again != e && e.depth > 0 || !bytes.Equal(rest, args) {
			t.Fatalf("%+v became %+v, %v", e, again, err)
		}
	})
}

// FuzzHoles checks that holes from another node are decoded and filled, or rejected, without a panic.
func FuzzHoles(f *testing.F) {
	for _, path := range [][]int{{0, 1}, {0, 2}, {1, 0}, {1}, {2}, {}} {
		f.Add(encodeHoles([]argumentHole{{location: retainedRef{"node", retainedKey{1}}, function: "f@v1", path: path}}))
	}
	f.Fuzz(func(t *testing.T, encoded string) {
		holes, err := decodeHoles(encoded)
		if again, _ := decodeHoles(encodeHoles(holes)); err == nil && !reflect.DeepEqual(holes, again) {
			t.Fatalf("%+v became %+v", holes, again)
		}
		for _, h := range holes {
			argument := Pair[[]int, time.Time]{First: make([]int, 2)}
			if err := h.fill(reflect.ValueOf(&argument).Elem(), 7); (err == nil) != slices.Contains(argument.First, 7) {
				t.Errorf("path %v gives %+v, %v", h.path, argument, err)
			}
		}
	})
}

// TestSharedInputsCountOnce: the work at stake in a stencil grows with its number of calls, not with its number of paths.
func TestSharedInputsCountOnce(t *testing.T) {
	var total atomic.Int64
	var left, right workAtRisk
	for range 50 {
		both := left.plus(right)
		left, right = both.add(time.Millisecond, &total), both.add(time.Millisecond, &total)
	}
	if right.work != 100*time.Millisecond {
		t.Errorf("%v are at stake after 100 calls of 1ms", right.work)
	}
}

// TestAChildCostsOneAllocation, whatever else it does.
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

// TestNaNIsNoChange: an argument with a NaN differs from itself, and its function has not written to it.
func TestNaNIsNoChange(t *testing.T) {
	floats := call.MsgPack[[]float64]()
	d := &definition[[]float64, int]{codecs: codecs[[]float64, int]{floats, call.MsgPack[int]()}}
	d.fn = func(_ context.Context, in []float64) (int, error) { return len(in), nil }
	if n, err := d.callWithCodecRoundTrip(t.Context(), nil, []float64{1, math.NaN()}); n != 2 || err != nil {
		t.Errorf("%d, %v", n, err)
	}
	d.fn = func(_ context.Context, in []float64) (int, error) { in[0] = 5; return 0, nil }
	if _, err := d.callWithCodecRoundTrip(t.Context(), nil, []float64{1, 2}); err == nil {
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
	lists := call.MsgPack[*list]()
	d := &definition[*list, *list]{codecs: codecs[*list, *list]{lists, lists}}
	var got *list
	d.fn = func(_ context.Context, in *list) (*list, error) { got = in; return nil, nil }
	if _, err := d.callWithCodecRoundTrip(t.Context(), nil, long); err != nil || got != long {
		t.Errorf("the function got its argument as it is: %v; %v", got == long, err)
	}
	d.fn = func(context.Context, *list) (*list, error) { return long, nil }
	if _, err := d.callWithCodecRoundTrip(t.Context(), nil, nil); call.KindOf(err) != call.BadResult || !errors.Is(err, call.ErrTooLarge) {
		t.Errorf("a result that is too large: %v", err)
	}

	text := call.MsgPack[string]()
	s := &definition[string, int]{codecs: codecs[string, int]{text, call.MsgPack[int]()}}
	s.fn = func(_ context.Context, in string) (int, error) { return len(in), nil }
	if n, err := s.callWithCodecRoundTrip(t.Context(), nil, strings.Repeat("x", home.MaxArgument+1)); n != home.MaxArgument+1 || err != nil {
		t.Errorf("%d, %v", n, err)
	}
}
