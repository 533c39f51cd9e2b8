package node

import (
	"reflect"
	"slices"

	"github.com/filchsched/filch/exec/call"
)

// This file encodes the errors that a function's error wraps. A function that passes on the failure of another call need
// not register that function's Types again: those errors are encoded with the other function's Types, under its name.

// A passedOn holds the known errors of a function whose failure another function has passed on. It keeps the function's
// name, so that the errors can be passed on again.
type passedOn struct {
	function string // name and version
	known    []error
}

func (p *passedOn) Error() string   { return "errors of " + p.function }
func (p *passedOn) Unwrap() []error { return p.known }

// maxPassedOn limits the number of other functions whose errors are sent with one error.
const maxPassedOn = 16

// encodeError encodes the known errors that err is or wraps. It returns nil if there are none.
func (d *definition[A, R]) encodeError(err error) []byte {
	own := d.known().Wrapped(err)
	isOwn := func(e error) bool { return reflect.ValueOf(e).Comparable() && slices.Contains(own, e) }
	var others []call.PassedOn
	for _, function := range failedFunctions(err, nil) {
		types := defined.typesOf(function)
		if types == nil || function == d.shown() {
			continue
		}
		if b := types.EncodeWrapped(slices.DeleteFunc(types.Wrapped(err), isOwn)); b != nil {
			others = append(others, call.PassedOn{Function: function, Known: b})
		}
	}
	return d.known().EncodeWrapped(own, others...)
}

// decodeError decodes the output of encodeError. It omits the errors of functions that this program does not define.
func (d *definition[A, R]) decodeError(b []byte) []error {
	known := d.known().DecodeWrapped(b)
	for _, p := range call.PassedOnIn(b) {
		if types := defined.typesOf(p.Function); types != nil {
			known = append(known, &passedOn{p.Function, types.DecodeWrapped(p.Known)})
		}
	}
	return known
}

// knownIn returns the known errors that err is or wraps, as another node would receive them.
func (d *definition[A, R]) knownIn(err error) []error {
	if len(failedFunctions(err, nil)) == 0 {
		return d.known().AsElsewhere(err)
	}
	return d.decodeError(d.encodeError(err))
}

// failedFunctions appends the names of the functions whose failures err is or wraps.
func failedFunctions(err error, names []string) []string {
	name := ""
	switch err := err.(type) {
	case *TaskError:
		name = err.Function
	case *passedOn:
		name = err.function
	}
	if name != "" && len(names) < maxPassedOn && !slices.Contains(names, name) {
		names = append(names, name)
	}
	switch err := err.(type) {
	case interface{ Unwrap() error }:
		return failedFunctions(err.Unwrap(), names)
	case interface{ Unwrap() []error }:
		for _, err := range err.Unwrap() {
			names = failedFunctions(err, names)
		}
	}
	return names
}
