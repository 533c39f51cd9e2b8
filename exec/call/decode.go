package call

import (
	"fmt"
	"reflect"

	"github.com/filchsched/filch/exec/pack"
)

// This package uses vmihailenco/msgpack only for types that encode or decode themselves through its interfaces. That
// library's decoder crashes on false lengths and on deep nesting, silently truncates numbers, can decode 100 KB to 51
// MB, panics on a nil in place of a time, and leaks a goroutine for each embedded pointer. Its encoder crashes on a
// cycle.

// A decoder reads values from b, starting at the offset at.
type decoder struct {
	b      []byte
	at     int
	depth  int    // number of containers currently entered
	deeper int    // levels of nesting allowed beyond MaxDepth
	left   int    // bytes of memory that may still be allocated
	types  *Types // types allowed in interfaces; exact form only
}

// head returns the header of the next value without consuming it. It checks that the remaining input is long enough for
// the lengths that the header declares.
func (d *decoder) head() (pack.Head, error) {
	h := pack.HeadOf(d.b[d.at:])
	rest := len(d.b) - d.at - h.N
	if h.N == 0 || h.Skip > rest || h.Elements > rest {
		return pack.Head{}, malformed(fmt.Sprintf("malformed or cut off at byte %d of %d", d.at, len(d.b)))
	}
	return h, nil
}

// null consumes the next value if it is nil, and reports whether it did.
func (d *decoder) null() bool {
	if d.at < len(d.b) && d.b[d.at] == 0xc0 {
		d.at++
		return true
	}
	return false
}

// charge deducts n elements of the given size from the memory budget.
func (d *decoder) charge(n, size int) error {
	if size > 0 && n > d.left/size {
		return tooLarge("%d elements of %d bytes each exceed the memory limit for a %d-byte encoding, which is %d bytes", n, size, len(d.b), perByte*len(d.b)+headroom)
	}
	d.left -= n * size
	return nil
}

// enter reads the header of an array or map. ok is false if the value is nil. Otherwise the caller must decrement depth
// after reading the elements.
func (d *decoder) enter(want pack.Kind) (n int, ok bool, err error) {
	h, err := d.head()
	if err != nil {
		return 0, false, err
	}
	switch {
	case h.Kind == pack.Nil:
		d.at += h.N
		return 0, false, nil
	case h.Kind != want:
		return 0, false, wrongType("%v where %v is needed", h.Kind, want)
	case d.depth >= MaxDepth+d.deeper:
		return 0, false, tooDeep(MaxDepth + d.deeper)
	}
	d.at += h.N
	d.depth++
	return h.Elements, true, nil
}

// elements decodes the first n elements of v and leaves the container.
func (d *decoder) elements(v reflect.Value, n int, elem *plan) error {
	for i := range n {
		if err := elem.decode(d, v.Index(i)); err != nil {
			return under(stepTo(i), err)
		}
	}
	d.depth--
	return nil
}

// decodeSlice returns the decoder of a slice type.
func decodeSlice(t reflect.Type, elem *plan) func(*decoder, reflect.Value) error {
	size := int(t.Elem().Size())
	return func(d *decoder, v reflect.Value) error {
		n, ok, err := d.enter(pack.Array)
		if err != nil || !ok {
			return err
		}
		if err := d.charge(n, size); err != nil {
			return err
		}
		v.Set(reflect.MakeSlice(t, n, n))
		return d.elements(v, n, elem)
	}
}

// decodeArray returns the decoder of an array type. least is the minimum number of elements that the input must have.
func decodeArray(t reflect.Type, elem *plan, least int) func(*decoder, reflect.Value) error {
	return func(d *decoder, v reflect.Value) error {
		n, ok, err := d.enter(pack.Array)
		if err != nil || !ok {
			return err
		}
		if n < least || n > v.Len() {
			return wrongType("%d elements where %s has room for %d", n, t, v.Len())
		}
		return d.elements(v, n, elem)
	}
}

// decodeMap returns the decoder of a map type.
func decodeMap(t reflect.Type, key, elem *plan) func(*decoder, reflect.Value) error {
	kt, et := t.Key(), t.Elem()
	size := int(kt.Size() + et.Size() + 1) // a map keeps a byte per slot
	return func(d *decoder, v reflect.Value) error {
		n, ok, err := d.enter(pack.Map)
		if err != nil || !ok {
			return err
		}
		n /= 2
		if err := d.charge(1, mapSize+n*size); err != nil {
			return err
		}
		v.Set(reflect.MakeMapWithSize(t, n))
		for range n {
			k, e := reflect.New(kt).Elem(), reflect.New(et).Elem()
			if err := key.decode(d, k); err != nil {
				return under("[key]", err)
			}
			if !k.Comparable() {
				return wrongType("a map key is not comparable")
			}
			if err := elem.decode(d, e); err != nil {
				return under(keyStep(k), err)
			}
			v.SetMapIndex(k, e)
		}
		d.depth--
		return nil
	}
}

// mapSize is the memory used by an empty map, in bytes.
const mapSize = 48

func keyStep(k reflect.Value) string {
	if k.Kind() == reflect.String {
		return quoted(k.String())
	}
	return "[…]"
}

// skip skips one well-formed value of any type.
func (d *decoder) skip() error {
	h, err := d.head()
	if err != nil {
		return err
	}
	if h.Kind == pack.Ext {
		if _, err := timeOf(d.b[d.at+h.N : d.at+h.N+h.Skip]); err != nil {
			return err
		}
	}
	d.at += h.N + h.Skip
	if h.Elements == 0 {
		return nil
	}
	if d.depth >= MaxDepth+d.deeper {
		return tooDeep(MaxDepth + d.deeper)
	}
	d.depth++
	for range h.Elements {
		if err := d.skip(); err != nil {
			return err
		}
	}
	d.depth--
	return nil
}

// take consumes the header and payload of the next value. For a container it consumes only the header.
func (d *decoder) take() (h pack.Head, body []byte, err error) {
	if h, err = d.head(); err != nil {
		return h, nil, err
	}
	end := d.at + h.N + h.Skip
	body = d.b[d.at+h.N : end]
	if h.Skip == 0 && h.Kind <= pack.Uint {
		body = d.b[d.at:end] // a small number is stored in its header
	}
	d.at = end
	return h, body, nil
}

// exactly enters an array, which must have exactly n elements.
func (d *decoder) exactly(n int) error {
	got, _, err := d.enter(pack.Array)
	if err == nil && got != n {
		err = wrongType("%d elements where %d are needed", got, n)
	}
	return err
}

// end returns an error if any input remains.
func (d *decoder) end() error {
	if d.at != len(d.b) {
		return malformed(fmt.Sprintf("%d extra bytes after the value", len(d.b)-d.at))
	}
	return nil
}
