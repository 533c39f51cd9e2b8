// Package wasm runs WebAssembly programs (WASI preview 1) as commands. A program that imports it runs them wherever package proc runs a
// command: filch run ./thumb.wasm works as if thumb.wasm were a program for this processor.
//
// # How a program starts
//
// The kernel refuses to execute the file. Package proc then looks at its first bytes, and has its supervisor start this program once more, under
// another name, as a shell would start the interpreter of a script. So the WebAssembly program has a process of its own, and all that holds
// for commands holds for it: limits, signals, leashes, captured output, the files of another machine. The init function below is the life of that process.
//
// On Linux the process stays, as a resident, and runs later commands of the same program one after the other (proc.Reside). Each gets a new instance with
// cleared memory, and its own streams, environment and limits. The process exits after a trap or a limit, and declines a command if the program's file has changed.
//
// # What a program sees
//
// Its arguments, environment, standard streams, clocks and random numbers are those of the process. So are its files (files.go), unless it is confined.
//
// A confined program may use the folders that it was given and nothing else of the machine (confine_linux.go). The kernel sees to that, for a
// fault in the compiler, or a link that leads out of a folder, must not open the machine. It can neither open a connection nor start a process.
//
// # Compiling
//
// On amd64 and arm64 a program is compiled to machine code when it first starts, which takes seconds for a few megabytes. The result is
// kept by content (cache.go). Elsewhere it is interpreted, at a small part of the speed.
//
// The compiled form lies in a folder of the user that runs the program, not in the node's store. A run without a node has no store, and a command of another user
// cannot open it. The store also takes contents from other members, and machine code from there would run outside of any instance.
//
// # Rejected
//
// Many commands at once in one process: a limit on memory, a signal or a fault would be that of all of them. And binfmt_misc, which
// needs root, and does not exist on most systems. And to keep programs without the code that is compiled already: they load a third faster, but that relies on what
// the library's cache looks like, and where the code is lost such a program fails.
package wasm

import (
	"os"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/filchsched/filch/exec/proc"
)

func init() {
	if os.Args[0] == proc.WebAssemblyName {
		os.Exit(interpret(os.Args[1:]))
	}
	unsaid.Store(runtime.GOARCH != "amd64" && runtime.GOARCH != "arm64")
	proc.Interpret(proc.Interpreter{Confines: sync.OnceValue(Confines), Slow: Slow})
}

// unsaid is set while programs are interpreted on this machine, and Slow has not said so.
var unsaid atomic.Bool

// Slow returns a sentence for the user, once in the life of this process, if programs are interpreted on this machine; else "". It is safe for concurrent use.
func Slow() string {
	if !unsaid.Swap(false) {
		return ""
	}
	return "WebAssembly programs are interpreted on this processor, and many times slower than on amd64 and arm64"
}
