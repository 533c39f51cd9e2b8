// Package firstinit does what needs no node before the packages of a node are initialised: it turns this process
// into the supervisor of commands if that is what it was started for (see package proc), and runs the command of a plain filch exec.
//
// What libp2p, Serf and others set up in their init functions takes longer than a short command. Go initialises packages
// in the order of their import paths, as far as their own imports let it. So this must be a package of its own, and it and what it
// imports use nothing but the standard library and golang.org/x/sys; a house rule sees to that.
//
// In the filch that runs commands it starts that supervisor: both initialise at the same time. A single command may be over
// before that has paid, so its supervisor starts with it (proc.ExpectOne).
//
// Before all that, and before the Go runtime, it checks the limit on address space (space_linux_amd64.go).
//
// It also has a crash of the Go runtime end filch by SIGABRT. The runtime's exit code for a panic and for whatever else it dies
// of is 2, which of a run says that two commands failed, and of exec is the command's own.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package firstinit

import (
	"os"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/filchsched/filch/cmd/filch/single"
	"github.com/filchsched/filch/exec/proc"
)

func init() {
	debug.SetTraceback("crash")
	proc.Supervise()
	proc.Interpret(proc.Interpreter{}) // package wasm is initialised after the command of a plain exec has run
	if GNUName(os.Args[0]) != "" {
		proc.LeaveBehind()
	}
	if GNUName(os.Args[0]) == "" && len(os.Args) > 2 && os.Args[1] == "exec" && single.IsPlain(os.Args[2:]) {
		exec(os.Args[2:])
	}
	if os.Getenv(HeldSlot) == "" && runsCommands(os.Args) {
		if runsOne(os.Args) {
			proc.ExpectOne()
		} else {
			proc.StartEarly()
		}
	}
}

// HeldSlot in the environment has filch run its command at once, in a slot of a semaphore: it inherits the open file. No supervisor may inherit that, too.
// Its value is the shell of the command, a word a line.
const HeldSlot = "FILCH_HELD_SLOT"

// GNUName returns parallel or sem if the binary is called so, and then has the command line of GNU parallel; else "".
func GNUName(program string) string {
	name := program[strings.LastIndexByte(program, '/')+1:]
	if name == "parallel" || name == "sem" {
		return name
	}
	return ""
}

// exec runs the command and ends this process.
func exec(words []string) {
	proc.ExpectOne()
	code, err := single.Run(single.Command(words))
	single.Report(err)
	os.Exit(code)
}

// runsCommands reports whether filch with these arguments needs a supervisor that may start now. With --nice it may
// not: commands inherit the nice value from the supervisor.
func runsCommands(args []string) bool {
	if GNUName(args[0]) == "sem" && !slices.Contains(args, "--fg") { // another process runs the command
		return false
	}
	return len(args) > 2 && (GNUName(args[0]) != "" || args[1] == "run" || args[1] == "exec") && !slices.ContainsFunc(args[2:], func(a string) bool {
		return strings.HasPrefix(a, "--nice") || strings.HasPrefix(a, "--dry") || a == "--help" || a == "-h"
	})
}

// runsOne reports whether these arguments are those of exec, or of a run of one value. If such a run has more inputs all the
// same (--arg-file), it waits a moment for its second command.
func runsOne(args []string) bool {
	source := slices.IndexFunc(args, func(a string) bool { return strings.HasPrefix(a, ":::") })
	return args[1] == "exec" && GNUName(args[0]) == "" || source == len(args)-2 && args[source] == ":::"
}
