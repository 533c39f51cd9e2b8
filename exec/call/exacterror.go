package call

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"reflect"

	"github.com/filchsched/filch/exec/pack"
)

// This file encodes errors inside values, preserving their text and their behaviour under errors.Is and errors.As. An
// error of a registered type (see Types) is sent whole. Any other error is sent as its text, plus the numbers of the
// known errors that it matches. Known errors are sentinel variables, of which each process has its own copy.

var knownErrors = []error{ // append only: the indices are part of the wire format
	io.EOF, io.ErrUnexpectedEOF, io.ErrClosedPipe, context.Canceled, context.DeadlineExceeded,
	fs.ErrInvalid, fs.ErrPermission, fs.ErrExist, fs.ErrNotExist, fs.ErrClosed, os.ErrDeadlineExceeded, errors.ErrUnsupported,
	ErrGone,
}

// ErrGone is the error for a call with an argument that was stored on another node and is no longer available.
var ErrGone = errors.New("the call's argument was stored on another node, which no longer has it")

// A known is a sentinel error and the number that identifies it on the wire. knownErrors are numbered from 0, and the
// program's errors from programErrors or programPointers.
type known struct {
	number int
	err    error
}

const (
	programErrors   = 1 << 10
	programPointers = 1 << 20
)

func numbered(from int, errs []error) (all []known) {
	for i, err := range errs {
		all = append(all, known{from + i, err})
	}
	return all
}

// A farError stands in for an error from another process.
type farError struct {
	text string
	is   []error
}

func (e *farError) Error() string   { return e.text }
func (e *farError) Unwrap() []error { return e.is }

func encodeExactError(e *encoder, v reflect.Value) error {
	if v.IsNil() {
		e.null()
		return nil
	}
	err := v.Interface().(error)
	is := e.types.errorsIn(err)
	if len(is) == 1 && is[0] < 0 {
		e.b = pack.AppendHead(e.b, pack.Map, 1)
		return cmp.Or(e.text(err.Error()), e.number(-1-is[0]))
	}
	if c := v.Elem(); e.types.nameOf(c.Type()) != "" {
		before := *e
		if e.typed(c) == nil {
			return nil
		}
		*e = before // the error cannot be sent whole, so fall back to its text
	}
	if len(is) == 0 {
		return e.text(err.Error())
	}
	e.b = pack.AppendHead(e.b, pack.Map, 1)
	if err := e.text(err.Error()); err != nil {
		return err
	}
	e.b = pack.AppendHead(e.b, pack.Array, len(is))
	for _, i := range is {
		_ = e.number(i)
	}
	return nil
}

func (e *encoder) number(n int) error {
	e.b = pack.AppendInt(e.b, int64(n))
	return nil
}

// errorsIn returns the numbers of the known errors that err matches. If err is itself known error n, it returns only
// -1-n.
func (s *Types) errorsIn(err error) (is []int) {
	for _, k := range s.known {
		if k.number >= programPointers {
			continue // sent by value, for compatibility with earlier releases
		}
		if reflect.TypeOf(err).Comparable() && err == k.err {
			return []int{-1 - k.number}
		}
		if errors.Is(err, k.err) {
			is = append(is, k.number)
		}
	}
	return is
}

func decodeExactError(d *decoder, v reflect.Value) error {
	h, err := d.head()
	if err != nil {
		return err
	}
	switch h.Kind {
	case pack.Array:
		x, err := d.typed()
		if err != nil {
			return err
		}
		if !x.Type().Implements(errorType) {
			return wrongType("a %s where an error is needed", x.Type())
		}
		v.Set(x)
		return nil
	case pack.Map:
		return d.knownError(v)
	}
	return decodeError(d, v)
}

// knownError decodes either a single known error, or a text together with the known errors that it matches.
func (d *decoder) knownError(v reflect.Value) error {
	n, _, err := d.enter(pack.Map)
	if err == nil && n != 2 {
		err = wrongType("%d elements where the text of an error is needed", n)
	}
	if err != nil {
		return err
	}
	text, err := d.octets("the text of an error")
	if err != nil {
		return err
	}
	if h, err := d.head(); err != nil || h.Kind != pack.Array {
		d.depth--
		known, err := d.known()
		if err == nil {
			v.Set(reflect.ValueOf(known))
		}
		return err
	}
	n, _, err = d.enter(pack.Array)
	if err != nil {
		return err
	}
	far := &farError{text: string(text)}
	for range n {
		known, err := d.known()
		if err != nil {
			return err
		}
		far.is = append(far.is, known)
	}
	d.depth -= 2
	v.Set(reflect.ValueOf(far))
	return nil
}

func (d *decoder) known() (error, error) {
	n, err := d.integer()
	if err != nil {
		return nil, err
	}
	for _, k := range d.types.known {
		if uint64(k.number) == n.bits {
			return k.err, nil
		}
	}
	return nil, wrongType("the error value is not registered in this program")
}
