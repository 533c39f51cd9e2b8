// Package nodes runs real nodes for tests and sends them requests. Each node is a process in its own network namespace.
// It is either "filch up" or the test program in the directory program, which is a node that also registers the
// function Work. Work records where and in which order it ran. The test program reads one Request per line from its
// standard input, and writes a Reply when all calls of that request have returned.
package nodes

import (
	"strconv"
	"time"
)

// Work is the name of the function that the program registers. It takes an Arg and returns a Value, both in JSON.
const Work = "work"

// A Request asks a node to submit one call of Work for each element of Takes.
type Request struct {
	ID       int
	OneByOne bool            // submit separate calls instead of one job
	Takes    []time.Duration // how long each call runs
	Dir      string          // if set, each call appends a line to "called" and "returned" in it
	Payload  int             // bytes of argument per call
	Result   int             // bytes of result per call
	Spin     bool            // keep a core busy instead of sleeping
	Avoid    []string        // nodes that must not run the calls
	Local    bool            // run the calls only on the submitting node

	Failing     []int         // the indexes of the calls that return the error Failure
	CancelAfter time.Duration // if positive, the job is cancelled after this time; not for OneByOne
}

// Failure is the text of the error that a call returns if it was asked to fail.
const Failure = "the call was asked to fail"

// A Reply reports that all calls of a Request have returned. It must fit in a line of 64 MiB, or the test cannot read
// it.
type Reply struct {
	ID        int
	Error     string `json:",omitempty"` // set if the submission failed
	Submitted time.Time
	Ends      []End // in the order in which the calls returned
}

// An End is the result of one call.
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
	Fail   bool `json:",omitempty"`
	Pad    string
}

// A Value is the result of Work.
type Value struct {
	Sum   uint32 // the result of the function Sum for the call's index
	Node  string // the name of the node that ran the call
	Seq   uint64 // the number of calls that started earlier on that node
	Begun time.Time
	Pad   string `json:",omitempty"`
}

// Sum returns the expected result for a task's index, which is the FNV-1a hash of its decimal digits.
func Sum(task int) uint32 {
	h := uint32(2166136261)
	for _, b := range []byte(strconv.Itoa(task)) {
		h = (h ^ uint32(b)) * 16777619
	}
	return h
}
