package input

import (
	"errors"
	"slices"
)

// A Question is a request from a Pipe for the next part of the input.
type Question struct {
	At    int64 // bytes that the command has read
	From  int64 // bytes sent to the command so far; the answer starts at this offset
	Most  int   // maximum size of the answer in bytes; 0 means that the command has exited
	Waits bool  // one of the command's processes is blocked waiting for input
	// Buffer is not sent. If it has enough capacity, the answer's Data may use it, which saves an allocation for each part.
	Buffer []byte
}

// Room returns n bytes for the data of the answer.
func (q *Question) Room(n int) []byte { return slices.Grow(q.Buffer[:0], n)[:n] }

// A Part is the answer to a Question. The zero Part means that no input is available yet. The Source returns it without
// waiting if the command has not read everything that it was sent.
type Part struct {
	Data   []byte // the next bytes of the input
	End    bool   // the input has ended
	Hidden bool   // input is available but reading would consume it; ask again with Waits once a process waits
}

// A Preview is what a pipe, a socket or a device holds before any of it is consumed.
type Preview struct {
	HasData bool   // a read would return at least one byte
	IsWhole bool   // the input has ended, and Data has all of it
	Data    []byte // empty unless IsWhole is set
}

// MaxPart is the maximum size of a Part in bytes.
const MaxPart = 512 << 10

// MaxShort is the size in bytes up to which a file is sent whole. That cost is paid for every command, even if it reads
// nothing.
const MaxShort = 256 << 10

// errBadOffset is the error for a Question with impossible offsets.
var errBadOffset = errors.New("standard input: the node that runs the command reported reading more bytes than were sent to it")

// errOtherReader means that another program consumed bytes that the command has also read.
var errOtherReader = errors.New("standard input: another program is also reading it: redirect the command's input from a file, or from a pipe that nothing else reads")
