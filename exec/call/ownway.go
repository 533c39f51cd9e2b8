package call

import (
	"bytes"
	"cmp"
	"encoding"
	"fmt"
	"reflect"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/tagparser/v2"

	"github.com/filchsched/filch/exec/pack"
)

// A way is a pair of methods with which a type can encode and decode itself.
type way struct {
	writes, reads reflect.Type
	name          string
	write         func(any) ([]byte, error) // nil for EncodeMsgpack, which writes to an encoder
	read          func(any, []byte) error
	value         bool // the output is a MessagePack value rather than raw bytes
}

// wayOf returns the way for types that implement the marshaler W and the unmarshaler R.
func wayOf[W, R any](name string, write func(W) ([]byte, error), read func(R, []byte) error) way {
	return way{reflect.TypeFor[W](), reflect.TypeFor[R](), name,
		func(v any) ([]byte, error) { return write(v.(W)) },
		func(v any, b []byte) error { return read(v.(R), bytes.Clone(b)) }, false}
}

// ways lists the ways in the order in which msgpack tries them. msgpack does not support the last, gob.
var ways = [...]way{
	{reflect.TypeFor[msgpack.CustomEncoder](), reflect.TypeFor[msgpack.CustomDecoder](),
		"EncodeMsgpack or DecodeMsgpack", nil, readItself, true},
	wayOf("MarshalMsgpack or UnmarshalMsgpack", msgpack.Marshaler.MarshalMsgpack, msgpack.Unmarshaler.UnmarshalMsgpack),
	wayOf("MarshalBinary or UnmarshalBinary",
		encoding.BinaryMarshaler.MarshalBinary, encoding.BinaryUnmarshaler.UnmarshalBinary),
	wayOf("MarshalText or UnmarshalText", encoding.TextMarshaler.MarshalText, encoding.TextUnmarshaler.UnmarshalText),
	wayOf("GobEncode or GobDecode", gobEncoder.GobEncode, gobDecoder.GobDecode),
}

var byMsgpack, byBinary, byText, byGob = ways[:2], &ways[2], &ways[3], &ways[4]

func init() { byMsgpack[1].value = true }

type (
	gobEncoder interface{ GobEncode() ([]byte, error) }
	gobDecoder interface{ GobDecode([]byte) error }
)

// ownWay fills in p and returns true if t is encoded by its own methods.
func (m *compiler) ownWay(p *plan, t reflect.Type) bool {
	if m.exact {
		w := exactWay(t)
		if w != nil {
			m.itself(p, t, w.write, w.read)
		}
		return w != nil
	}
	write, read, err := customOf(t)
	if p.err = err; write == nil {
		return false
	}
	if read == nil {
		read = write
	}
	m.itself(p, t, write, read)
	return true
}

func (m *compiler) itself(p *plan, t reflect.Type, write, read *way) {
	exact, ofNil := m.exact, nilable(t.Kind()) && t.Implements(write.writes)
	p.null = true
	p.encode = func(e *encoder, v reflect.Value) error {
		if exact && v.IsZero() || ofNil && v.IsNil() {
			e.null()
			return nil
		}
		x := reachable(v).Addr().Interface()
		if write.value {
			return e.itself(x, write)
		}
		b, err := write.write(x)
		if err != nil {
			return encoderError(err)
		}
		if exact && write == byText { // text is meant for people and may be lossy, so check the round trip
			back := reflect.New(t).Interface()
			if read.read(back, b) != nil || !reflect.DeepEqual(back, x) {
				return stays("a %s does not survive encoding as text", t)
			}
		}
		if exact && b == nil {
			b = []byte{}
		}
		return e.bytes(b)
	}
	p.decode = func(d *decoder, v reflect.Value) (err error) {
		var b []byte // nil decodes to the zero value without calling the type's method
		if read.value {
			b, err = d.whole()
		} else {
			b, err = d.octets("bytes")
		}
		if err != nil || b == nil {
			return err
		}
		if err := read.read(v.Addr().Interface(), b); err != nil {
			return &ValueError{What: fmt.Sprintf("%s cannot decode the value: %v", t, err), Err: err}
		}
		return nil
	}
}

// reachable returns v if it is addressable, and an addressable copy otherwise.
func reachable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	to := reflect.New(v.Type()).Elem()
	to.Set(v)
	return to
}

// customOf returns the ways in which t encodes and decodes itself in the first form, and an error if they do not match.
func customOf(t reflect.Type) (write, read *way, err error) {
	if t.Kind() == reflect.Pointer || t.Kind() == reflect.Interface {
		return nil, nil, nil // the methods are found on the element
	}
	for _, holder := range []reflect.Type{t, reflect.PointerTo(t)} { // in msgpack's order
		for i := range ways[:4] {
			w := &ways[i]
			if write == nil && holder.Implements(w.writes) {
				write = w
			}
			if read == nil && holder.Implements(w.reads) {
				read = w
			}
		}
	}
	switch {
	case write == read || write != nil && read != nil && write.value && read.value:
	case write == nil:
		err = wrongType("%s has a custom decoder (%s), but no encoder", t, read.name)
	case read == nil:
		err = wrongType("%s has a custom encoder (%s), but no decoder", t, write.name)
	default:
		err = wrongType("%s encodes with %s but decodes with %s, which do not match", t, write.name, read.name)
	}
	return write, read, err
}

type bothWays struct{ write, read *way }

// exactWay returns the ways in which t encodes and decodes itself in the exact form, or nil if its methods are not
// used.
func exactWay(t reflect.Type) *bothWays {
	if t.Kind() == reflect.Pointer || t.Kind() == reflect.Interface || t == timeType {
		return nil
	}
	if w := msgpackWayOf(t); w != nil {
		return w
	}
	if t.Kind() == reflect.Struct && (blackBox(t) || hides(t, make(map[reflect.Type]bool))) {
		return byteWayOf(t)
	}
	return nil
}

// msgpackWayOf returns the MessagePack-specific ways of t, or nil unless it declares both an encoder and a decoder.
func msgpackWayOf(t reflect.Type) *bothWays {
	var both bothWays
	for i := range byMsgpack {
		w := &byMsgpack[i]
		if both.write == nil && declares(t, w.writes) {
			both.write = w
		}
		if both.read == nil && declares(t, w.reads) {
			both.read = w
		}
	}
	if both.write == nil || both.read == nil {
		return nil
	}
	return &both
}

// byteWayOf returns the most exact way in which t marshals itself to and from bytes, or nil.
func byteWayOf(t reflect.Type) *bothWays {
	for _, w := range []*way{byGob, byBinary, byText} {
		if declares(t, w.writes) && declares(t, w.reads) {
			return &bothWays{w, w}
		}
	}
	return nil
}

// declares reports whether t itself declares the method of the interface methods. A method promoted from an embedded
// field does not count, because it encodes only that field. Promoted methods are recognisable because the compiler
// marks their wrappers as autogenerated.
func declares(t, methods reflect.Type) bool {
	if !t.Implements(methods) {
		if t = reflect.PointerTo(t); !t.Implements(methods) {
			return false
		}
	}
	if t.Kind() != reflect.Struct && (t.Kind() != reflect.Pointer || t.Elem().Kind() != reflect.Struct) {
		return true // nothing is embedded
	}
	m, ok := methodOf(t, methods)
	if !ok {
		return false
	}
	pc := m.Func.Pointer()
	if f := runtime.FuncForPC(pc); f != nil {
		if file, _ := f.FileLine(pc); file == "<autogenerated>" {
			return false
		}
	}
	return true
}

// methodOf returns the method of t that implements one of the interfaces in ways. Each name must be a constant.
// Otherwise the linker keeps every exported method of every type, which makes up a third of the binary.
func methodOf(t, of reflect.Type) (reflect.Method, bool) {
	switch of {
	case ways[0].writes:
		return t.MethodByName("EncodeMsgpack")
	case ways[0].reads:
		return t.MethodByName("DecodeMsgpack")
	case ways[1].writes:
		return t.MethodByName("MarshalMsgpack")
	case ways[1].reads:
		return t.MethodByName("UnmarshalMsgpack")
	case byBinary.writes:
		return t.MethodByName("MarshalBinary")
	case byBinary.reads:
		return t.MethodByName("UnmarshalBinary")
	case byText.writes:
		return t.MethodByName("MarshalText")
	case byText.reads:
		return t.MethodByName("UnmarshalText")
	case byGob.writes:
		return t.MethodByName("GobEncode")
	case byGob.reads:
		return t.MethodByName("GobDecode")
	}
	panic("call: unknown kind of custom encoder or decoder: " + of.String())
}

// borrows reports whether t has a marshaling method that msgpack would use and that is promoted from an embedded field.
func borrows(t reflect.Type) bool {
	for i := range ways[:4] {
		for _, methods := range []reflect.Type{ways[i].writes, ways[i].reads} {
			if implements(t, methods) && !declares(t, methods) {
				return true
			}
		}
	}
	return false
}

func implements(t, methods reflect.Type) bool {
	return t.Implements(methods) || reflect.PointerTo(t).Implements(methods)
}

// blackBox reports whether t is a named struct with no exported fields, other than time.Time or an empty struct.
func blackBox(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && t.Name() != "" && t.Size() > 0 && t != timeType && !shows(t)
}

// closedBox reports whether t is a black box that is not encoded by its fields. Either it has its own marshaling
// methods, or it comes from the standard library, where the fields of a mutex or an open file are meaningful only
// within their process.
func closedBox(t reflect.Type) bool { return blackBox(t) && (exactWay(t) != nil || standard(t)) }

// standard reports whether t is from the standard library, meaning that it belongs to none of the program's modules and
// the first element of its package path contains no dot.
func standard(t reflect.Type) bool {
	first, _, _ := strings.Cut(t.PkgPath(), "/")
	if first == "main" || strings.Contains(first, ".") {
		return false
	}
	return !slices.ContainsFunc(ownModules(), func(m string) bool { return strings.HasPrefix(t.PkgPath()+"/", m+"/") })
}

// ownModules returns the paths of the program's main package, main module and dependencies.
var ownModules = sync.OnceValue(func() (all []string) {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return nil
	}
	all = []string{strings.TrimSuffix(info.Path, ".test"), cmp.Or(info.Main.Path, "main")}
	for _, m := range info.Deps {
		all = append(all, m.Path)
	}
	return all
})

// Shows reports whether values of t, or of the type that t points to, expose any of their contents. It is false only
// for a named struct with no exported fields.
func Shows(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return !blackBox(t)
}

func shows(t reflect.Type) bool {
	for i := range t.NumField() {
		f := t.Field(i)
		if f.IsExported() || f.Anonymous && f.Type.Kind() == reflect.Struct && shows(f.Type) {
			return true
		}
	}
	return false
}

// hides reports whether t contains a part that its fields may be insufficient to encode. open holds the types already
// visited.
func hides(t reflect.Type, open map[reflect.Type]bool) bool {
	if t == timeType || open[t] {
		return false
	}
	open[t] = true
	switch t.Kind() {
	case reflect.Chan, reflect.Func, reflect.UnsafePointer, reflect.Uintptr:
		return true
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return hides(t.Elem(), open)
	case reflect.Map:
		return hides(t.Key(), open) || hides(t.Elem(), open)
	case reflect.Struct:
		if blackBox(t) {
			return byteWayOf(t) == nil && msgpackWayOf(t) == nil
		}
		for i := range t.NumField() {
			if f := t.Field(i); travels(&f) && hides(f.Type, open) {
				return true
			}
		}
	}
	return false
}

// travels reports whether field f is encoded. Blank fields, zero-size fields and fields tagged "-" are not.
func travels(f *reflect.StructField) bool {
	return f.Name != "_" && f.Type.Size() > 0 && tagparser.Parse(f.Tag.Get("msgpack")).Name != "-"
}

// whole consumes one value and returns its encoding, or nil if the value is nil.
func (d *decoder) whole() ([]byte, error) {
	if d.null() {
		return nil, nil
	}
	from := d.at
	err := d.skip()
	return d.b[from:d.at], err
}

// readers pools the decoders that are passed to DecodeMsgpack.
var readers = sync.Pool{New: func() any { return new(reader) }}

type reader struct {
	bytes bytes.Reader
	dec   msgpack.Decoder
}

func readItself(to any, b []byte) error {
	r := readers.Get().(*reader)
	r.bytes.Reset(b)
	r.dec.Reset(&r.bytes)
	err := to.(msgpack.CustomDecoder).DecodeMsgpack(&r.dec)
	left := r.bytes.Len()
	r.bytes.Reset(nil)
	readers.Put(r)
	if err == nil && left > 0 {
		err = fmt.Errorf("the type's custom decoder left %d of %d bytes unread", left, len(b))
	}
	return err
}

// sinks pools the writers for EncodeMsgpack and MarshalMsgpack.
var sinks = sync.Pool{New: func() any { return &sink{enc: msgpack.NewEncoder(nil)} }}

// A sink receives the output of a custom encoder. It tracks the nesting as the output is written, so that a cyclic or
// too deeply nested value causes an error instead of a stack overflow.
type sink struct {
	enc   *msgpack.Encoder
	b     []byte
	start int // offset in b of the outermost value
	most  int // maximum number of open containers
	begun bool
	depth int                 // number of open containers
	open  [exactDepth + 1]int // elements remaining in each open container
	skip  int                 // payload bytes remaining in the current value
}

func notOne() error {
	return &ValueError{What: "a custom encoder must write exactly one MessagePack value"}
}

// itself calls the custom encoder of v, which must write exactly one MessagePack value.
func (e *encoder) itself(v any, w *way) error {
	s := sinks.Get().(*sink)
	s.b, s.start, s.most, s.begun, s.depth, s.skip = e.b, e.start, e.form.most-e.depth, false, 0, 0
	var err error
	if w.write == nil {
		s.enc.Reset(s)
		s.enc.UseCompactInts(!e.form.exact && !e.wide)
		err = v.(msgpack.CustomEncoder).EncodeMsgpack(s.enc)
	} else {
		var b []byte
		if b, err = w.write(v); err == nil {
			_, err = s.Write(b)
		}
	}
	at := len(e.b)
	e.b, s.b = s.b, nil
	whole := s.begun && s.skip == 0 && s.closed()
	sinks.Put(s)
	if err != nil {
		return encoderError(err)
	}
	if !whole || e.form.exact && e.b[at] == 0xc0 {
		return notOne()
	}
	return e.checkSize()
}

// Write implements io.Writer.
func (s *sink) Write(p []byte) (int, error) {
	if len(s.b)-s.start+len(p) > MaxValue {
		return 0, tooLarge("more than %d bytes", MaxValue)
	}
	s.b = append(s.b, p...)
	return len(p), s.follow(p)
}

// WriteByte implements io.ByteWriter. Without it, the encoder would wrap the sink in another writer.
func (s *sink) WriteByte(c byte) error {
	_, err := s.Write([]byte{c})
	return err
}

// follow updates the nesting for the newly written bytes p. It relies on encoders writing each header in a single call,
// except for the type byte of an extension.
func (s *sink) follow(p []byte) error {
	for len(p) > 0 {
		if s.skip > 0 {
			n := min(s.skip, len(p))
			s.skip -= n
			p = p[n:]
			continue
		}
		h := pack.HeadOf(p)
		if h.N == 0 || s.begun && s.closed() {
			return notOne()
		}
		s.begun = true
		s.open[s.depth]--
		s.skip, p = h.Skip, p[h.N:]
		if h.Elements > 0 {
			if s.depth >= s.most {
				return tooDeep(MaxDepth)
			}
			s.depth++
			s.open[s.depth] = h.Elements
		}
	}
	return nil
}

// closed pops the containers that are complete, and reports whether none remains open.
func (s *sink) closed() bool {
	for s.depth > 0 && s.open[s.depth] == 0 {
		s.depth--
	}
	return s.depth == 0
}

// encoderError converts the error of a custom encoder to a *ValueError.
func encoderError(err error) error {
	if _, ok := err.(*ValueError); ok {
		return err
	}
	return &ValueError{What: err.Error(), Err: err}
}
