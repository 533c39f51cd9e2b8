package node

import (
	"encoding/binary"
	"fmt"
	"reflect"
)

// A hole is a part of an argument that is not sent with the call, because it is a result that some node retains. The
// argument has a zero value in its place, and the node that runs the call fills it in.
//
// Holes are encoded one after the other. Each consists of the retaining node's peer ID, the function, the key and the
// path. The first three are preceded by their length and the path by its number of indices. All numbers are uvarints.
type argumentHole struct {
	location retainedRef
	function string // the name and version of the function that returned the result
	path     []int  // the indices of the slice elements and Pair fields that lead from the argument to the part

	// The following fields stay on the caller's node.
	size          int64 // the size of the encoded result in bytes
	callerHasCopy bool  // the caller's node has the result too
}

func encodeHoles(holes []argumentHole) string {
	var b []byte
	for _, h := range holes {
		for _, text := range []string{h.location.node, h.function, string(h.location.key[:])} {
			b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
		}
		b = binary.AppendUvarint(b, uint64(len(h.path)))
		for _, i := range h.path {
			b = binary.AppendUvarint(b, uint64(i))
		}
	}
	return string(b)
}

func decodeHoles(encoded string) (holes []argumentHole, err error) {
	b := []byte(encoded)
	number := func(most int) int {
		v, n := binary.Uvarint(b)
		if n <= 0 || v > uint64(most) {
			err = errBadEnvelope
			return 0
		}
		b = b[n:]
		return int(v)
	}
	text := func() string {
		n := number(len(b))
		if n > len(b) {
			err = errBadEnvelope
			return ""
		}
		s := string(b[:n])
		b = b[n:]
		return s
	}
	for len(b) > 0 {
		var h argumentHole
		h.location.node, h.function = text(), text()
		key := text()
		for n := number(len(b)); n > 0 && err == nil; n-- {
			h.path = append(h.path, number(1<<31-1))
		}
		if err != nil || len(key) != len(h.location.key) {
			return nil, errBadEnvelope
		}
		copy(h.location.key[:], key)
		holes = append(holes, h)
	}
	return holes, nil
}

// fill sets the part of an argument that the hole's path leads to. The path comes from another node and may be invalid.
func (h *argumentHole) fill(argument reflect.Value, part any) error {
	v := argument
	for _, i := range h.path {
		switch {
		case v.Kind() == reflect.Slice && i < v.Len():
			v = v.Index(i)
		case v.Kind() == reflect.Struct && i < v.NumField() && v.Field(i).CanSet():
			v = v.Field(i)
		default:
			return fmt.Errorf("an argument of type %v has no part %v", argument.Type(), h.path)
		}
	}
	switch {
	case part == nil && v.Kind() == reflect.Interface:
		v.SetZero()
	case part == nil || !reflect.TypeOf(part).AssignableTo(v.Type()):
		return fmt.Errorf("%s returned a %T, but the argument needs a %v", clipForError(h.function), part, v.Type())
	default:
		v.Set(reflect.ValueOf(part))
	}
	return nil
}

// nodeWithMostBytes returns the node that has most of an argument's bytes. holes lists the parts that nodes retain.
// self is the caller's node, and local is the size of the remaining parts, which it has.
func nodeWithMostBytes(self string, local int64, holes []argumentHole) string {
	bytes := map[string]int64{self: local}
	for _, h := range holes {
		bytes[h.location.node] += h.size
		if h.callerHasCopy {
			bytes[self] += h.size
		}
	}
	best := self
	for _, h := range holes {
		if bytes[h.location.node] > bytes[best] {
			best = h.location.node
		}
	}
	return best
}
