package call

import (
	"cmp"
	"reflect"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/pack"
)

// A dialect is one of the two encodings of values: the first form (MsgPack) or the exact form (Exact).
type dialect struct {
	exact bool
	most  int      // maximum nesting of containers
	plans sync.Map // reflect.Type to *plan
}

var (
	firstForm = &dialect{most: MaxDepth}
	exactForm = &dialect{most: exactDepth, exact: true}
)

// A plan holds the functions that encode and decode one type in one dialect. It is built once and is then read-only.
type plan struct {
	encode func(e *encoder, v reflect.Value) error // structs and arrays are addressable
	decode func(d *decoder, v reflect.Value) error // v is zero and addressable

	null  bool // some value of the type is encoded as nil
	loose bool // first form: the type contains an any, where only its width records an integer's type
	// err explains why only empty values of the type can be sent, or is nil. In the first form such a value may still
	// be inside an any, which is decoded without its type.
	err error
}

// A compiler builds the plans for a type and all its parts. Plans of recursive types refer to each other before they
// are complete, so only the outermost plan has correct loose and err fields, and only that plan is cached.
type compiler struct {
	*dialect
	made map[reflect.Type]*plan
}

func (f *dialect) planOf(t reflect.Type) *plan {
	if p, ok := f.plans.Load(t); ok {
		return p.(*plan)
	}
	m := compiler{f, make(map[reflect.Type]*plan)}
	p, _ := f.plans.LoadOrStore(t, m.plan(t))
	return p.(*plan)
}

func (m *compiler) plan(t reflect.Type) *plan {
	if p := m.made[t]; p != nil {
		return p
	}
	p := new(plan)
	m.made[t] = p
	m.fill(p, t)
	return p
}

// inside returns the plan for t, a part of p's type at the path step, and merges its loose and err fields into p.
func (m *compiler) inside(p *plan, t reflect.Type, step string) *plan {
	q := m.plan(t)
	p.loose = p.loose || q.loose
	p.err = cmp.Or(p.err, under(step, q.err))
	return q
}

var (
	timeType  = reflect.TypeFor[time.Time]()
	errorType = reflect.TypeFor[error]()
)

func (m *compiler) fill(p *plan, t reflect.Type) {
	if t == timeType {
		p.encode, p.decode = encodeTime, decodeTime
		if m.exact {
			p.encode, p.decode = encodeExactTime, decodeExactTime
		}
		return
	}
	if m.ownWay(p, t) {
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
		m.pointer(p, t)
	case reflect.Slice, reflect.Array:
		m.list(p, t)
	case reflect.Map:
		m.mapping(p, t)
	case reflect.Struct:
		if m.exact && closedBox(t) {
			m.closed(p, t)
			return
		}
		m.structure(p, t)
	case reflect.Interface:
		m.dynamic(p, t)
	case reflect.Complex64, reflect.Complex128:
		if m.closed(p, t); m.exact {
			p.encode, p.decode, p.err = encodeComplex, decodeComplex, nil
		}
	default: // a channel, a function, an address
		m.closed(p, t)
	}
}

// closed fills in the plan of a type that the exact form can send only as its zero value, and the first form not at
// all.
func (m *compiler) closed(p *plan, t reflect.Type) {
	p.null = true
	p.err = wrongType("a %s (%s) cannot be sent to another node", t.Kind(), t)
	if t.Kind() == reflect.Struct {
		p.err = wrongType("%s is a standard library type without exported fields, so it cannot be sent to another node", t)
	}
	exact := m.exact
	p.encode = func(e *encoder, v reflect.Value) error {
		if !exact {
			return p.err
		}
		if !v.IsZero() {
			return stays("a %s cannot be sent to another process", t)
		}
		e.null()
		return nil
	}
	p.decode = func(d *decoder, _ reflect.Value) error {
		if !d.null() {
			return wrongType("got a value for %s, which can only be sent as nil or zero", t)
		}
		return nil
	}
}

func (m *compiler) dynamic(p *plan, t reflect.Type) {
	p.null = true
	switch {
	case m.exact && t == errorType:
		p.encode, p.decode = encodeExactError, decodeExactError
	case m.exact:
		p.encode, p.decode = encodeInterface, decodeInterface
	case t == errorType:
		p.encode, p.decode = encodeError, decodeError
	default:
		p.encode, p.decode, p.loose = encodeAny, decodeAny, true
		if t.NumMethod() > 0 {
			p.err = wrongType("the interface %s cannot be sent to another node; use any, and list its concrete types with Types", t)
		}
	}
}

// pointer fills in the plan of a pointer type, which is encoded as nil or as its element. The exact form writes
// [element] if the element can itself be nil.
func (m *compiler) pointer(p *plan, t reflect.Type) {
	p.null = true
	for e, n := t.Elem(), 0; e.Kind() == reflect.Pointer; e, n = e.Elem(), n+1 {
		if n == MaxDepth {
			p.err = wrongType("%s is an endlessly recursive pointer type", t)
			break
		}
	}
	exact, elem, size := m.exact, m.inside(p, t.Elem(), ""), int(t.Elem().Size())
	p.encode = func(e *encoder, v reflect.Value) error {
		if v.IsNil() {
			e.null()
			return nil
		}
		e.memory += size
		depth := &e.pointers // a cycle may consist of pointers alone
		if exact {
			depth = &e.depth
		}
		if *depth >= exactDepth {
			return tooDeep(exactDepth)
		}
		if exact && elem.null {
			e.b = pack.AppendHead(e.b, pack.Array, 1)
		}
		*depth++
		err := elem.encode(e, v.Elem())
		*depth--
		return err
	}
	p.decode = func(d *decoder, v reflect.Value) error {
		if d.null() {
			return nil
		}
		if err := d.charge(1, size); err != nil {
			return err
		}
		to := reflect.New(t.Elem())
		v.Set(to)
		if !exact {
			return elem.decode(d, to.Elem())
		}
		if elem.null {
			if err := d.exactly(1); err != nil {
				return err
			}
		} else if d.depth++; d.depth > exactDepth {
			return tooDeep(exactDepth)
		}
		err := elem.decode(d, to.Elem())
		d.depth--
		return err
	}
}

// list fills in the plan of a slice or array type.
func (m *compiler) list(p *plan, t reflect.Type) {
	slice, least := t.Kind() == reflect.Slice, 0
	if p.null = slice; m.exact && !slice {
		least = t.Len()
	}
	if t.Elem().Kind() == reflect.Uint8 && (!m.exact || exactWay(t.Elem()) == nil) {
		if p.encode, p.decode = encodeBytes, decodeByteArray; slice {
			p.decode = decodeBytes
		}
		return
	}
	elem, size := m.inside(p, t.Elem(), "[…]"), int(t.Elem().Size())
	p.encode = func(e *encoder, v reflect.Value) error {
		if slice && v.IsNil() {
			e.null()
			return nil
		}
		n := v.Len()
		if slice {
			e.memory += n * size
		}
		if err := e.enter(pack.Array, n); err != nil {
			return err
		}
		for i := range n {
			if err := elem.encode(e, v.Index(i)); err != nil {
				return under(stepTo(i), err)
			}
		}
		e.depth--
		return e.checkSize()
	}
	if slice {
		p.decode = decodeSlice(t, elem)
	} else {
		p.decode = decodeArray(t, elem, least)
	}
}

func (m *compiler) mapping(p *plan, t reflect.Type) {
	p.null = true
	kt, et := t.Key(), t.Elem()
	key, elem, size := m.inside(p, kt, "[key]"), m.inside(p, et, "[…]"), int(kt.Size()+et.Size()+1)
	p.encode = func(e *encoder, v reflect.Value) error {
		if v.IsNil() {
			e.null()
			return nil
		}
		e.memory += mapSize + v.Len()*size
		if err := e.enter(pack.Map, v.Len()); err != nil {
			return err
		}
		k, x := reflect.New(kt).Elem(), reflect.New(et).Elem()
		var starts []int // of the entries in e.b, if they are to be sorted
		for at := v.MapRange(); at.Next(); {
			if e.sorted && v.Len() > 1 {
				starts = append(starts, len(e.b))
			}
			k.SetIterKey(at)
			x.SetIterValue(at)
			if err := key.encode(e, k); err != nil {
				return under("[key]", err)
			}
			if err := elem.encode(e, x); err != nil {
				return under(keyStep(k), err)
			}
		}
		sortEntries(e.b, starts)
		e.depth--
		return e.checkSize()
	}
	p.decode = decodeMap(t, key, elem)
}
