package node

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/filchsched/filch/internal/job/call"
	"github.com/filchsched/filch/internal/job/function"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/node/internal/envelope"
	"github.com/filchsched/filch/node/internal/footprint"
	"github.com/filchsched/filch/node/internal/salvage"
	"github.com/filchsched/filch/node/internal/valuecopy"
)

// A Func is a named Go function that nodes can run. Create one with [Define]. Every node in the program can run it, and
// so can the nodes of other programs that define the same name and version. A Func is a small value, and its methods
// may be called concurrently.
//
// A call runs wherever a core is free: on the caller's node, without any encoding, or on a peer that asks for work. The
// function may run more than once for one call, for example if a peer is lost, but the call has exactly one result.
type Func[A, R any] struct{ d *definition }

// A definition holds the data of a Func. It is immutable.
//
// Go compiles generic code again for each pair of struct types. So only the methods of Func and Future, children and the
// slices of MapSlice are generic. All other code holds arguments and results in an any, in which nil is the zero value.
type definition struct {
	name string // the name passed to Define
	// wireName is the name by which nodes request the function: name@version, followed by call.ExactMark if its values
	// use the lossless encoding (the exact form of package call).
	wireName string
	signature
	codecs
	canonicalResultCodec call.Codec[any] // encodes results so that equal values have equal bytes, for their digests
	hasImmutableArg      bool            // the function shares no memory with its caller's argument
	hasSmallArg          bool            // no argument is larger than home.SmallArgument
	hasSmallResult       bool            // no result is larger than home.SmallArgument
	isRecursive          bool            // the function is known to call itself
	isOpen               bool            // see OpenToRestricted
	isPure               bool            // see Pure
	hasCustomArgCodec    bool            // the program has supplied the argument's codec
	hasCustomResultCodec bool            // the program has supplied the result's codec

	pure           *salvage.Function  // nil unless results may be saved; see Pure
	argFiles       *call.Finder       // finds the Files in an argument; nil if the type cannot contain any
	resultFiles    *call.Finder       // finds the Files in a result; nil if the type cannot contain any
	defaultOptions []CallOption       // applied to every call, before its own options
	knownTypes     func() *call.Types // the types that interfaces may hold, and the errors that callers can match
	argMeter       *footprint.Meter   // measures the arguments of calls in flight
	argBuffers     []valuecopy.Buffer // the parts of an argument that Map copies
	copier         *valuecopy.Copier  // copies and measures the arguments of After
	// storedCodecs serve the durable calls that the first release has stored, in plain MessagePack and under the name without
	// call.ExactMark. It is nil if these are the function's usual codecs, or cannot encode its values.
	storedCodecs *codecs
}

// A signature holds a function and its types.
type signature struct {
	argType, resultType reflect.Type
	typedFn             any                                     // the program's func(context.Context, A) (R, error)
	fn                  func(context.Context, any) (any, error) // calls typedFn; nil if that is nil
}

func signatureOf[A, R any](fn func(context.Context, A) (R, error)) signature {
	s := signature{argType: reflect.TypeFor[A](), resultType: reflect.TypeFor[R](), typedFn: fn}
	if fn != nil {
		s.fn = func(ctx context.Context, arg any) (any, error) {
			a, _ := arg.(A)
			return fn(ctx, a)
		}
	}
	return s
}

// isArgument reports whether v is a value of the argument's type.
func (s *signature) isArgument(v any) bool {
	t := reflect.TypeOf(v)
	if t != nil && s.argType.Kind() == reflect.Interface {
		return t.Implements(s.argType)
	}
	return t == s.argType
}

// codecs encode and decode the argument and the result of a function.
type codecs struct {
	args   call.Codec[any]
	result call.Codec[any]
}

// Name returns the name that was passed to Define.
func (f Func[A, R]) Name() string { return f.d.name }

// Version returns the function's version, which is either set by the [Version] option or identifies the program's
// build.
func (f Func[A, R]) Version() string {
	return strings.TrimSuffix(f.d.wireName[len(f.d.name)+1:], call.ExactMark)
}

// A DefOption configures a function that is created by [Define].
type DefOption func(*defOptions)

type defOptions struct {
	version                     string
	argCodec, resultCodec       *customCodec
	types                       []reflect.Type
	errors                      []error
	pointerErrors               []error // registered error variables that are pointers, and of a type that is registered too
	callOptions                 []CallOption
	isRecursive, isPure, isOpen bool
}

// recursive is the option of the functions that call themselves by definition.
func recursive(o *defOptions) { o.isRecursive = true }

// Version sets the function's version. Nodes exchange calls only if their versions of the function match, so choose a
// new number whenever the argument, the result or the meaning changes. By default the version identifies the build of
// the program, so different builds never exchange calls.
//
// A field may be added to the argument or result without a new version: older builds ignore it, and newer builds see
// its zero value. A renamed field makes the value undecodable, so the call runs on the caller's node, or fails with
// [ErrArgument] or [ErrResult]. The renaming of a field with omitempty is only logged. One program may define several
// versions of a function, so that it also serves older callers and their stored calls.
func Version(n uint) DefOption {
	return func(o *defOptions) { o.version = "v" + strconv.FormatUint(uint64(n), 10) }
}

// A Codec converts values to bytes and back. Its methods are called concurrently. Decode receives bytes from other
// nodes, and must return an error for any input that it cannot decode.
type Codec[T any] = call.Codec[T]

// Codecs sets custom codecs for a function's argument and result, in place of MessagePack.
func Codecs[A, R any](args Codec[A], result Codec[R]) DefOption {
	return func(o *defOptions) { o.argCodec, o.resultCodec = customCodecOf(args), customCodecOf(result) }
}

// A customCodec is a codec that the program has supplied.
type customCodec struct {
	valueType reflect.Type
	typed     any // the program's Codec
	untyped   call.Codec[any]
}

func customCodecOf[T any](c Codec[T]) *customCodec {
	if c == nil {
		return nil
	}
	return &customCodec{valueType: reflect.TypeFor[T](), typed: c, untyped: call.Untyped(c)}
}

// Types registers error variables and error types, so that callers can match them even if the function ran on another
// node. With Types(ErrNotFound, (*QuotaError)(nil)), errors.Is and errors.As find both in the error of a call. The
// common error variables of the standard library are always registered. The registered values in one error may take up
// to 16 KiB when encoded.
//
// Types also registers the concrete types of interface values in arguments and results, as in Types(Circle{},
// Square{}). That is necessary only for types that appear nowhere else in the function's argument or result type. A
// call with a value of an unregistered type stays on its node.
//
// If f returns an error from a call to g, that error needs to be registered only for g.
func Types(values ...any) DefOption {
	return func(o *defOptions) {
		for _, v := range values {
			o.addType(v)
		}
	}
}

// addType registers one argument of Types. Errors are sent as indices into o.errors, so the numbering must match that
// of earlier releases.
func (o *defOptions) addType(v any) {
	if v == nil {
		return
	}
	t := reflect.TypeOf(v)
	err, isError := v.(error)
	pointer := t.Kind() == reflect.Pointer
	null := pointer && reflect.ValueOf(v).IsNil()
	if isError && !call.Shows(t) {
		if null {
			err = errors.New("") // a placeholder that matches no error
		}
		o.errors = append(o.errors, err)
	} else if isError && pointer && !null {
		o.pointerErrors = append(o.pointerErrors, err)
	}
	if !isError || call.Shows(t) || null || !pointer {
		o.types = append(o.types, t)
	}
}

// With sets default options for all calls of the function, as in With(Retries(5), Backoff(time.Second, time.Minute)). A
// call's own options are applied after them. Inside a function, such a call costs as much as any other call with
// options.
func With(o ...CallOption) DefOption {
	return func(d *defOptions) { d.callOptions = append(d.callOptions, o...) }
}

// Define registers fn under a name, so that nodes can call it. The name may contain letters, digits and the characters
// "._/-". A node knows only the functions that were defined before it was created, so use Define to initialise a
// package variable:
//
//	var Resize = node.Define("resize", func(ctx context.Context, in Image) (Image, error) { … })
//
// fn must not modify its argument, because a retry or a concurrent attempt may receive the same value. Only a call of
// [Func.After] has its own copy. Values arrive on other nodes exactly as they were sent, and a call stays on its node if
// its argument cannot be sent.
//
// If fn returns an error or panics, the caller gets a [*TaskError]. A panic affects nothing else, except where Go
// allows no recovery: in a fatal error, such as concurrent map writes, and on a goroutine that fn has started.
//
// fn's context is cancelled when the result is no longer needed, because the caller's context is done or another
// attempt has finished first. The context must not be used after fn has returned.
//
// Define panics if the name is invalid, if the name and version are already defined, or if A or R can never be encoded,
// for example because it contains a channel. It also panics if A contains a Future: pass futures to [Func.After], and
// combine several with [All] or [Both].
func Define[A, R any](name string, fn func(context.Context, A) (R, error), o ...DefOption) Func[A, R] {
	d, err := newDefinition(name, signatureOf(fn), o)
	d.register(name, err)
	return Func[A, R]{d}
}

// DefineSelf is like [Define], but for a recursive function: fn receives the Func that DefineSelf returns. It exists
// because Go does not allow the initialiser of a package variable to refer to that variable.
//
// Up to eight calls of one recursive function from one node compete as separate jobs, and further calls wait for free
// cores. [Rate], [MaxInFlight] and [Spread] still cover all of them together, and the calls of one MapSlice are always
// one job. A function from DefineSelf or [DefineReduce] counts as recursive from the start, and one from Define about a
// quarter of a second after its first nested call.
func DefineSelf[A, R any](name string, fn func(ctx context.Context, self Func[A, R], a A) (R, error), o ...DefOption) Func[A, R] {
	var self Func[A, R]
	called := func(ctx context.Context, a A) (R, error) { return fn(ctx, self, a) }
	if fn == nil {
		called = nil
	}
	d, err := newDefinition(name, signatureOf(called), append(slices.Clip(o), recursive))
	self.d = d // set this before register lets a node call the function
	d.register(name, err)
	return self
}

// register makes a definition known to the nodes that are created from now on. It panics if that fails, or if err, the
// error from newDefinition, is not nil.
func (d *definition) register(name string, err error) {
	if err == nil {
		err = addDefined(d)
	}
	if err != nil {
		panic(fmt.Sprintf("node: Define %q: %v", name, err))
	}
}

// fullName returns the function's name and version, for messages.
func (d *definition) fullName() string { return strings.TrimSuffix(d.wireName, call.ExactMark) }

// handlers returns the handlers for calls from other nodes, keyed by the name that those nodes send.
func (d *definition) handlers() map[string]Function {
	m := map[string]Function{d.wireName: d.handler(&d.codecs)}
	if d.storedCodecs != nil {
		m[d.fullName()] = d.handler(d.storedCodecs)
	}
	return m
}

// encoders returns the encoders for retained results that other nodes request as arguments of this function. They are
// keyed by the name that those nodes send.
func (d *definition) encoders() map[string]encoder {
	return map[string]encoder{d.wireName: func(v any) ([]byte, error) {
		if !d.isArgument(v) {
			return nil, fmt.Errorf("the argument has type %T, but %s takes %v", v, d.fullName(), d.argType)
		}
		return d.args.Append(nil, v)
	}}
}

// isFuture reports whether t is a Future.
func isFuture(t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[interface{ isFuture() }]())
}

// An encoder encodes a value as the argument of a particular function.
type encoder func(any) ([]byte, error)

// isValidName reports whether name is a valid function name.
func isValidName(name string) bool {
	return name != "" && !strings.ContainsAny(name[:1], "./-") && !strings.ContainsFunc(name, func(r rune) bool {
		return !('a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune("_./-", r))
	})
}

func newDefinition(name string, s signature, options []DefOption) (*definition, error) {
	var o defOptions
	for _, set := range options {
		if set != nil {
			set(&o)
		}
	}
	if o.version == "" {
		o.version = buildID()
	}
	d := &definition{name: name, wireName: name + "@" + o.version, signature: s, hasImmutableArg: isImmutable(s.argType)}
	switch {
	case s.fn == nil:
		return nil, errors.New("the function is nil")
	case !isValidName(name):
		return nil, errors.New("the function's name must consist of letters, digits and . _ / -")
	case len(d.wireName) > call.MaxName:
		return nil, fmt.Errorf("the function's name and version are %d bytes long, and the limit is %d", len(d.wireName), call.MaxName)
	case o.argCodec == nil && call.Contains(d.argType, isFuture):
		return nil, errors.New("the function's argument contains a Future, which cannot be sent to other nodes: take the results instead, and call the function with After and node.All or node.Both")
	}
	var err error
	if d.args, err = codecOf(d.argType, o.argCodec); err != nil {
		return nil, fmt.Errorf("the function's argument type cannot be sent to other nodes: %w", err)
	}
	if d.result, err = codecOf(d.resultType, o.resultCodec); err != nil {
		return nil, fmt.Errorf("the function's result type cannot be sent to other nodes: %w", err)
	}
	d.resultFiles = fileFinder(append(slices.Clip(o.types), d.resultType)...)
	d.argFiles = fileFinder(append(slices.Clip(o.types), d.argType)...)
	d.argMeter, d.hasSmallArg = new(footprint.Meter), footprint.IsFlat(d.argType) && d.argType.Size() <= home.SmallArgument
	d.hasSmallResult = footprint.IsFlat(d.resultType) && d.resultType.Size() <= home.SmallArgument
	d.argBuffers = valuecopy.BuffersOf(d.argType)
	d.isRecursive, d.isOpen, d.isPure = o.isRecursive, o.isOpen, o.isPure
	d.defaultOptions = slices.Clip(o.callOptions)
	if _, err := d.options(nil); err != nil {
		return nil, fmt.Errorf("With: %w", err)
	}
	var types []reflect.Type
	if o.argCodec == nil {
		types = append(types, d.argType)
	}
	if o.resultCodec == nil {
		types = append(types, d.resultType)
	}
	d.knownTypes = sync.OnceValue(func() *call.Types {
		return call.TypesOf(append(slices.Clip(types), o.types...), o.errors, o.pointerErrors...)
	})
	d.copier = &valuecopy.Copier{Types: d.knownTypes, IsImmutable: isImmutableOrFile}
	err = d.useExactEncodingIfNeeded(&o, types)
	d.canonicalResultCodec, d.hasCustomResultCodec = call.Canonical(d.result), o.resultCodec != nil
	d.hasCustomArgCodec = o.argCodec != nil
	if o.isPure && d.resultFiles == nil {
		d.pure = &salvage.Function{Name: d.wireName, Args: call.Canonical(d.args), Result: d.result}
	}
	return d, err
}

// codecOf returns the program's own codec for t if there is one, and otherwise the plain MessagePack codec. It returns
// nil if t needs the lossless encoding (call.Exact).
func codecOf(t reflect.Type, own *customCodec) (call.Codec[any], error) {
	if own != nil {
		if own.valueType != t {
			return nil, fmt.Errorf("the Codecs option has a codec for the wrong type: %T", own.typed)
		}
		return call.Guarded(own.untyped), nil
	}
	c, err := call.MsgPackOf(t)
	switch {
	case err == nil:
		return c, nil
	case !call.HasExactForm(t):
		return nil, err
	}
	return nil, nil
}

// useExactEncodingIfNeeded switches the function to the lossless encoding (call.Exact) if plain MessagePack would alter its values
// or cannot encode them.
func (d *definition) useExactEncodingIfNeeded(o *defOptions, types []reflect.Type) error {
	inFirst, marked := d.args != nil && d.result != nil, len(d.wireName)+len(call.ExactMark) <= call.MaxName
	switch {
	case !inFirst && !marked:
		return fmt.Errorf("the function's name and version are too long: they take %d bytes, and a function with these argument and result types may use at most %d",
			len(d.wireName), call.MaxName-len(call.ExactMark))
	case !marked, inFirst && call.Unchanged(types...):
		return nil
	}
	if inFirst {
		d.storedCodecs = new(d.codecs)
	}
	if o.argCodec == nil {
		d.args = call.ExactOf(d.argType, d.knownTypes())
	}
	if o.resultCodec == nil {
		d.result = call.ExactOf(d.resultType, d.knownTypes())
	}
	d.wireName += call.ExactMark
	return nil
}

// handler returns the untyped Function that serves calls from other nodes with these codecs.
func (d *definition) handler(by *codecs) Function {
	return func(ctx context.Context, body []byte) ([]byte, error) { return d.handleCall(ctx, by, body) }
}

func (d *definition) handleCall(ctx context.Context, by *codecs, body []byte) ([]byte, error) {
	t := function.TaskOf(ctx)
	if t == nil {
		return nil, errors.New("a function created with Define was called directly, but it must be run by a node")
	}
	e, args, err := envelope.Open(body)
	if err != nil {
		return nil, call.Errorf(call.BadArgument, "%w", err)
	}
	if e.IsBatch {
		return d.handleBatch(ctx, t, by, &e, args)
	}
	if e.TimeLeft > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, e.TimeLeft, ErrTimedOut)
		defer cancel()
	}
	n := t.Owner.(*Node)
	at := newAttempt(ctx, n, t, e.ParentTaskID, e.Depth)
	defer at.end()
	a, err := d.loadArgument(at, n, by, &e, args)
	if err != nil {
		return nil, d.withEncodedErrors(err)
	}
	own := a
	if d.isSalvaged(at) { // the result is saved under the argument, which a call of After may change
		own = d.copyArgument(n, a)
	}
	v, err := d.callSalvaging(at, a, func(at *attempt) (any, error) { return callObserved(at, d.name, e.Traceparent, own, d.fn) })
	if err != nil {
		return nil, d.withEncodedErrors(classifyError(ctx, err))
	}
	b, err := d.encodeAnswer(n, &e, string(t.Piece.Job.Home), by, v)
	if err != nil {
		return nil, err
	}
	if files := refsIn(d.resultFiles, v); len(files) > 0 {
		transferring(at, func() { err = at.node.files.DeliverToHome(at, t, files) })
	}
	return b, err
}

// callWithCodecRoundTrip calls the function as if the caller were on another node, for Config.EncodeAlways. An argument that is
// too large or has meaning only in this process is passed as it is, because such a call always stays on its node. A
// result that is too large fails the call, as it would on another node. So does a change to the argument, unless mayModify is set.
func (d *definition) callWithCodecRoundTrip(ctx context.Context, n *Node, a any, mayModify bool) (v any, err error) {
	before, err := d.args.Append(nil, a)
	if errors.Is(err, call.ErrStays) || errors.Is(err, call.ErrTooLarge) || len(before) > home.MaxArgument {
		return d.fn(ctx, a)
	}
	if err != nil {
		return v, call.Errorf(call.BadArgument, "the argument cannot be encoded: %w", err)
	}
	if a, err = d.args.Decode(before); err != nil {
		return v, call.Errorf(call.BadArgument, "%w", err)
	}
	same, err := d.args.Decode(before)
	if err != nil {
		return v, call.Errorf(call.BadArgument, "%w", err)
	}
	if v, err = d.fn(ctx, a); err != nil {
		return v, d.asRemoteError(classifyError(ctx, err))
	}
	again, _ := d.args.Decode(before)
	if !mayModify && !reflect.DeepEqual(a, same) && reflect.DeepEqual(same, again) { // a NaN differs from itself
		return v, errors.New("the function modified its argument, which must stay read-only because a retry would see the modified value")
	}
	b, err := d.result.Append(nil, v)
	if errors.Is(err, call.ErrStays) {
		return v, nil
	}
	if err != nil {
		return v, call.Errorf(call.BadResult, "%w", err)
	}
	made := refsIn(d.resultFiles, v)
	if v, err = d.result.Decode(b); err != nil {
		return v, call.Errorf(call.BadResult, "%w", err)
	}
	for _, r := range refsIn(d.resultFiles, v) {
		n.files.AddRef(r)
	}
	runtime.KeepAlive(made)
	return v, nil
}

// copyArgument returns a copy of the argument of a call of After, which the function may change without affecting other calls.
func (d *definition) copyArgument(n *Node, a any) any {
	switch {
	case d.hasImmutableArg:
		return a
	case d.hasCustomArgCodec:
		a = valuecopy.RoundTrip(d.args, a)
	default:
		a = d.copier.Copy(a)
	}
	for _, r := range refsIn(d.argFiles, a) {
		if r.Holder == nil && r.ServingNode == string(n.peerID()) { // the File has been decoded
			n.files.AddRef(r)
		}
	}
	return a
}

func isImmutableOrFile(t reflect.Type) bool { return t == reflect.TypeFor[File]() || isImmutable(t) }

// isImmutable reports whether a copy of a value of type t shares no memory with the original that either could change.
func isImmutable(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Array:
		return isImmutable(t.Elem())
	case reflect.Struct:
		for field := range t.Fields() {
			if !isImmutable(field.Type) {
				return false
			}
		}
	case reflect.Chan, reflect.Func, reflect.Interface, reflect.Map, reflect.Pointer, reflect.Slice, reflect.UnsafePointer:
		return false
	}
	return true
}
