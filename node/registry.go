package node

import (
	"errors"
	"fmt"
	"maps"
	"sync"

	"github.com/filchsched/filch/exec/call"
)

// definitionRegistry is the registry of the functions that this process has defined.
type definitionRegistry struct {
	mu    sync.Mutex
	types map[string]func() *call.Types // the registered types and errors of each function, by name and version
	// handlers, args and results are keyed by the name that other nodes send (definition.wireName).
	handlers map[string]Function
	args     map[string]encoder
	results  map[string]func([]byte) (any, error)
}

var defined definitionRegistry

// addDefined registers a function under each name that other nodes may use for it: one for each encoding of its values.
func addDefined[A, R any](f *definition[A, R]) error {
	d := &defined
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.types[f.fullName()] != nil {
		return errors.New("a function with this name is already defined in this program")
	}
	if d.handlers == nil {
		d.types, d.handlers = make(map[string]func() *call.Types), make(map[string]Function)
		d.args, d.results = make(map[string]encoder), make(map[string]func([]byte) (any, error))
	}
	d.types[f.fullName()] = f.knownTypes
	d.results[f.wireName] = func(b []byte) (any, error) { return f.result.Decode(b) }
	maps.Copy(d.handlers, f.handlers())
	maps.Copy(d.args, f.encoders())
	return nil
}

// encodeArgument encodes v as the argument of a function, which is named as in calls from other nodes.
func (d *definitionRegistry) encodeArgument(function string, v any) ([]byte, error) {
	d.mu.Lock()
	encode := d.args[function]
	d.mu.Unlock()
	if encode == nil {
		return nil, fmt.Errorf("%w %q", call.ErrUnknown, clip(function))
	}
	return encode(v)
}

// registerAll adds all defined functions to r.
func (d *definitionRegistry) registerAll(r *call.Registry) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for wire, f := range d.handlers {
		if err := r.Register(wire, f); err != nil {
			return err
		}
	}
	return nil
}

// decodeResult decodes a result of a function, which is named as in calls from other nodes.
func (d *definitionRegistry) decodeResult(function string, b []byte) (any, error) {
	d.mu.Lock()
	decode := d.results[function]
	d.mu.Unlock()
	if decode == nil {
		return nil, fmt.Errorf("%w %q", call.ErrUnknown, clip(function))
	}
	return decode(b)
}

// typesOf returns the Types of the function with the given name and version, or nil if it is not defined.
func (d *definitionRegistry) typesOf(name string) *call.Types {
	d.mu.Lock()
	types := d.types[name]
	d.mu.Unlock()
	if types == nil {
		return nil
	}
	return types()
}
