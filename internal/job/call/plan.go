package call

import (
	"cmp"
	"reflect"
	"sync"
	"time"

	"github.com/filchsched/filch/internal/base/pack"
)

// An encodingForm is one of the two encodings of values: the msgpack form (MsgPack) or the exact form (Exact).
type encodingForm struct {
	exact    bool
	maxDepth int      // maximum nesting of containers
	plans    sync.Map // maps a reflect.Type to its *codecPlan
}

var (
	msgpackForm = &encodingForm{maxDepth: MaxDepth}
	exactForm   = &encodingForm{maxDepth: maxExactDepth, exact: true}
)

// A codecPlan holds the functions that encode and decode one type for either the MsgPack or the Exact codec. It is
// built once and is then read-only.
type codecPlan struct {
	encode func(e *encoder, v reflect.Value) error // encodes v, which is addressable if it is a struct or an array
	decode func(d *decoder, v reflect.Value) error // decodes into v, which is zero and addressable

	mayEncodeAsNil bool // some value of the type is encoded as nil
	containsAny    bool // the type contains an any, in which MsgPack records an integer's type only by its width
	// unsendableErr explains why only empty values of the type can be sent, or is nil. With the MsgPack codec, such a value may
	// still be inside an any, which is decoded without its type.
	unsendableErr error
}

// A planCompiler builds the encoding and decoding functions (plans) for a type and all its parts. Plans of recursive
// types refer to each other before they are complete, so only the outermost plan has correct containsAny and err
// fields, and only that plan is cached.
type planCompiler struct {
	*encodingForm
	planByType map[reflect.Type]*codecPlan
}

func (f *encodingForm) planOf(t reflect.Type) *codecPlan {
	if p, ok := f.plans.Load(t); ok {
		return p.(*codecPlan)
	}
	m := planCompiler{f, make(map[reflect.Type]*codecPlan)}
	p, _ := f.plans.LoadOrStore(t, m.compile(t))
	return p.(*codecPlan)
}

func (m *planCompiler) compile(t reflect.Type) *codecPlan {
	if p := m.planByType[t]; p != nil {
		return p
	}
	p := new(codecPlan)
	m.planByType[t] = p
	m.fillPlan(p, t)
	return p
}

// compilePart returns the encoding and decoding functions (plan) for t, a part of p's type at the path step, and merges
// its containsAny and err fields into p.
func (m *planCompiler) compilePart(p *codecPlan, t reflect.Type, step string) *codecPlan {
	q := m.compile(t)
	p.containsAny = p.containsAny || q.containsAny
	p.unsendableErr = cmp.Or(p.unsendableErr, prependPath(step, q.unsendableErr))
	return q
}

var (
	timeType  = reflect.TypeFor[time.Time]()
	errorType = reflect.TypeFor[error]()
)

func (m *planCompiler) fillPlan(p *codecPlan, t reflect.Type) {
	if t == timeType {
		p.encode, p.decode = encodeTime, decodeTime
		if m.exact {
			p.encode, p.decode = encodeExactTime, decodeExactTime
		}
		return
	}
	if m.tryCompileMarshaler(p, t) {
		return
	}
	switch t.Kind() {
	case reflect.Bool:
		p.encode, p.decode = encodeBool, decodeBool
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		p.encode, p.decode = encodeInt, decodeInt
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		p.encode, p.decode = encodeUint, decodeUint
	case reflect.Float32, reflect.Float64:
		p.encode, p.decode = encodeFloat, decodeFloat
	case reflect.String:
		p.encode, p.decode = encodeString, decodeString
	case reflect.Pointer:
		m.compilePointer(p, t)
	case reflect.Slice, reflect.Array:
		m.compileSliceOrArray(p, t)
	case reflect.Map:
		m.compileMap(p, t)
	case reflect.Struct:
		if m.exact && mustNotEncodeByFields(t) {
			m.compileZeroValueOnly(p, t)
			return
		}
		m.compileStruct(p, t)
	case reflect.Interface:
		m.compileInterface(p, t)
	case reflect.Complex64, reflect.Complex128:
		if m.compileZeroValueOnly(p, t); m.exact {
			p.encode, p.decode, p.unsendableErr = encodeComplex, decodeComplex, nil
		}
	default: // a channel, a function, an address
		m.compileZeroValueOnly(p, t)
	}
}

// compileZeroValueOnly fills in the functions for a type that the Exact codec can send only as its zero value, and the
// MsgPack codec not at all.
func (m *planCompiler) compileZeroValueOnly(p *codecPlan, t reflect.Type) {
	p.mayEncodeAsNil = true
	p.unsendableErr = wrongTypeError("a %s (%s) cannot be sent to another node", t.Kind(), t)
	if t.Kind() == reflect.Struct {
		p.unsendableErr = wrongTypeError("%s is a standard library type without exported fields, so it cannot be sent to another node", t)
	}
	exact := m.exact
	p.encode = func(e *encoder, v reflect.Value) error {
		if !exact {
			return p.unsendableErr
		}
		if !v.IsZero() {
			return unsendableError("a %s cannot be sent to another process", t)
		}
		e.writeNil()
		return nil
	}
	p.decode = func(d *decoder, _ reflect.Value) error {
		if !d.consumeNil() {
			return wrongTypeError("got a value for %s, which can only be sent as nil or zero", t)
		}
		return nil
	}
}

func (m *planCompiler) compileInterface(p *codecPlan, t reflect.Type) {
	p.mayEncodeAsNil = true
	switch {
	case m.exact && t == errorType:
		p.encode, p.decode = encodeExactError, decodeExactError
	case m.exact:
		p.encode, p.decode = encodeInterface, decodeInterface
	case t == errorType:
		p.encode, p.decode = encodeErrorText, decodeErrorValue
	default:
		p.encode, p.decode, p.containsAny = encodeAny, decodeAny, true
		if t.NumMethod() > 0 {
			p.unsendableErr = wrongTypeError("the interface %s cannot be sent to another node; use any, and list its concrete types with Types", t)
		}
	}
}

// compilePointer fills in the functions for a pointer type, which is encoded as nil or as its element. The Exact codec
// writes [element] if the element can itself be nil.
func (m *planCompiler) compilePointer(p *codecPlan, t reflect.Type) {
	p.mayEncodeAsNil = true
	for e, n := t.Elem(), 0; e.Kind() == reflect.Pointer; e, n = e.Elem(), n+1 {
		if n == MaxDepth {
			p.unsendableErr = wrongTypeError("%s is an endlessly recursive pointer type", t)
			break
		}
	}
	exact, elem, size := m.exact, m.compilePart(p, t.Elem(), ""), int(t.Elem().Size())
	p.encode = func(e *encoder, v reflect.Value) error {
		if v.IsNil() {
			e.writeNil()
			return nil
		}
		e.memoryToDecode += size
		depth := &e.pointerDepth // a cycle may consist of pointers alone
		if exact {
			depth = &e.depth
		}
		if *depth >= maxExactDepth {
			return tooDeepError(maxExactDepth)
		}
		if exact && elem.mayEncodeAsNil {
			e.buf = pack.AppendHead(e.buf, pack.Array, 1)
		}
		*depth++
		err := elem.encode(e, v.Elem())
		*depth--
		return err
	}
	p.decode = func(d *decoder, v reflect.Value) error {
		if d.consumeNil() {
			return nil
		}
		if err := d.chargeMemory(1, size); err != nil {
			return err
		}
		to := reflect.New(t.Elem())
		v.Set(to)
		if !exact {
			return elem.decode(d, to.Elem())
		}
		if elem.mayEncodeAsNil {
			if err := d.enterArrayOfLen(1); err != nil {
				return err
			}
		} else if d.depth++; d.depth > maxExactDepth {
			return tooDeepError(maxExactDepth)
		}
		err := elem.decode(d, to.Elem())
		d.depth--
		return err
	}
}

// compileSliceOrArray fills in the functions that encode and decode a slice or array type.
func (m *planCompiler) compileSliceOrArray(p *codecPlan, t reflect.Type) {
	slice, least := t.Kind() == reflect.Slice, 0
	if p.mayEncodeAsNil = slice; m.exact && !slice {
		least = t.Len()
	}
	if t.Elem().Kind() == reflect.Uint8 && (!m.exact || exactFormMarshaler(t.Elem()) == nil) {
		if p.encode, p.decode = encodeBytes, decodeByteArray; slice {
			p.decode = decodeBytes
		}
		return
	}
	elem, size := m.compilePart(p, t.Elem(), "[…]"), int(t.Elem().Size())
	p.encode = func(e *encoder, v reflect.Value) error {
		if slice && v.IsNil() {
			e.writeNil()
			return nil
		}
		n := v.Len()
		if slice {
			e.memoryToDecode += n * size
		}
		if err := e.enterContainer(pack.Array, n); err != nil {
			return err
		}
		start := len(e.buf)
		for i := range n {
			if i == sampledElements {
				e.reserve(n-i, min((len(e.buf)-start)/i+1, size+1))
			}
			if err := elem.encode(e, v.Index(i)); err != nil {
				return prependPath(indexPath(i), err)
			}
		}
		e.depth--
		return e.checkSize()
	}
	if slice {
		p.decode = sliceDecoder(t, elem)
	} else {
		p.decode = arrayDecoder(t, elem, least)
	}
}

func (m *planCompiler) compileMap(p *codecPlan, t reflect.Type) {
	p.mayEncodeAsNil = true
	kt, et := t.Key(), t.Elem()
	key, elem, size := m.compilePart(p, kt, "[key]"), m.compilePart(p, et, "[…]"), int(kt.Size()+et.Size()+1)
	p.encode = func(e *encoder, v reflect.Value) error {
		if v.IsNil() {
			e.writeNil()
			return nil
		}
		e.memoryToDecode += emptyMapBytes + v.Len()*size
		if err := e.enterContainer(pack.Map, v.Len()); err != nil {
			return err
		}
		k, x := reflect.New(kt).Elem(), reflect.New(et).Elem()
		var starts []int // offsets of the map's entries in e.buf, if they are to be sorted
		for at := v.MapRange(); at.Next(); {
			if e.sortMaps && v.Len() > 1 {
				starts = append(starts, len(e.buf))
			}
			k.SetIterKey(at)
			x.SetIterValue(at)
			if err := key.encode(e, k); err != nil {
				return prependPath("[key]", err)
			}
			if err := elem.encode(e, x); err != nil {
				return prependPath(mapKeyPath(k), err)
			}
		}
		sortEntries(e.buf, starts)
		e.depth--
		return e.checkSize()
	}
	p.decode = mapDecoder(t, key, elem)
}
