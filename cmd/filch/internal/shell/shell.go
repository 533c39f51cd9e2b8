package shell

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/home"
)

// A Shell runs the command lines that need one, as "SHELL -c LINE". It is safe for concurrent use.
type Shell struct {
	Argv   []string // the program and the arguments before -c; nil means the sh of package proc
	Name   string   // the name under which other machines find the program
	Syntax parallel.Syntax
	bypass bypassPolicy
	Dir    string // the commands' working directory; "" means the current one

	mu          sync.Mutex      // guards bypassCache
	bypassCache map[string]bool // results of canBypass, by the first word of the command line
}

// A bypassPolicy determines whether a plain command line, which is just a program and its arguments, may be executed
// without starting the shell.
type bypassPolicy uint8

const (
	bypassAlways     bypassPolicy = iota // the shell would only start the program
	bypassAfterProbe                     // startup files may redefine the program; see probeIsProgram
	bypassNever                          // the shell's behaviour is unknown
)

// Choose returns the shell that GNU parallel would use, so that a command means the same as where it was typed. That
// is the shell in $PARALLEL_SHELL, or else the nearest shell among the ancestors of this process, or else $SHELL, or
// else sh. Commands run in dir, or in the current directory if dir is empty.
func Choose(dir string) (*Shell, error) { return ChooseFor(os.Getppid(), dir) }

// ChooseFor is like Choose, but begins its search for a shell at the process with the ID caller.
func ChooseFor(caller int, dir string) (*Shell, error) {
	s, err := chooseShellFrom(os.Getenv, ancestors(caller))
	if s != nil {
		s.Dir = dir
	}
	return s, err
}

func chooseShellFrom(getenv func(string) string, callers iter.Seq[ancestor]) (*Shell, error) {
	if own := getenv("PARALLEL_SHELL"); own != "" {
		path := findProgram(own)
		if path == "" {
			return nil, fmt.Errorf("PARALLEL_SHELL=%s: there is no such program: name a shell that is installed, or unset the variable", own)
		}
		return New([]string{path}, getenv), nil
	}
	for c := range callers {
		words, login := parallel.ShellOf(c.args)
		if words == nil {
			continue
		}
		if path := c.shellPath(words[0], login); path != "" {
			return New(append([]string{path}, words[1:]...), getenv), nil
		}
		break
	}
	// An account that cannot log in has a program such as nologin as its shell.
	if path := findProgram(getenv("SHELL")); path != "" && !strings.HasSuffix(path, "/nologin") && !strings.HasSuffix(path, "/false") {
		return New([]string{path}, getenv), nil
	}
	return New([]string{"sh"}, getenv), nil
}

// findProgram returns the path of the named program, or "" if it is not found.
func findProgram(name string) string {
	path, err := exec.LookPath(name)
	if err != nil && path == "" {
		return ""
	}
	return path
}

// New returns the Shell that argv starts. argv holds the program and the arguments that precede -c.
func New(argv []string, getenv func(string) string) *Shell {
	path, name := argv[0], filepath.Base(argv[0])
	s := &Shell{Argv: argv, Name: path, Syntax: parallel.SyntaxOf(name), bypass: bypassNever, bypassCache: make(map[string]bool)}
	if sameFile(findProgram(name), path) {
		s.Name = name
	}
	switch name {
	case "sh":
		s.bypass = bypassAlways
		if s.Name == name {
			s.Argv = nil
		}
	case "ash", "busybox", "dash", "ksh", "ksh93", "lksh", "mksh", "pdksh", "posh", "static-sh", "yash":
		s.bypass = bypassAlways
	case "bash":
		s.bypass = bypassAlways
		if getenv("BASH_ENV") != "" {
			s.bypass = bypassAfterProbe
		}
	case "zsh", "fish", "csh", "bsd-csh", "tcsh":
		s.bypass = bypassAfterProbe
	}
	return s
}

func sameFile(a, b string) bool {
	x, err := os.Stat(a)
	y, err2 := os.Stat(b)
	return err == nil && err2 == nil && os.SameFile(x, y)
}

// Command returns a command for this machine that does what the shell does with line. words are the words into which
// the shell would split the line, or nil if only the shell can tell.
func (s *Shell) Command(words []string, line string) proc.Command {
	switch {
	case s.Argv == nil:
		return proc.Words(words, line)
	case s.canBypass(words, line):
		return proc.Command{Argv: words}
	}
	return proc.Command{Argv: s.shellArgv(s.Argv[0], line)}
}

// commandForOtherMachine is like Command, but for another machine, which looks up the shell by its name and reports an error
// if it is missing. It returns the arguments to execute, a script for sh, which every machine has, or both. If both are
// set, argv is the result of splitting script, and the other machine falls back to script if its sh would treat those
// words differently.
func (s *Shell) commandForOtherMachine(words []string, line string) (argv []string, script string) {
	switch {
	case s.Argv == nil:
		c := proc.Words(words, line)
		return c.Argv, cmp.Or(c.Shell, line)
	case s.canBypass(words, line):
		return words, ""
	}
	return s.shellArgv(s.Name, line), ""
}

// RemoteCommand returns the arguments, or else the script, with which another machine runs line. The command gets the
// given NAME=VALUE variables, which must not contain shell syntax.
func (s *Shell) RemoteCommand(variables, words []string, line string) (argv []string, script string) {
	switch {
	case len(variables) == 0:
		return s.commandForOtherMachine(words, line)
	case s.Syntax == parallel.Bourne:
		return s.commandForOtherMachine(nil, "export "+strings.Join(variables, " ")+"; "+line)
	}
	argv, _ = s.commandForOtherMachine(nil, line) // the script result is empty, because this shell is not sh
	return append(append([]string{"env"}, variables...), argv...), ""
}

// IsMissing reports whether reason, which another machine gave for not running a command, means that the machine lacks
// this shell.
func (s *Shell) IsMissing(reason cause.Cause) bool {
	return s.Argv != nil && reason.Is(cause.CannotStart) && reason.Subject == s.Name
}

// WithDefinitions returns a command line that runs definitions and then line. It takes care of zsh, where an alias has
// no effect in the line that defines it.
func (s *Shell) WithDefinitions(definitions, line string) string {
	if strings.Contains(s.Name, "zsh") {
		line = string(s.Syntax.AppendQuoted([]byte("eval "), line))
	}
	return definitions + "\n" + line
}

// shellArgv returns the arguments that make the shell at program run line. If line begins with "-" or "+", a space is
// prepended so that the shell does not parse it as options.
func (s *Shell) shellArgv(program, line string) []string {
	if strings.HasPrefix(line, "-") || strings.HasPrefix(line, "+") {
		line = " " + line
	}
	return append(append([]string{program}, s.Argv[1:]...), "-c", line)
}

// maxBypassCache limits the size of Shell.bypassCache. Only runs that read whole command lines as inputs have that many
// different first words.
const maxBypassCache = 4096

// canBypass reports whether the shell would do nothing with line except start the program words[0] with the arguments
// in words.
func (s *Shell) canBypass(words []string, line string) bool {
	if s.bypass == bypassNever || proc.Words(words, line).Argv == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	omits, ok := s.bypassCache[words[0]]
	if !ok {
		omits = !proc.NeedsShell(words[0], s.Dir) && (s.bypass == bypassAlways || s.probeIsProgram(words[0]))
		if len(s.bypassCache) < maxBypassCache {
			s.bypassCache[words[0]] = omits
		}
	}
	return omits
}

// WordsOf returns the words into which the shell would split the command line of a row, or nil if only the shell can
// tell.
func WordsOf(t *parallel.Template, row parallel.Row, line string) []string {
	if !t.Verbatim() {
		return t.Words(row)
	}
	c, _ := proc.Parse(line) // a NUL byte in line is reported when the command starts
	return c.Argv
}

// IsLine reports whether a command without inputs is a line for the shell, rather than a program with arguments. That
// is the case for a single word that contains shell syntax and does not name a program. Relative paths start at dir.
func IsLine(dir string, command []string) bool {
	if len(command) != 1 || strings.TrimSpace(command[0]) == "" {
		return false
	}
	name := command[0]
	if c, err := proc.Parse(name); err != nil || len(c.Argv) == 1 && c.Argv[0] == name {
		return false
	}
	if strings.Contains(name, "/") && !filepath.IsAbs(name) {
		name = filepath.Join(dir, name)
		if !strings.Contains(name, "/") {
			name = "./" + name
		}
	}
	return findProgram(name) == ""
}

// WarnOfSplitting prints a hint if the shell will split an argument of the command in a way that is likely to surprise
// the user.
func WarnOfSplitting(out io.Writer, command []string) {
	if w := parallel.SplitAgain(command); w != "" {
		fmt.Fprintf(out, "filch: the shell will split %q into separate words, as with GNU parallel: put -q before the command to keep each argument whole\n", task.Clip(w, 200))
	}
}

const (
	// maxProbedPrograms limits how many different programs probeIsProgram asks the shell about. Commands with further programs
	// run in the shell.
	maxProbedPrograms = 8
	// probeTimeout limits the duration of a probe. Startup files that take this long delay every command anyway.
	probeTimeout = 10 * time.Second
)

// probeIsProgram starts the shell to find out whether a line that begins with word would run the program of that name
// with an unchanged environment. The shell's startup files may define a function or an alias of that name, or change
// variables. A probe costs as much as running one command in the shell. The caller must hold s.mu.
func (s *Shell) probeIsProgram(word string) bool {
	if len(s.bypassCache) >= maxProbedPrograms {
		return false
	}
	question := "type -t -- "
	switch {
	case s.Syntax == parallel.Csh:
		question = "which "
	case s.Name == "zsh" || strings.HasSuffix(s.Name, "/zsh"):
		question = "whence -w -- "
	}
	line := question + string(s.Syntax.AppendQuoted(nil, word)) + "; /usr/bin/env"
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, s.Argv[0], s.shellArgv(s.Argv[0], line)[1:]...).Output()
	if err != nil {
		return false
	}
	answer, environ, _ := strings.Cut(string(out), "\n")
	return answerMeansProgram(answer, word) && sameEnvironment(strings.Split(strings.TrimSuffix(environ, "\n"), "\n"), os.Environ())
}

// answerMeansProgram reports whether answer, the output of "type -t" (bash, fish), "whence -w" (zsh) or "which" (csh),
// identifies word as a program. The built-in commands echo, true and false count, because they behave like the
// programs.
func answerMeansProgram(answer, word string) bool {
	switch strings.TrimPrefix(answer, word+": ") {
	case "file", "command", "hashed":
		return true
	case "builtin", "shell built-in command.":
		return word == "echo" || word == "true" || word == "false"
	}
	return strings.HasPrefix(answer, "/")
}

// shellSetVariables lists the environment variables that shells set by themselves.
var shellSetVariables = strings.Fields("_ SHLVL PWD OLDPWD LOGNAME USER HOST GROUP HOSTTYPE MACHTYPE OSTYPE VENDOR NLSPATH")

// sameEnvironment reports whether printed, the output lines of env(1), matches the environment own, ignoring
// shellSetVariables.
func sameEnvironment(printed, own []string) bool {
	ours := strings.Split(strings.Join(own, "\n"), "\n")
	lines := func(all []string) []string {
		all = slices.DeleteFunc(slices.Clone(all), func(kv string) bool {
			name, _, _ := strings.Cut(kv, "=")
			return slices.Contains(shellSetVariables, name)
		})
		slices.Sort(all)
		return all
	}
	return slices.Equal(lines(printed), lines(ours))
}

// SubmittedCommand returns a command for a background job that does what the shell does with line, on any node. The
// result also carries the line in the syntax of sh, for display and for nodes that do not use the arguments.
func (s *Shell) SubmittedCommand(words []string, line string) control.Command {
	argv, script := s.commandForOtherMachine(words, line)
	if script == "" {
		var quoted []byte
		for i, w := range argv {
			if i > 0 {
				quoted = append(quoted, ' ')
			}
			quoted = parallel.AppendQuoted(quoted, w)
		}
		script = string(quoted)
	}
	return withoutRepetition(control.Command{Argv: argv, Line: script})
}

// withoutRepetition returns c with only the form that a node would execute, if both forms together might exceed the limit
// on a task's arguments.
func withoutRepetition(c control.Command) control.Command {
	const bytesPerWord, otherFields = 5, 16 << 10 // upper bounds for the encoding
	size := len(c.Line) + otherFields
	for _, word := range c.Argv {
		size += len(word) + bytesPerWord
	}
	switch {
	case size <= home.MaxBody:
		return c
	case proc.Words(c.Argv, c.Line).Shell != "":
		return control.Command{Line: c.Line}
	}
	return control.Command{Argv: c.Argv}
}
