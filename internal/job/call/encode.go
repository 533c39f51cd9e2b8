package call

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"time"

	"github.com/filchsched/filch/internal/base/pack"
)

// The exact form is the second encoding of values. The msgpack form, MsgPack, loses information for some types: a time
// loses its zone, a number in an any loses its type, and a struct that embeds time.Time loses all its other fields.
// Functions with such types (see Unchanged) use Exact, so that they see identical values on every node. The exact form
// encodes values as follows:
//
//	nil, bool, numbers, strings, bytes  as in MessagePack, each in the type that the reader expects
//	slice, array, map                   array, map
//	struct                              a map of all fields by name; unexported names start with a dot, and
//	                                    embedded fields are not inlined
//	pointer                             nil or the element; [element] if the element can itself be nil
//	any, other interfaces               nil, bool, int, float64, string, map[string]any, or [type, value] (types.go)
//	time                                [seconds, nanoseconds], plus offset, zone name and location name unless in UTC
//	error                               text, [type, value], or {text: known errors that it matches} (exacterror.go)
//
// A type with EncodeMsgpack or MarshalMsgpack is encoded by that method. Other methods (GobEncode, MarshalBinary,
// MarshalText) are used only if the type's fields are not sufficient, because such methods are often meant for human
// readers or are promoted from an embedded field.
//
// A struct without exported fields is called opaque. It is encoded by its own methods if it has any, and otherwise
// by its fields. An opaque struct from the standard library without such methods, such as a mutex, can be sent only
// while it is zero. Channels and functions can be sent only as nil, and so can an interface value of a type that the
// reader could not look up. In every other case the encoder returns an error that wraps ErrStays, and the call runs in
// its own process, so no value ever arrives changed.
//
// Extending the msgpack form was rejected. Stored calls must keep their meaning, and that form
// has no room for the type of a number.

// ErrStays is wrapped by the error for a value that is meaningful only in its own process.
var ErrStays = errors.New("the value cannot be sent to another process")

func unsendableError(format string, args ...any) error {
	return &ValueError{What: fmt.Sprintf(format, args...), Err: ErrStays}
}

// maxExactDepth is the maximum nesting of containers for the Exact codec. It exceeds MaxDepth because an interface
// takes up to two levels, where the MsgPack codec takes one.
const maxExactDepth = 4 * MaxDepth

// An encoder appends values to buf. depth and memoryToDecode mirror the counts that the decoder will make.
type encoder struct {
	buf            []byte
	startOffset    int
	depth          int
	pointerDepth   int // nesting of pointers for the MsgPack codec, which writes no container for them
	memoryToDecode int
	form           *encodingForm
	types          *Types // types allowed in interfaces; used only by the Exact codec
	keepIntWidth   bool   // integers keep the width of their type
	sortMaps       bool   // the entries of maps are sorted; see Canonical
}

func (e *encoder) checkSize() error {
	if len(e.buf)-e.startOffset > MaxValue {
		return tooLargeError("more than %d bytes", MaxValue)
	}
	return nil
}

// enterContainer begins an array of n elements or a map of n pairs. The caller must decrement depth after writing them.
func (e *encoder) enterContainer(k pack.Kind, n int) error {
	if e.depth >= e.form.maxDepth {
		return tooDeepError(e.form.maxDepth)
	}
	if n > math.MaxInt32/4 {
		return tooLargeError("%d elements", n)
	}
	e.depth++
	e.buf = pack.AppendHead(e.buf, k, n)
	return e.checkSize()
}

// sampledElements is the number of elements from which the encoded length of a longer slice is estimated.
const sampledElements = 64

// reserve makes room for n elements of the given size, so that the buffer of a long slice is not copied many times.
func (e *encoder) reserve(n, size int) {
	e.buf = slices.Grow(e.buf, min(n, MaxValue/size)*size)
}

func (e *encoder) writeNil() { e.buf = pack.AppendNil(e.buf) }

func (e *encoder) writeString(s string) error {
	e.buf = pack.AppendString(e.buf, s)
	return e.checkSize()
}

func (e *encoder) writeBytes(b []byte) error {
	e.buf = pack.AppendBytes(e.buf, b)
	return e.checkSize()
}

func encodeBool(e *encoder, v reflect.Value) error {
	e.buf = pack.AppendBool(e.buf, v.Bool())
	return nil
}

func encodeInt(e *encoder, v reflect.Value) error {
	if e.keepIntWidth && v.Kind() != reflect.Int {
		e.buf = pack.AppendWide(e.buf, pack.Int, int(v.Type().Size()), uint64(v.Int()))
	} else {
		e.buf = pack.AppendInt(e.buf, v.Int())
	}
	return nil
}

func encodeUint(e *encoder, v reflect.Value) error {
	if e.keepIntWidth && v.Kind() != reflect.Uint {
		e.buf = pack.AppendWide(e.buf, pack.Uint, int(v.Type().Size()), v.Uint())
	} else {
		e.buf = pack.AppendUint(e.buf, v.Uint())
	}
	return nil
}

func encodeFloat(e *encoder, v reflect.Value) error {
	if v.Kind() == reflect.Float32 {
		e.buf = pack.AppendWide(e.buf, pack.Float32, 4, uint64(math.Float32bits(float32(v.Float()))))
	} else {
		e.buf = pack.AppendWide(e.buf, pack.Float64, 8, math.Float64bits(v.Float()))
	}
	return nil
}

func encodeComplex(e *encoder, v reflect.Value) error {
	c := v.Complex()
	e.buf = binary.BigEndian.AppendUint64(pack.AppendHead(e.buf, pack.Bytes, 16), math.Float64bits(real(c)))
	e.buf = binary.BigEndian.AppendUint64(e.buf, math.Float64bits(imag(c)))
	return nil
}

func encodeString(e *encoder, v reflect.Value) error { return e.writeString(v.String()) }

// encodeBytes encodes a slice or array of bytes.
func encodeBytes(e *encoder, v reflect.Value) error { return e.writeBytes(v.Bytes()) }

// encodeErrorText writes the text of an error, for the MsgPack codec.
func encodeErrorText(e *encoder, v reflect.Value) error {
	if v.IsNil() {
		e.writeNil()
		return nil
	}
	return e.writeString(v.Interface().(error).Error())
}

// encodeTime writes a time as MessagePack's timestamp extension, for the MsgPack codec.
func encodeTime(e *encoder, v reflect.Value) error {
	t := addressable(v).Addr().Interface().(*time.Time)
	seconds, nanos := uint64(t.Unix()), uint64(t.Nanosecond())
	switch both := nanos<<34 | seconds; {
	case seconds>>34 != 0:
		e.buf = binary.BigEndian.AppendUint32(append(e.buf, 0xc7, 12, 0xff), uint32(nanos))
		e.buf = binary.BigEndian.AppendUint64(e.buf, seconds)
	case both>>32 != 0:
		e.buf = binary.BigEndian.AppendUint64(append(e.buf, 0xd7, 0xff), both)
	default:
		e.buf = binary.BigEndian.AppendUint32(append(e.buf, 0xd6, 0xff), uint32(both))
	}
	return nil
}

// encodeAny writes the value in an interface without its type, for the MsgPack codec.
func encodeAny(e *encoder, v reflect.Value) error {
	if v.IsNil() {
		e.writeNil()
		return nil
	}
	return e.writeDynamicValue(v.Elem())
}

// writeDynamicValue encodes a value taken from an interface. Such a value is not addressable, so structs and arrays are
// copied first.
func (e *encoder) writeDynamicValue(v reflect.Value) error {
	if k := v.Kind(); k == reflect.Struct || k == reflect.Array {
		v = addressable(v)
	}
	return e.form.planOf(v.Type()).encode(e, v)
}
