package deque

// MaxSpan is the most indices that a Span holds: its ends are 16 bits each.
const MaxSpan = 1<<16 - 1

// MaxSpanSteal is the most indices that one Steal takes from a Span. With more, a few thieves would leave the owning
// goroutine without work.
const MaxSpanSteal = 32

// A Span is a range of indices into a value of type T, called its body. The goroutine that owns the Span takes single
// indices from the low end, and thieves take half of the rest from the high end. Only one goroutine, the owner, may
// call Open, Next and Close. Any goroutine may call Steal and Empty. The zero Span is empty.
//
// Both ends and a generation share one word, so each take is one atomic instruction, and a slow thief cannot mistake a
// new range for the range that it read earlier:
//
//	word = generation (32 bits) | hi (16) | lo (16), relative to base
//
// The Span never reads the body.
type Span[T any] struct {
	word atomicUint64
	body atomicPointer[T] // the value that the indices refer to; written before word, while the Span is empty
	base atomicInt64      // added to the ends in word; written before word, while the Span is empty
}

const (
	spanBits    = 16
	spanEndMask = 1<<spanBits - 1
)

func packSpan(generation, hi, lo uint64) uint64 {
	return generation<<(2*spanBits) | hi<<spanBits | lo
}

func unpackSpan(w uint64) (generation, hi, lo uint64) {
	return w >> (2 * spanBits), w >> spanBits & spanEndMask, w & spanEndMask
}

// Open publishes the indices from lo up to, not including, hi; at most MaxSpan.
// The Span must be empty.
func (s *Span[T]) Open(body *T, lo, hi int64) {
	generation, _, _ := unpackSpan(s.word.Load())
	s.body.Store(body)
	s.base.Store(lo)
	s.word.Store(packSpan(generation+1, uint64(hi-lo), 0))
}

// Next takes the lowest index, or reports that there is none left.
func (s *Span[T]) Next() (i int64, ok bool) {
	for {
		w := s.word.Load()
		generation, hi, lo := unpackSpan(w)
		if lo >= hi {
			return 0, false
		}
		if s.word.CompareAndSwap(w, packSpan(generation, hi, lo+1)) {
			return s.base.Load() + int64(lo), true
		}
	}
}

// Close empties the Span and returns its remaining indices [lo, hi). It drops the Span's reference to the body, which
// may be large.
func (s *Span[T]) Close() (body *T, lo, hi int64) {
	for {
		w := s.word.Load()
		generation, end, begin := unpackSpan(w)
		if s.word.CompareAndSwap(w, packSpan(generation, 0, 0)) {
			body, base := s.body.Load(), s.base.Load()
			s.body.Store(nil)
			return body, base + int64(begin), base + int64(end)
		}
	}
}

// Steal takes half of the remaining indices, rounded up and at most MaxSpanSteal, and returns them as the range [lo,
// hi) of body. body is nil if the Span was empty, or if Steal lost a race with another call, in which case retry is
// true.
func (s *Span[T]) Steal() (body *T, lo, hi int64, retry bool) {
	w := s.word.Load()
	generation, end, begin := unpackSpan(w)
	if begin >= end {
		return nil, 0, 0, false
	}
	body, base := s.body.Load(), s.base.Load()
	n := min((end-begin+1)/2, MaxSpanSteal)
	if !s.word.CompareAndSwap(w, packSpan(generation, end-n, begin)) {
		return nil, 0, 0, true
	}
	// The word was unchanged, so body and base belong to it: they change only while the Span is empty.
	return body, base + int64(end-n), base + int64(end), false
}

// Empty reports whether there was nothing to steal at some moment of the call.
func (s *Span[T]) Empty() bool {
	_, hi, lo := unpackSpan(s.word.Load())
	return lo >= hi
}
