//go:build !stepper

package deque

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"unsafe"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// underRace reports whether the race detector is on.
var underRace bool

// A kid is a child in its frame.
type kid struct {
	Frame
	taken atomic.Int32
}

func newDeque() (*Deque, *Frame) {
	d, closed := new(Deque), new(Frame)
	d.Init(closed)
	return d, closed
}

// spawn puts a new frame at the end, as package exec does when the one there does not fit.
func (d *Deque) spawn() *kid {
	k := new(kid)
	k.Init()
	d.Place(&k.Frame)
	if d.Next++; d.Alarm != 0 {
		if spilt := d.Attend(); spilt != nil && spilt != &k.Frame {
			panic("another child has no room")
		}
	}
	return k
}

func TestOwnerTakesTheNewestThievesTheOldest(t *testing.T) {
	d, _ := newDeque()
	if d.Pop() != nil || d.Steal() != nil || !d.Idle() || d.Len() != 0 {
		t.Error("the new deque is not empty")
	}
	var kids []*kid
	for range 6 {
		kids = append(kids, d.spawn())
	}
	if d.Len() != 6 || d.Idle() {
		t.Errorf("Len is %d", d.Len())
	}
	for i := range 3 {
		if f := d.Steal(); f != &kids[i].Frame {
			t.Errorf("steal %d took another than the oldest", i)
		}
		if f := d.Pop(); f != &kids[5-i].Frame {
			t.Errorf("pop %d took another than the newest", i)
		}
	}
	if d.Pop() != nil || d.Steal() != nil || !d.Idle() {
		t.Error("not empty in the end")
	}
}

// TestFullDequeMakesRoom: stolen children leave their positions; without any, a child has no room.
func TestFullDequeMakesRoom(t *testing.T) {
	d, _ := newDeque()
	for i := range lastPosition {
		if k := d.spawn(); k.pos != int16(i) {
			t.Fatalf("child %d is at %d", i, k.pos)
		}
	}
	if k := d.spawn(); k.pos != posEvicted {
		t.Error("a full deque has room")
	}
	for range 10 {
		d.Steal()
	}
	for range 10 {
		if k := d.spawn(); k.pos < 0 {
			t.Error("no room, though children were stolen")
		}
	}
	if k := d.spawn(); k.pos != posEvicted {
		t.Error("there is more room than positions")
	}
}

// TestStress runs an owner and thieves at full speed. The stepper proves the algorithm; this test checks the
// stepper's assumption about compiler and processor.
func TestStress(t *testing.T) { stress(t, func(*Deque, int) {}) }

// TestStressWithoutMembarrier: the kernel refuses from some moment on, and the owner changes over.
func TestStressWithoutMembarrier(t *testing.T) {
	defer barrierState.failed.Store(barrierState.failed.Load())
	d := stress(t, func(d *Deque, done int) {
		if done == 1000 {
			barrierState.failed.Store(true)
			d.Idle() // as a thief that is sure to come by
		}
	})
	if !d.fenced {
		t.Error("the owner relies on thieves")
	}
}

func stress(t *testing.T, progress func(d *Deque, done int)) *Deque {
	n := 300_000
	if testing.Short() || underRace {
		n = 30_000
	}
	d, _ := newDeque()
	var taken atomic.Int64
	take := func(f *Frame) bool {
		if f == nil {
			return false
		}
		if (*kid)(unsafe.Pointer(f)).taken.Add(1) != 1 {
			t.Error("a child was taken twice")
		}
		taken.Add(1)
		return true
	}
	var over atomic.Bool
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			for !over.Load() {
				if !take(d.Steal()) {
					runtime.Gosched()
				}
			}
		})
	}
	for i := range n {
		progress(d, i)
		k := d.spawn()
		if k.pos == posEvicted {
			take(&k.Frame)
			continue
		}
		if i%3 == 0 {
			take(d.Pop())
			continue
		}
		// As Join: a plain store, and a plain load.
		if d.Next--; d.Open[uint8(d.Next)] == &k.Frame {
			take(&k.Frame)
		} else if d.Claim(&k.Frame) == Mine {
			take(&k.Frame)
		}
	}
	for take(d.Pop()) {
	}
	over.Store(true)
	wg.Wait()
	if int(taken.Load()) != n {
		t.Errorf("%d children of %d were taken", taken.Load(), n)
	}
	return d
}

// TestSpanStress runs an owner and thieves at a Span, which uses its bodies repeatedly.
func TestSpanStress(t *testing.T) {
	type counts [100]atomic.Int32
	laps := 20_000
	if testing.Short() || underRace {
		laps = 2_000
	}
	var s Span[counts]
	var bodies [2]counts
	var over atomic.Bool
	var taken atomic.Int64
	var wg sync.WaitGroup
	for range 3 {
		wg.Go(func() {
			for !over.Load() {
				body, lo, hi, _ := s.Steal()
				for i := lo; i < hi; i++ {
					body[i].Add(1)
				}
				taken.Add(hi - lo)
				if body == nil {
					runtime.Gosched()
				}
			}
		})
	}
	for lap := range laps {
		body := &bodies[lap%2]
		s.Open(body, 0, int64(len(body)))
		for range lap % 100 {
			if i, ok := s.Next(); ok {
				body[i].Add(1)
				taken.Add(1)
			}
		}
		_, lo, hi := s.Close()
		for i := lo; i < hi; i++ {
			body[i].Add(1)
		}
		taken.Add(hi - lo)
	}
	over.Store(true)
	wg.Wait()
	if want := int64(laps * len(bodies[0])); taken.Load() != want {
		t.Errorf("%d indices of %d were taken", taken.Load(), want)
	}
	for i := range bodies[0] {
		if a, b := bodies[0][i].Load(), bodies[1][i].Load(); int(a+b) != laps {
			t.Errorf("index %d was taken %d times, not %d", i, a+b, laps)
		}
	}
}

func TestSpanStealsHalfUpToABound(t *testing.T) {
	var s Span[int]
	if body, _, _, _ := s.Steal(); body != nil || !s.Empty() {
		t.Error("the zero Span is not empty")
	}
	x := 1
	s.Open(&x, 1000, 1000+MaxSpan)
	if body, lo, hi, _ := s.Steal(); body != &x || hi != 1000+MaxSpan || hi-lo != MaxSpanSteal {
		t.Errorf("stole %d to %d of %v", lo, hi, body)
	}
	s.Close()
	s.Open(&x, -5, 0)
	for _, want := range []int64{3, 1, 1} {
		if _, lo, hi, _ := s.Steal(); hi-lo != want {
			t.Errorf("stole %d, want %d", hi-lo, want)
		}
	}
	if _, ok := s.Next(); ok {
		t.Error("there is more than five")
	}
}

func BenchmarkSpanNext(b *testing.B) {
	var s Span[int]
	x := 1
	for b.Loop() {
		if _, ok := s.Next(); !ok {
			s.Open(&x, 0, MaxSpan)
		}
	}
}
