package proc

import (
	"cmp"
	"errors"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
)

// WebAssemblyName is what this program is called when it runs a WebAssembly program. Its arguments are the folders of Command.Within, two words
// each, an empty word, the program's file and the program's own arguments.
const WebAssemblyName = "filch-wasm"

// ConfinedVariable is before the name of each variable that a confined program has. So the process around it, which is not confined from its first
// moment, does not follow them.
const ConfinedVariable = "CONFINED_"

// webAssemblyMagic is how a WebAssembly program begins.
const webAssemblyMagic = "\x00asm"

// A Folder is one that a confined command may use.
type Folder struct {
	Path string // absolute
	As   string // where the command finds it; absolute
}

// ConfinedHome is where a confined program finds its empty directory. No folder of a project has such a name, as one may have that of /tmp.
const ConfinedHome = "/filch-home"

// ConfinedAppended is the name of an empty file in ConfinedHome. It is there after a confined program that has opened a file for appending: the contents of
// the file do not show that.
const ConfinedAppended = ".filch-appended"

// An After says how a resident goes on after it was given a command. See Reside.
type After int

// What a resident does after a command.
const (
	Stays    After = iota // it waits for the next command
	Ends                  // it exits with the exit code of the command
	Declines              // it has not begun the command, and another resident has to
)

// interpreter is what this program can do with WebAssembly programs; nil: nothing.
var interpreter atomic.Pointer[Interpreter]

// An Interpreter runs WebAssembly programs in processes called WebAssemblyName: package wasm is one.
type Interpreter struct {
	Confines func() error  // returns why it cannot confine programs to Command.Within on this machine; nil: it can
	Slow     func() string // returns a sentence for Config.Notice if programs are slow on this machine; "": there is nothing to say, or nothing more
}

// Interpret has Runners start WebAssembly programs, as they start scripts: by this program, which has to know what its name WebAssemblyName means.
func Interpret(i Interpreter) { interpreter.Store(&i) }

// Interprets reports whether Runners start WebAssembly programs.
func Interprets() bool { return interpreter.Load() != nil }

// Confines returns why Runners start no commands with Command.Within on this machine; nil: they do.
func Confines() error {
	i := interpreter.Load()
	if i == nil || i.Confines == nil {
		return errors.New("this program does not run WebAssembly programs: have it import exec/wasm")
	}
	return i.Confines()
}

// meetWebAssembly records that a command is a WebAssembly program.
func (r *Runner) meetWebAssembly() {
	r.residents.wanted.Store(true)
	if i := interpreter.Load(); i != nil && i.Slow != nil && r.notice != nil {
		if text := i.Slow(); text != "" {
			r.notice(text)
		}
	}
}

// interpret makes l run the WebAssembly program that it names.
func (l *launch) interpret(within []Folder) {
	argv := []string{WebAssemblyName}
	for _, f := range within {
		argv = append(argv, f.Path, f.As)
	}
	l.argv = append(append(argv, "", l.path), l.argv[1:]...)
	l.path = ownProgram()
}

// confine makes l run a WebAssembly program that may use the folders of c alone. Nothing else starts, whatever the file is.
func (l *launch) confine(c *Command) error {
	if err := Confines(); err != nil {
		return &Failure{Op: "cannot confine a command", Err: err}
	}
	if c.Shell != "" || !strings.Contains(c.Argv[0], "/") {
		return &StartError{Name: cmp.Or(c.Shell, strings.Join(c.Argv[:min(len(c.Argv), 1)], "")), Exit: ExitNotExecutable, What: "only WebAssembly programs start here, given by their paths and without a shell"}
	}
	l.path, l.argv, l.env = c.Argv[0], c.Argv, slices.Clone(l.env)
	for i := range l.env {
		l.env[i] = ConfinedVariable + l.env[i]
	}
	l.interpret(c.Within)
	return nil
}

// ownProgram is the path of this program, for a child of it.
func ownProgram() string {
	if runtime.GOOS == "linux" {
		return "/proc/self/exe" // also if the file has been replaced, and for a user who may not enter its folder
	}
	path, _ := os.Executable() // without one, the start fails and says so
	return path
}

// isWebAssembly reports whether a file with this first line is a WebAssembly program.
func isWebAssembly(first string) bool { return strings.HasPrefix(first, webAssemblyMagic) }
