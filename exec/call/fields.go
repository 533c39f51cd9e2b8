package call

import (
	"reflect"
	"strconv"
	"sync"
	"unsafe"

	"github.com/vmihailenco/tagparser/v2"

	"github.com/filchsched/filch/exec/pack"
	"github.com/filchsched/filch/exec/task"
)

// A structPlan lists the fields that a struct has on the wire.
type structPlan struct {
	list    []*field
	byName  map[string]*field
	asArray bool
	omits   bool  // some field may be omitted
	err     error // why the struct cannot be decoded, or nil
}

type field struct {
	name   string
	label  []byte // the encoded name
	number int    // index in the list, for detecting duplicates in the input
	index  []int  // as for reflect.Value.FieldByIndex
	typ    reflect.Type
	plan   *plan
	empty  bool // first form: omitted when empty
	hidden bool // exact form: unexported, and omitted when zero
}

func (s *structPlan) add(f *field) {
	s.byName[f.name] = f
	s.list = append(s.list, f)
	s.omits = s.omits || f.empty || f.hidden
}

func (m *compiler) structure(p *plan, t reflect.Type) {
	s := exactFields(t)
	if !m.exact {
		s = fieldsOf(t, nil)
		if len(s.list) == 0 && t.NumField() > 0 && t.Size() > 0 {
			s.fail(wrongType("%s has no exported fields, so it cannot be sent to another node: "+
				"export them, or implement MarshalBinary and UnmarshalBinary", t))
		}
	}
	for i, f := range s.list {
		f.number, f.label = i, pack.AppendString(nil, f.name)
		if m.exact && (f.hidden || closedBox(f.typ)) { // such as a mutex, which can be sent while unlocked
			f.plan = m.plan(f.typ)
		} else {
			f.plan = m.inside(p, f.typ, "."+f.name)
		}
		if s.byName[f.name] != f && !s.asArray {
			s.fail(under("."+f.name, wrongType("two fields of %s have this name", t)))
		}
	}
	if s.err != nil {
		p.err = s.err
	}
	p.encode, p.decode = s.encode, s.decode
	if m.exact && blackBox(t) {
		p.null = true
		p.encode = func(e *encoder, v reflect.Value) error {
			if v.IsZero() {
				e.null() // matches nodes that accept only the zero value of such a type
				return nil
			}
			return s.encode(e, v)
		}
	}
}

// exactFields returns the fields of t in the exact form, which include unexported fields. Embedded fields are not
// inlined.
func exactFields(t reflect.Type) *structPlan {
	s := &structPlan{byName: make(map[string]*field)}
	for i := range t.NumField() {
		g := t.Field(i)
		if !travels(&g) && !(g.IsExported() && g.Type.Size() == 0) {
			continue
		}
		tag := tagparser.Parse(g.Tag.Get("msgpack"))
		f := &field{name: tag.Name, index: g.Index, typ: g.Type, hidden: !g.IsExported()}
		if f.hidden {
			f.name = "." + g.Name
		} else if f.name == "" {
			f.name = g.Name
		}
		if s.byName[f.name] != nil {
			f.name += "#" + strconv.Itoa(i)
		}
		s.add(f)
		if alias, ok := tag.Options["alias"]; ok && s.byName[alias] == nil {
			s.byName[alias] = f
		}
	}
	return s
}

// fieldsOf returns the fields of t in the first form. It follows the rules of vmihailenco/msgpack, which the first
// release used: an embedded struct is inlined into its parent unless a name would be shadowed, and tags can rename,
// alias or omit a field. parents lists the structs in which t is embedded.
func fieldsOf(t reflect.Type, parents []reflect.Type) *structPlan {
	s := &structPlan{byName: make(map[string]*field)}
	for _, p := range parents {
		if p == t {
			s.fail(wrongType("%s embeds itself", t))
			return s
		}
	}
	parents = append(parents, t)
	allEmpty := false
	for i := range t.NumField() {
		f := t.Field(i)
		tag := tagparser.Parse(f.Tag.Get("msgpack"))
		if f.Name == "_msgpack" && tag.Name != "-" { // its options apply to all later fields
			s.asArray = tag.HasOption("as_array") || tag.HasOption("asArray")
			allEmpty = tag.HasOption("omitempty")
		}
		if tag.Name == "-" || !f.IsExported() && !f.Anonymous {
			continue
		}
		if tag.HasOption("intern") {
			s.fail(under("."+f.Name, wrongType(`the struct tag option "intern" is not supported`)))
		}
		to := &field{name: tag.Name, index: f.Index, typ: f.Type, empty: allEmpty || tag.HasOption("omitempty")}
		if to.name == "" {
			to.name = f.Name
		}
		if f.Anonymous && !tag.HasOption("noinline") && s.inline(f, tag.HasOption("inline"), parents) {
			continue
		}
		if !f.IsExported() {
			s.fail(under("."+f.Name, wrongType("an embedded %s is not exported and cannot be set", f.Type)))
		}
		s.add(to)
		if alias, ok := tag.Options["alias"]; ok {
			s.byName[alias] = to
		}
	}
	return s
}

func (s *structPlan) fail(err error) {
	if s.err == nil {
		s.err = err
	}
}

// inline adds the fields of the embedded struct f to s if f should be inlined, and reports whether it did.
func (s *structPlan) inline(f reflect.StructField, forced bool, parents []reflect.Type) bool {
	t := f.Type
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct || t == timeType {
		return false
	}
	if write, read, _ := customOf(t); write != nil || read != nil {
		return false
	}
	inner := fieldsOf(t, parents)
	for _, g := range inner.list {
		if s.byName[g.name] != nil && !forced {
			return false
		}
	}
	if s.fail(under("."+f.Name, inner.err)); !f.IsExported() && f.Type.Kind() == reflect.Pointer {
		s.fail(under("."+f.Name, wrongType("an embedded pointer to %s, which is not exported, cannot be set", t)))
	}
	for _, g := range inner.list {
		if s.byName[g.name] == nil {
			g.index = append(append([]int(nil), f.Index...), g.index...)
			s.add(g)
		}
	}
	return true
}

// of returns field f of the struct v. If the path to it passes through a nil embedded pointer, it returns that pointer
// and false.
func (f *field) of(v reflect.Value) (reflect.Value, bool) {
	for i, at := range f.index {
		if i > 0 && v.Kind() == reflect.Pointer {
			if v.IsNil() {
				return v, false
			}
			v = v.Elem()
		}
		v = v.Field(at)
	}
	if f.hidden { // bypass reflect's restrictions on unexported fields
		v = reflect.NewAt(v.Type(), unsafe.Pointer(v.UnsafeAddr())).Elem()
	}
	return v, true
}

func (f *field) omitted(v reflect.Value) bool {
	x, ok := f.of(v)
	return !ok || f.hidden && x.IsZero() || f.empty && isEmpty(x)
}

// isEmpty reports whether msgpack's omitempty option would omit v.
func isEmpty(v reflect.Value) bool {
	for v.Kind() == reflect.Interface {
		if v.IsNil() {
			return true
		}
		v = v.Elem()
	}
	if v.Type().NumMethod() > 0 {
		if z, ok := v.Interface().(interface{ IsZero() bool }); ok {
			return nilable(v.Kind()) && v.IsNil() || z.IsZero()
		}
	}
	switch v.Kind() {
	case reflect.Array, reflect.Map, reflect.Slice, reflect.String:
		return v.Len() == 0
	case reflect.Float32, reflect.Float64:
		return v.Float() == 0
	case reflect.Struct:
		s := layoutOf(v.Type())
		for _, f := range s.list {
			if !s.omits || !f.omitted(v) {
				return false
			}
		}
		return true
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return false
	}
	return v.IsZero()
}

var layouts sync.Map // reflect.Type to *structPlan, without the plans of fields

func layoutOf(t reflect.Type) *structPlan {
	s, ok := layouts.Load(t)
	if !ok {
		s, _ = layouts.LoadOrStore(t, fieldsOf(t, nil))
	}
	return s.(*structPlan)
}

func nilable(k reflect.Kind) bool {
	switch k {
	case reflect.Chan, reflect.Func, reflect.Interface, reflect.Map, reflect.Pointer, reflect.Slice:
		return true
	}
	return false
}

func (s *structPlan) encode(e *encoder, v reflect.Value) error {
	n, kind := len(s.list), pack.Map
	if s.asArray {
		kind = pack.Array
	}
	omits := s.omits && !s.asArray
	if omits {
		for _, f := range s.list {
			if f.omitted(v) {
				n--
			}
		}
	}
	if err := e.enter(kind, n); err != nil {
		return err
	}
	for _, f := range s.list {
		if omits && f.omitted(v) {
			continue
		}
		if !s.asArray {
			e.b = append(e.b, f.label...)
		}
		x, ok := f.of(v)
		if !ok {
			e.null()
		} else if err := f.plan.encode(e, x); err != nil {
			return under("."+f.name, err)
		}
	}
	e.depth--
	return nil
}

func (s *structPlan) decode(d *decoder, v reflect.Value) error {
	if s.asArray {
		return s.decodeArray(d, v)
	}
	many, ok, err := d.enter(pack.Map)
	if err != nil || !ok {
		return err
	}
	var few [2]uint64
	came := few[:]
	if n := len(s.list); n > 128 {
		came = make([]uint64, (n+63)/64)
	}
	for range many / 2 {
		name, err := d.octets("the name of a field")
		if err != nil {
			return err
		}
		f := s.byName[string(name)]
		if f == nil { // a field from a later version of the type
			if err := d.skip(); err != nil {
				return under("."+task.Clip(string(name), 32), err)
			}
			continue
		}
		bit := uint64(1) << (f.number % 64)
		if came[f.number/64]&bit != 0 {
			return under("."+f.name, malformed("the field appears twice"))
		}
		came[f.number/64] |= bit
		if err := f.decode(d, v); err != nil {
			return under("."+f.name, err)
		}
	}
	d.depth--
	return nil
}

func (s *structPlan) decodeArray(d *decoder, v reflect.Value) error {
	n, ok, err := d.enter(pack.Array)
	if err != nil || !ok {
		return err
	}
	if n != len(s.list) {
		return wrongType("%d fields where %s has %d", n, v.Type(), len(s.list))
	}
	for _, f := range s.list {
		if err := f.decode(d, v); err != nil {
			return under("."+f.name, err)
		}
	}
	d.depth--
	return nil
}

// decode decodes field f of v. It allocates embedded pointers on the way to the field unless the input is nil, which is
// how the fields of a nil embedded pointer are encoded.
func (f *field) decode(d *decoder, v reflect.Value) error {
	x, ok := f.of(v)
	if len(f.index) > 1 && d.null() {
		return nil
	}
	for !ok { // x is the first pointer that is nil
		if err := d.charge(1, int(x.Type().Elem().Size())); err != nil {
			return err
		}
		x.Set(reflect.New(x.Type().Elem()))
		x, ok = f.of(v)
	}
	return f.plan.decode(d, x)
}
