package call

import (
	"reflect"
	"sync"
)

// A Finder finds all values of one type within other values, by searching fields, slices, arrays, maps, pointers and
// interfaces. It is safe for concurrent use.
type Finder struct {
	part reflect.Type
	may  sync.Map // reflect.Type to bool: whether values of the type can contain a part
}

// NewFinder returns a Finder for values of type part, or nil if none of types contains part. Only static types are
// considered, so a part that occurs only inside interfaces must be mentioned by one of types.
func NewFinder(part reflect.Type, types ...reflect.Type) *Finder {
	for _, t := range types {
		if anyPart(t, make(map[reflect.Type]bool), func(t reflect.Type) bool { return t == part }) {
			return &Finder{part: part}
		}
	}
	return nil
}

// Each calls found for every value of the Finder's type within v, down to MaxDepth levels. A nil Finder finds nothing.
func (f *Finder) Each(v any, found func(reflect.Value)) {
	if f != nil && v != nil {
		f.each(reflect.ValueOf(v), MaxDepth, found)
	}
}

// each searches v. It returns false, which ends the search, if v is nested deeper than depth, as a cyclic value is.
func (f *Finder) each(v reflect.Value, depth int, found func(reflect.Value)) bool {
	if !v.IsValid() || !f.holds(v.Type()) {
		return true
	}
	if v.Type() == f.part {
		found(v)
		return true
	}
	if depth--; depth < 0 {
		return false
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return f.each(v.Elem(), depth, found)
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			if !f.each(v.Index(i), depth, found) {
				return false
			}
		}
	case reflect.Map:
		for all := v.MapRange(); all.Next(); {
			if !f.each(all.Key(), depth, found) || !f.each(all.Value(), depth, found) {
				return false
			}
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if !f.each(v.Field(i), depth, found) {
				return false
			}
		}
	}
	return true
}

func (f *Finder) holds(t reflect.Type) bool {
	if may, known := f.may.Load(t); known {
		return may.(bool)
	}
	may := anyPart(t, make(map[reflect.Type]bool), func(t reflect.Type) bool { return t == f.part || t.Kind() == reflect.Interface })
	f.may.Store(t, may)
	return may
}

// Contains reports whether match returns true for t or for any type within t that would be encoded.
func Contains(t reflect.Type, match func(reflect.Type) bool) bool {
	return anyPart(t, make(map[reflect.Type]bool), match)
}
