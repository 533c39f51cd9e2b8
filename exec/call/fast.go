package call

import (
	"math"
	"reflect"

	"github.com/filchsched/filch/exec/pack"
)

// A scalar is the codec of a type that needs neither an encoder nor a plan.
type scalar[T any] struct {
	append func([]byte, T) []byte
	decode func(*decoder) (T, error)
}

func scalarCodec[T any]() (Codec[T], bool) {
	var c any
	switch any(*new(T)).(type) {
	case []byte:
		c = scalar[[]byte]{pack.AppendBytes, (*decoder).bytes}
	case string:
		c = scalar[string]{pack.AppendString, (*decoder).text}
	case int:
		c = scalar[int]{appendInt[int], integerOf[int]}
	case int64:
		c = scalar[int64]{appendInt[int64], integerOf[int64]}
	case int32:
		c = scalar[int32]{appendInt[int32], integerOf[int32]}
	case uint64:
		c = scalar[uint64]{pack.AppendUint, integerOf[uint64]}
	case float64:
		c = scalar[float64]{func(b []byte, v float64) []byte {
			return pack.AppendWide(b, pack.Float64, 8, math.Float64bits(v))
		}, (*decoder).float64}
	case struct{}:
		c = scalar[struct{}]{func(b []byte, _ struct{}) []byte { return pack.AppendHead(b, pack.Map, 0) }, (*decoder).nothing}
	}
	codec, ok := c.(Codec[T])
	return codec, ok
}

func (c scalar[T]) Append(b []byte, v T) ([]byte, error) {
	out := c.append(b, v)
	if n := len(out) - len(b); n > MaxValue {
		return b, tooLarge("%d bytes, more than %d", n, MaxValue)
	}
	return out, nil
}

func (c scalar[T]) Decode(b []byte) (v T, err error) {
	if len(b) > MaxValue {
		return v, tooLarge("%d bytes, more than %d", len(b), MaxValue)
	}
	d := decoder{b: b}
	if v, err = c.decode(&d); err != nil {
		return v, err
	}
	return v, d.end()
}

func appendInt[T int | int32 | int64](b []byte, v T) []byte { return pack.AppendInt(b, int64(v)) }

func integerOf[T int | int32 | int64 | uint64](d *decoder) (T, error) {
	n, err := d.integer()
	v := T(n.bits)
	if err == nil && (uint64(v) != n.bits || (v < 0) != n.negative) {
		return 0, n.tooBig(reflect.TypeFor[T]().String())
	}
	return v, err
}

// nothing decodes an empty struct. It skips any fields, since a later version of the type may have some.
func (d *decoder) nothing() (struct{}, error) {
	n, _, err := d.enter(pack.Map)
	for i := 0; i < n && err == nil; i++ {
		err = d.skip()
	}
	return struct{}{}, err
}
