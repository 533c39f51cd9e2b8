package differential

import (
	"fmt"
	"strings"
)

// A Kind is the system call of an Op.
type Kind string

// The kinds of operations. Those from Close to Unmap act on an open file, and the others on a name.
const (
	Open      Kind = "open"
	Close     Kind = "close"
	Read      Kind = "read"
	Write     Kind = "write"     // writes at offset 0, or at the end of a file that was opened with Append
	Increment Kind = "increment" // is a Write of one more than the number that the program has last read
	Lock      Kind = "lock"
	TryLock   Kind = "trylock"
	Map       Kind = "map"   // maps the file and closes its descriptor
	Store     Kind = "store" // writes at offset 0 of the mapping
	Unmap     Kind = "unmap"
	Rename    Kind = "rename"
	Link      Kind = "link"
	Remove    Kind = "remove"
	Chmod     Kind = "chmod"
	SetTime   Kind = "settime"
	Stat      Kind = "stat"
	Exit      Kind = "exit" // ends an actor; it is not part of any program
)

// Flags modify Open, Write, Lock and TryLock.
type Flags uint8

// The zero Flags open a file for reading, and take an exclusive lock with flock(2).
const (
	WriteOnly Flags = 1 << iota
	ReadWrite
	Create
	Truncate
	Append
	Shared  // takes a shared lock
	Fcntl   // locks with fcntl(2); all locks of a scenario agree in this flag
	Crowded // fills the disk for the time of a Write, if it is a small one
)

var flagNames = []string{"write-only", "read-write", "create", "truncate", "append", "shared", "fcntl", "crowded"}

// slots is the number of files that a program can have open: a data file and a lock file.
const slots = 2

// An Op is one system call of a program.
type Op struct {
	Kind  Kind
	Name  string // the file; for an open file, the name by which it was opened
	To    string // the new name, for Rename and Link
	Slot  int    // which of the program's open files is meant
	Flags Flags
	Data  string // for Write, Increment and Store
	Mode  uint32 // for Chmod
	Time  Time   // for SetTime
	Guard string // the separate lock file that the program holds meanwhile, if any
	Skip  int    // how many of the following operations are left out if this one fails
}

func (op Op) String() string {
	words := []string{string(op.Kind), op.Name, op.To, strings.TrimSpace(op.Data)}
	for i, name := range flagNames {
		if op.Flags&(1<<i) != 0 {
			words = append(words, name)
		}
	}
	switch op.Kind {
	case Chmod:
		words = append(words, fmt.Sprintf("%o", op.Mode))
	case SetTime:
		words = append(words, op.Time.String())
	}
	return strings.Join(strings.Fields(strings.Join(words, " ")), " ")
}

// A Time is a modification time as far as the model tracks it. The values from 1 to fixedTimes stand for fixed dates.
type Time int

const (
	recent     Time = 0  // any time other than the fixed dates
	unknown    Time = -1 // only in the model: a write to a mapping may or may not have updated the time
	fixedTimes      = 3
)

func (t Time) String() string {
	if t == recent {
		return "recent"
	}
	return fmt.Sprint("time", int(t))
}

// A File is the contents and attributes of a regular file.
type File struct {
	Data string
	Mode uint32
	Time Time
}

func (f File) String() string { return fmt.Sprintf("%q %o %v", f.Data, f.Mode, f.Time) }

// A Result is the outcome of an Op. Read sets Data, and Stat sets Mode and Time.
type Result struct {
	Err string // the name of the error number, or empty
	File
}

// The errors that the model knows.
const (
	errMissing = "ENOENT"
	errExists  = "EEXIST"
	errLocked  = "EAGAIN"
	errFault   = "EFAULT" // a Store into an empty file
)

func (r Result) String() string {
	switch {
	case r.Err != "":
		return r.Err
	case r.Mode != 0:
		return fmt.Sprintf("%o %v", r.Mode, r.Time)
	case r.Data != "":
		return fmt.Sprintf("%q", r.Data)
	}
	return "ok"
}

// line formats a number as the contents of one write. All lines have one length, so that an edit often keeps the size
// of a file.
func line(n int) string { return fmt.Sprintf("%05d\n", n) }
