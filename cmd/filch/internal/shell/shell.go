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
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/control"
)

// A Shell runs the command lines that need one, as "SHELL -c LINE". It is safe for concurrent use.
type Shell struct {
	Argv   []string // its program, and what comes before -c; nil is sh, as package proc finds it
	Name   string   // by which another machine finds the program
	Syntax parallel.Syntax
	bypass bypassPolicy
	Dir    string // where commands run; "" is here

	mu          sync.Mutex      // guards known
	bypassCache map[string]bool // by the first word of a plain line: whether the shell only starts a program
}

// An omission says whether a plain line, which is a program and its arguments, may be executed without its shell.
type bypassPolicy uint8

const (
	bypassAlways     bypassPolicy = iota // the shell does nothing else
	bypassAfterProbe                     // it reads startup files, which may define anything: ask it (probeIsProgram)
	bypassNever                          // what the shell does is not known
)

// Choose returns the shell that GNU parallel would use, so that a command means the same as where it was typed. That
// is the shell in $PARALLEL_SHELL, or else the nearest shell among the ancestors of this process, or else $SHELL, or
// else sh. Commands run in dir, or in the current directory if dir is empty.
func Choose(dir string) (*Shell, error) {
	s, err := chooseShellFrom(os.Getenv, ancestors())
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
	// The shell of an account without logins is a program that refuses them.
	if path := findProgram(getenv("SHELL")); path != "" && !strings.HasSuffix(path, "/nologin") && !strings.HasSuffix(path, "/false") {
		return New([]string{path}, getenv), nil
	}
	return New([]string{"sh"}, getenv), nil
}

// findProgram returns the path of a program; "" if there is none.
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

// portableCommand is the same for another machine, which finds the shell by its name, or has to say that it has none: words
// to execute, and a line for sh, which each machine has. With both, the line is what the words are made of, and sh gets
// it where it has other ideas of them.
func (s *Shell) portableCommand(words []string, line string) (argv []string, script string) {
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
		return s.portableCommand(words, line)
	case s.Syntax == parallel.Bourne:
		return s.portableCommand(nil, "export "+strings.Join(variables, " ")+"; "+line)
	}
	argv, _ = s.portableCommand(nil, line) // there is no script: this is not sh
	return append(append([]string{"env"}, variables...), argv...), ""
}

// IsMissing reports whether reason, which another machine gave for not running a command, means that the machine lacks
// this shell.
func (s *Shell) IsMissing(reason string) bool {
	return s.Argv != nil && strings.HasPrefix(strings.TrimPrefix(reason, "filch: "), strconv.Quote(s.Name)+": ")
}

// WithDefinitions returns a command line that runs definitions and then line. It takes care of zsh, where an alias has
// no effect in the line that defines it.
func (s *Shell) WithDefinitions(definitions, line string) string {
	if strings.Contains(s.Name, "zsh") {
		line = string(s.Syntax.AppendQuoted([]byte("eval "), line))
	}
	return definitions + "\n" + line
}

// shellArgv are the words that have the shell run line. A blank keeps a line that begins with "-"
// or "+" from being taken for options.
func (s *Shell) shellArgv(program, line string) []string {
	if strings.HasPrefix(line, "-") || strings.HasPrefix(line, "+") {
		line = " " + line
	}
	return append(append([]string{program}, s.Argv[1:]...), "-c", line)
}

// maxBypassCache bounds what is remembered of first words. Only lines that are commands themselves have many.
const maxBypassCache = 4096

// canBypass reports whether the shell does nothing with line but start the program words[0] with these words.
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
	c, _ := proc.Parse(line) // a NUL in there is found when the command is started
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
	// maxProbes is how many different words a shell is asked about. Commands with further ones run in the shell.
	maxProbes = 8
	// probeTimeout is how long an answer may take. Startup files that take longer than that hold up every command.
	probeTimeout = 10 * time.Second
)

// probeIsProgram asks the shell whether a line that begins with word starts the program of that name, in the
// environment that is ours. The startup files of the shell may define a function or an alias of that name, or change variables. One
// question costs as much as running one command in the shell. The caller has s.mu.
func (s *Shell) probeIsProgram(word string) bool {
	if len(s.bypassCache) >= maxProbes {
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

// answerMeansProgram reads the answer of bash and fish, of zsh, or of csh. A built-in command that does what the program does is one.
func answerMeansProgram(answer, word string) bool {
	switch strings.TrimPrefix(answer, word+": ") {
	case "file", "command", "hashed":
		return true
	case "builtin", "shell built-in command.":
		return word == "echo" || word == "true" || word == "false"
	}
	return strings.HasPrefix(answer, "/")
}

// shellSetVariables are variables that shells set by themselves.
var shellSetVariables = strings.Fields("_ SHLVL PWD OLDPWD LOGNAME USER HOST GROUP HOSTTYPE MACHTYPE OSTYPE VENDOR NLSPATH")

// sameEnvironment compares what env prints with our environment, apart from what shells set by themselves.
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
	argv, script := s.portableCommand(words, line)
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
	return control.Command{Argv: argv, Line: script}
}
