package sim

import (
	"fmt"
	"hash"
	"hash/fnv"
	"io"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// This file hashes every step of every node, to show that a change to the scheduler has not changed its behavior. The
// hash depends on the names of types and on the names and values of exported fields. It does not depend on package
// names, addresses, unexported fields or fields with a zero value, so types may move between packages.

// stepHashes collects the hashes of all worlds of this process. It is nil unless a test flag asks for them.
var stepHashes *hashCollector

// A hashCollector holds the hashes of worlds, which may run in parallel.
type hashCollector struct {
	printedWorld string    // the name of the world whose steps are printed; empty for none
	output       io.Writer // receives these steps

	mu     sync.Mutex
	worlds []*stepHash
}

// A stepHash is the hash of the steps that the nodes of one world have taken so far.
type stepHash struct {
	name   string
	steps  int
	sum    hash.Hash64
	output io.Writer // receives each step as a line; may be nil
}

// newWorld returns a stepper that hashes the steps of a world with the name "kind/seed".
func (c *hashCollector) newWorld(kind string, seed uint64) stepper {
	h := &stepHash{name: fmt.Sprintf("%s/%d", kind, seed), sum: fnv.New64a()}
	if h.name == c.printedWorld {
		h.output = c.output
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.worlds = append(c.worlds, h)
	return h.step
}

// String returns a line for each world, in sorted order, with its name, its number of steps and its hash. All worlds
// must have ended.
func (c *hashCollector) String() string {
	var lines []string
	for _, h := range c.worlds {
		lines = append(lines, fmt.Sprintf("%s %d %016x\n", h.name, h.steps, h.sum.Sum64()))
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

var lineBuffers = sync.Pool{New: func() any { return new([]byte) }}

// step calls the Step method of a node's core and returns its effects. It adds the step to the hash.
func (h *stepHash) step(id core.PeerID, c *core.Core, now time.Duration, ev core.Event) []core.Effect {
	buffer := lineBuffers.Get().(*[]byte)
	defer lineBuffers.Put(buffer)

	line := strconv.AppendInt((*buffer)[:0], int64(now), 10)
	line = append(line, " "+id+" "...)
	line = appendTypedValue(line, reflect.ValueOf(ev))
	effects := c.Step(now, ev)
	line = append(line, " -> "...)
	line = appendValue(line, reflect.ValueOf(effects))
	if next, ok := c.Next(); ok {
		line = append(line, " next "...)
		line = strconv.AppendInt(line, int64(next), 10)
	}
	line = append(line, '\n')
	*buffer = line

	h.steps++
	h.sum.Write(line)
	if h.output != nil {
		h.output.Write(line)
	}
	return effects
}

// appendTypedValue appends the name of a value's type, and then the value.
func appendTypedValue(text []byte, v reflect.Value) []byte {
	name, _, _ := strings.Cut(v.Type().Name(), "[") // type arguments contain package names
	return appendValue(append(text, name...), v)
}

// appendValue appends a description of a value. It panics on kinds that no event or effect contains, such as maps.
func appendValue(text []byte, v reflect.Value) []byte {
	switch kind := v.Kind(); {
	case v.CanInt():
		return strconv.AppendInt(text, v.Int(), 10)
	case v.CanUint():
		return strconv.AppendUint(text, v.Uint(), 10)
	case v.CanFloat():
		return strconv.AppendFloat(text, v.Float(), 'g', -1, 64)
	case kind == reflect.Bool:
		return strconv.AppendBool(text, v.Bool())
	case kind == reflect.String:
		return strconv.AppendQuote(text, v.String())
	case kind == reflect.Struct:
		return appendStruct(text, v)
	case kind == reflect.Slice || kind == reflect.Array:
		text = append(text, '[')
		for i := range v.Len() {
			text = append(appendValue(text, v.Index(i)), ',')
		}
		return append(text, ']')
	case kind == reflect.Pointer || kind == reflect.Interface:
		if v.IsNil() {
			return append(text, "nil"...)
		}
		return appendTypedValue(text, v.Elem())
	}
	panic("sim: cannot hash a value of type " + v.Type().String())
}

// appendStruct appends the exported fields of a struct that are not zero, or the stretches of a core.Spans.
func appendStruct(text []byte, v reflect.Value) []byte {
	text = append(text, '{')
	if strings.HasPrefix(v.Type().Name(), "Spans[") {
		spans := reflect.New(v.Type())
		spans.Elem().Set(v)
		everything := reflect.ValueOf(core.Span{Hi: ^uint64(0)})
		text = appendValue(text, spans.MethodByName("In").Call([]reflect.Value{everything})[0])
	}
	for _, field := range exportedFields(v.Type()) {
		if value := v.Field(field.Index[0]); !value.IsZero() {
			text = append(append(text, field.Name...), ':')
			text = append(appendValue(text, value), ',')
		}
	}
	return append(text, '}')
}

// fieldCache maps a struct type to the result of exportedFields.
var fieldCache sync.Map

// exportedFields returns the exported fields of a struct type, sorted by name.
func exportedFields(t reflect.Type) []reflect.StructField {
	if fields, ok := fieldCache.Load(t); ok {
		return fields.([]reflect.StructField)
	}
	var fields []reflect.StructField
	for i := range t.NumField() {
		if field := t.Field(i); field.IsExported() {
			fields = append(fields, field)
		}
	}
	slices.SortFunc(fields, func(a, b reflect.StructField) int { return strings.Compare(a.Name, b.Name) })
	fieldCache.Store(t, fields)
	return fields
}
