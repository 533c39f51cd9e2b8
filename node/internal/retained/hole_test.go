package retained

import (
	"reflect"
	"slices"
	"sync/atomic"
	"testing"
	"time"
)

// FuzzHoles checks that holes from another node are decoded and filled, or rejected, without a panic.
func FuzzHoles(f *testing.F) {
	for _, path := range [][]int{{0, 1}, {0, 2}, {1, 0}, {1}, {2}, {}} {
		f.Add(EncodeHoles([]Hole{{Location: Ref{"node", Key{1}}, Function: "f@v1", Path: path}}))
	}
	f.Fuzz(func(t *testing.T, encoded string) {
		holes, err := DecodeHoles(encoded)
		if again, _ := DecodeHoles(EncodeHoles(holes)); err == nil && !reflect.DeepEqual(holes, again) {
			t.Fatalf("%+v became %+v", holes, again)
		}
		for _, h := range holes {
			argument := struct {
				First  []int
				Second time.Time
			}{First: make([]int, 2)}
			if err := h.Fill(reflect.ValueOf(&argument).Elem(), 7); (err == nil) != slices.Contains(argument.First, 7) {
				t.Errorf("path %v gives %+v, %v", h.Path, argument, err)
			}
		}
	})
}

// TestSharedInputsCountOnce: the work at stake in a stencil grows with its number of calls, not with its number of paths.
func TestSharedInputsCountOnce(t *testing.T) {
	var total atomic.Int64
	var left, right WorkAtRisk
	for range 50 {
		both := left.Plus(right)
		left, right = both.Add(time.Millisecond, &total), both.Add(time.Millisecond, &total)
	}
	if right.Work != 100*time.Millisecond {
		t.Errorf("%v are at stake after 100 calls of 1ms", right.Work)
	}
}
