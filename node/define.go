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

	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/node/function"
	"github.com/filchsched/filch/node/home"
)

// A Func is a Go function with a name. Every node of the program can run it, and so can every node of another program
// that defines it in the same version. Make it with Define. A Func is a small value; its methods may be called
// concurrently.
//
// A node calls it where there is room: here, without encoding anything, or at a peer that asks for work. It may run
// more than once for one call (at a peer that is lost meanwhile, say), and the call has one result.
type Func[A, R any] struct{ d *definition[A, R] }

// A definition is what a Func points to. It is never changed.
type definition[A, R any] struct {
	name     string // for people
	wireName string // name@version, for nodes, and a mark if its values have the exact form
	fn       func(context.Context, A) (R, error)
	codecs[A, R]
	canonical    call.Codec[R] // like result, but equal values have equal encodings
	customResult bool          // the program has supplied the result's codec

	argFiles       *call.Finder       // finds the Files in an argument; nil: there are none
	resultFiles    *call.Finder       // the same for a result
	defaultOptions []CallOption       // of each call
	knownTypes     func() *call.Types // that may lie in interfaces, and errors that callers tell apart
	// legacy is for nodes of the first release, which know only the first form and the name without the mark; nil: they know the codecs
	// above, or have none in common.
	legacy *legacyForm[A, R]
}

// codecs are how the values of a function travel.
type codecs[A, R any] struct {
	args   call.Codec[A]
	result call.Codec[R]
}

// A legacyForm is how nodes of the first release and this one call each other where that release changes some values.
type legacyForm[A, R any] struct {
	incoming    codecs[A, R] // their calls here, as they have always been
	outgoing    codecs[A, R] // calls from here: an argument that would arrive changed stays
	lossyResult reflect.Type // that of the result, if it could come back changed: then none is called; nil: it cannot
}

// Name is the name that the function was defined by; Version is its version.
func (f Func[A, R]) Name() string { return f.d.name }

// Version is the version that goes with the name: what Version set, or the build of the program.
func (f Func[A, R]) Version() string {
	return strings.TrimSuffix(f.d.wireName[len(f.d.name)+1:], call.ExactMark)
}

// A DefOption changes what Define makes.
type DefOption func(*defOptions)

type defOptions struct {
	version       string
	args, reply   any
	types         []reflect.Type
	errors        []error
	pointerErrors []error // that are variables, too, beside having a known type
	with          []CallOption
}

// Version gives a function a version of its own. Nodes call each other's functions only in the same version; say a new one
// when arguments, result or meaning change. Without it the version is the build of the program, so that two builds never
// mix.
func Version(n uint) DefOption {
	return func(o *defOptions) { o.version = "v" + strconv.FormatUint(uint64(n), 10) }
}

// A Codec turns values into bytes and back. It is called concurrently. Decode gets bytes of other nodes, and must return an
// error for whatever it cannot take.
type Codec[T any] = call.Codec[T]

// Codecs has a function's arguments and results travel by codecs of its own instead of MessagePack.
func Codecs[A, R any](args Codec[A], result Codec[R]) DefOption {
	return func(o *defOptions) { o.args, o.reply = args, result }
}

// Types names errors that callers tell apart, variables and types: with Types(ErrNotFound, (*QuotaError)(nil)), errors.Is and errors.As find them in
// what the function returned, wherever it ran. The usual variables of Go's library need no naming. Values of such types may have 16 KiB in one error, encoded.
//
// It also names types of values that lie in an any, in an argument or a result, when nothing else of the function names them: Types(Circle{},
// Square{}). A value of a type that is not known keeps its call on the node.
func Types(values ...any) DefOption {
	return func(o *defOptions) {
		for _, v := range values {
			o.addType(v)
		}
	}
}

// addType is Types for one value. The places in errors travel: old nodes count them in the same way.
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
			err = errors.New("") // which no error is
		}
		o.errors = append(o.errors, err)
	} else if isError && pointer && !null {
		o.pointerErrors = append(o.pointerErrors, err)
	}
	if !isError || call.Shows(t) || null || !pointer {
		o.types = append(o.types, t)
	}
}

// With has all calls of the function have these options, in front of those that a call is given: With(Retries(5), Backoff(time.Second, time.Minute)).
// Inside of functions such a call costs as much as one with options of its own.
func With(o ...CallOption) DefOption {
	return func(d *defOptions) { d.with = append(d.with, o...) }
}

// Define makes fn callable by nodes under a name of letters, digits and "._/-". It is meant for package variables: nodes
// know the functions that are defined before they start.
//
//	var Resize = node.Define("resize", func(ctx context.Context, in Image) (Image, error) { … })
//
// The argument is read-only: a call that is tried again, or runs at two nodes, gets the same. Values arrive as they
// were sent; a call with one that cannot travel stays on its node. What fn returns as an error is a *TaskError at the
// caller; a panic is one as well, and takes nothing else down, except where Go allows no recovery: a fatal error, such
// as concurrent writes of a map, and a panic on a goroutine that fn has started.
//
// fn's context is cancelled when its result is not wanted any more: the caller's context is done, or another attempt was
// faster. It must not be kept after fn has returned.
//
// Define panics if name and version are taken, if the name is not one, or if A or R cannot travel, as one with a channel. It
// also panics if A contains a Future: pass futures to [Func.After], and combine several with [All] or [Both].
func Define[A, R any](name string, fn func(context.Context, A) (R, error), o ...DefOption) Func[A, R] {
	d, err := newDefinition(name, fn, o)
	return d.register(name, err)
}

// DefineSelf is Define for a function that calls itself: fn gets the Func that DefineSelf returns. Go allows no package variable that depends on itself.
func DefineSelf[A, R any](name string, fn func(ctx context.Context, self Func[A, R], a A) (R, error), o ...DefOption) Func[A, R] {
	var self Func[A, R]
	called := func(ctx context.Context, a A) (R, error) { return fn(ctx, self, a) }
	if fn == nil {
		called = nil
	}
	d, err := newDefinition(name, called, o)
	self.d = d // before a node can call it
	return d.register(name, err)
}

// register makes a definition known to the nodes that are made from now on. err is why there is none.
func (d *definition[A, R]) register(name string, err error) Func[A, R] {
	if err == nil {
		err = addDefined(d)
	}
	if err != nil {
		panic(fmt.Sprintf("node: Define %q: %v", name, err))
	}
	return Func[A, R]{d}
}

// fullName is name and version, as people see them.
func (d *definition[A, R]) fullName() string { return strings.TrimSuffix(d.wireName, call.ExactMark) }

// handlers is what other nodes call by which name.
func (d *definition[A, R]) handlers() map[string]Function {
	m := map[string]Function{d.wireName: d.handler(&d.codecs)}
	if d.legacy != nil {
		m[d.fullName()] = d.handler(&d.legacy.incoming)
	}
	return m
}

// encoders write arguments that lie at this node for others, by the same names.
func (d *definition[A, R]) encoders() map[string]encoder {
	by := func(args call.Codec[A]) encoder {
		return func(v any) ([]byte, error) {
			a, ok := v.(A)
			if !ok {
				return nil, fmt.Errorf("the argument has type %T, but %s takes %v", v, d.fullName(), reflect.TypeFor[A]())
			}
			return args.Append(nil, a)
		}
	}
	m := map[string]encoder{d.wireName: by(d.args)}
	if d.legacy != nil {
		m[d.fullName()] = by(d.legacy.incoming.args)
	}
	return m
}

// isFuture reports whether t is a Future.
func isFuture(t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[interface{ isFuture() }]())
}

// An encoder writes the argument of one function.
type encoder func(any) ([]byte, error)

// isValidName reports whether a function may have a name.
func isValidName(name string) bool {
	return name != "" && !strings.ContainsAny(name[:1], "./-") && !strings.ContainsFunc(name, func(r rune) bool {
		return !('a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune("_./-", r))
	})
}

func newDefinition[A, R any](name string, fn func(context.Context, A) (R, error), options []DefOption) (*definition[A, R], error) {
	var o defOptions
	for _, set := range options {
		if set != nil {
			set(&o)
		}
	}
	if o.version == "" {
		o.version = buildID()
	}
	d := &definition[A, R]{name: name, wireName: name + "@" + o.version, fn: fn}
	switch {
	case fn == nil:
		return nil, errors.New("the function is nil")
	case !isValidName(name):
		return nil, errors.New("the function's name must consist of letters, digits and . _ / -")
	case len(d.wireName) > call.MaxName:
		return nil, fmt.Errorf("the function's name and version are %d bytes long, and the limit is %d", len(d.wireName), call.MaxName)
	case o.args == nil && call.Contains(reflect.TypeFor[A](), isFuture):
		return nil, errors.New("the function's argument contains a Future, which cannot be sent to other nodes: take the results instead, and call the function with After and node.All or node.Both")
	}
	var err error
	if d.args, err = codecOf[A](o.args); err != nil {
		return nil, fmt.Errorf("the function's argument type cannot be sent to other nodes: %w", err)
	}
	if d.result, err = codecOf[R](o.reply); err != nil {
		return nil, fmt.Errorf("the function's result type cannot be sent to other nodes: %w", err)
	}
	d.resultFiles = fileFinder(append(slices.Clip(o.types), reflect.TypeFor[R]())...)
	d.argFiles = fileFinder(append(slices.Clip(o.types), reflect.TypeFor[A]())...)
	d.defaultOptions = slices.Clip(o.with)
	if _, err := d.options(nil); err != nil {
		return nil, fmt.Errorf("With: %w", err)
	}
	var types []reflect.Type
	if o.args == nil {
		types = append(types, reflect.TypeFor[A]())
	}
	if o.reply == nil {
		types = append(types, reflect.TypeFor[R]())
	}
	d.knownTypes = sync.OnceValue(func() *call.Types {
		return call.TypesOf(append(slices.Clip(types), o.types...), o.errors, o.pointerErrors...)
	})
	err = d.useExactForm(&o, types)
	d.canonical, d.customResult = call.Canonical(d.result), o.reply != nil
	return d, err
}

// codecOf returns the program's own codec for values of T, if there is one, and else that of the first form; nil: they
// have only the exact one.
func codecOf[T any](own any) (call.Codec[T], error) {
	if own != nil {
		c, ok := own.(call.Codec[T])
		if !ok {
			return nil, fmt.Errorf("the Codecs option has a codec for the wrong type: %T", own)
		}
		return call.Guarded(c), nil
	}
	err := call.Supported[T]()
	switch {
	case err == nil:
		return call.MsgPack[T](), nil
	case call.ExactSupported[T]() != nil:
		return nil, err
	}
	return nil, nil
}

// useExactForm has values travel in the exact form where the first one would change them, or has none of them.
func (d *definition[A, R]) useExactForm(o *defOptions, types []reflect.Type) error {
	inFirst, marked := d.args != nil && d.result != nil, len(d.wireName)+len(call.ExactMark) <= call.MaxName
	switch {
	case !inFirst && !marked:
		return fmt.Errorf("the function's name and version are too long: they take %d bytes, and a function with these argument and result types may use at most %d",
			len(d.wireName), call.MaxName-len(call.ExactMark))
	case !marked, inFirst && call.Unchanged(types...):
		return nil
	}
	if inFirst && call.Readable(types...) {
		d.legacy = &legacyForm[A, R]{incoming: d.codecs, outgoing: d.codecs}
	}
	if o.args == nil {
		d.args = call.Exact[A](d.knownTypes())
	}
	if o.reply == nil {
		d.result = call.Exact[R](d.knownTypes())
	}
	if d.legacy != nil && o.args == nil {
		d.legacy.outgoing.args = call.Careful(d.legacy.incoming.args, d.args)
	}
	if result := reflect.TypeFor[R](); d.legacy != nil && o.reply == nil && !call.Unchanged(result) {
		d.legacy.lossyResult = result
	}
	d.wireName += call.ExactMark
	return nil
}

// handler is the function over encoded values, as another node calls it.
func (d *definition[A, R]) handler(by *codecs[A, R]) Function {
	return func(ctx context.Context, body []byte) ([]byte, error) { return d.handleCall(ctx, by, body) }
}

func (d *definition[A, R]) handleCall(ctx context.Context, by *codecs[A, R], body []byte) ([]byte, error) {
	t := function.TaskOf(ctx)
	if t == nil {
		return nil, errors.New("a function created with Define was called directly, but it must be run by a node")
	}
	e, args, err := openEnvelope(body)
	if err != nil {
		return nil, call.Errorf(call.BadArgument, "%w", err)
	}
	ctx, cancel := e.withDeadline(ctx)
	defer cancel()
	n := t.Owner.(*Node)
	at := newAttempt(ctx, n, t, e.parent, e.depth)
	defer at.end()
	a, shared, err := d.loadArgument(at, n, by, &e, args)
	if err != nil {
		return nil, d.withEncodedErrors(err)
	}
	fn := d.fn
	if len(shared) > 0 && n.config.EncodeAlways {
		fn = func(ctx context.Context, a A) (R, error) { return d.callEncoded(ctx, n, a) }
	}
	if len(shared) > 0 {
		defer func() {
			if err == nil {
				return
			}
			for _, key := range shared { // also after a panic: the next attempt must not get what this one has left of its argument
				exchangeOf(n).Drop(key)
			}
		}()
		err = ErrPanic
	}
	v, err := callObserved(at, d.name, e.traceparent, a, fn)
	if err != nil {
		return nil, d.withEncodedErrors(classifyError(ctx, err))
	}
	b, err := d.encodeAnswer(n, &e, string(t.Piece.Job.Home), by, v)
	if err != nil {
		return nil, err
	}
	if files := refsIn(d.resultFiles, v); len(files) > 0 {
		Blocking(at, func() { err = at.node.files.deliverToHome(at, t, files) })
	}
	return b, err
}

// callEncoded calls the function as if its caller were another node (Config.EncodeAlways). An argument that does not travel, since it has its
// meaning in this process only or is too large, is taken as it is: without EncodeAlways, too, its call stays on its node. A result that is too
// large fails the call, as it would on another node.
func (d *definition[A, R]) callEncoded(ctx context.Context, n *Node, a A) (v R, err error) {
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
	if again, _ := d.args.Decode(before); !reflect.DeepEqual(a, same) && reflect.DeepEqual(same, again) { // a NaN differs from itself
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
		n.files.addRef(r)
	}
	runtime.KeepAlive(made)
	return v, nil
}
