// Package nodes runs real nodes for tests, each a process in a network namespace of its own, and sends them
// requests. A node is a "filch up", or the program in program/: the same composition with a registered
// function, Work, which records where and in which order it ran. The program reads one Request per line from
// its standard input and writes one Reply for each when its calls are over.
package nodes

import (
	"strconv"
	"time"
)

// Work is the name of the function that the program registers. It takes an Arg and returns a Value, both in JSON.
const Work = "work"

// A Request submits calls of Work at a node, one for each of Takes.
type Request struct {
	ID       int
	OneByOne bool            // as calls of their own; else as one job
	Takes    []time.Duration // how long each runs
	Dir      string          // directory for the files "called" and "returned", to which each call adds a line; "": none
	Payload  int             // bytes of argument per call
	Result   int             // bytes of result per call
	Spin     bool            // keep a core busy for that time instead of waiting
	Avoid    []string        // nodes that do not run them
	Local    bool            // only this node runs them
}

// A Reply reports that all calls of a Request have returned. A reply must fit in a line of 64 MiB; a process
// that writes a longer one fails.
type Reply struct {
	ID        int
	Error     string `json:",omitempty"` // of the submission
	Submitted time.Time
	Ends      []End // in the order in which they returned
}

// An End is a call that has returned.
type End struct {
	Index int
	Error string `json:",omitempty"`
	Value Value
}

// An Arg is the argument of Work.
type Arg struct {
	Index  int
	Takes  time.Duration
	Dir    string
	Result int
	Spin   bool
	Pad    string
}

// A Value is what Work returns.
type Value struct {
	Sum   uint32 // Sum of its index
	Node  string // name of the node that ran it
	Seq   uint64 // number of calls that began there before
	Begun time.Time
	Pad   string `json:",omitempty"`
}

// Sum returns the right result for a task's number: FNV-1a of its digits.
func Sum(task int) uint32 {
	h := uint32(2166136261)
	for _, b := range []byte(strconv.Itoa(task)) {
		h = (h ^ uint32(b)) * 16777619
	}
	return h
}
