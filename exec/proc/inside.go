package proc

import (
	"errors"
	"os"
	"strings"
	"syscall"
)

// An insideError is a start failure of a command with a Watch, which looks up its directory and program itself.
type insideError struct {
	dir, loader bool // the working directory cannot be entered; the program's interpreter or loader is missing
	errno       syscall.Errno
}

func (e *insideError) Error() string { return e.errno.Error() }
func (e *insideError) Unwrap() error { return e.errno }

// insideShell is the shell of a command with a Watch.
const insideShell = "/bin/sh"

// search fills l.paths with the candidates that the child will try, following the PATH of env like execvp(3).
func (l *launch) search(c *Command, env *environment) {
	script := c.Shell
	if script == "" && c.line != "" && (env.everything || env.shellOnly[c.Argv[0]]) {
		script = c.line
	}
	if script != "" {
		l.path, l.paths, l.argv = insideShell, []string{insideShell}, shellArgs(script)
		return
	}
	name := c.Argv[0]
	if strings.Contains(name, "/") {
		l.paths = []string{name}
	} else {
		if c.line != "" && twinWords[name] { // a shell would use its built-in, which matches the system's program
			l.paths = append(l.paths, "/usr/bin/"+name, "/bin/"+name)
		}
		for _, dir := range env.path {
			if dir == "" {
				dir = "."
			}
			l.paths = append(l.paths, dir+"/"+name)
		}
	}
	l.path, l.argv = l.paths[0], c.Argv
}

// explainInside fills in s for a command with a Watch.
func explainInside(s *StartError, l *launch, err error) {
	var inside *insideError
	errors.As(err, &inside)
	switch {
	case errors.Is(err, syscall.E2BIG):
		s.What = tooLong(l)
	case inside != nil && inside.dir:
		s.What = "cannot enter the working directory " + l.dir + " (create it, or choose another)"
	case inside != nil && inside.loader:
		s.Exit, s.What = ExitNotFound, noInterpreter
	case errors.Is(err, os.ErrNotExist) && len(l.paths) == 1:
		s.Exit, s.What = ExitNotFound, "no such file: check the path"
	case errors.Is(err, os.ErrNotExist):
		*s = *notFound(s.Name, err)
	case errors.Is(err, syscall.EISDIR):
		s.What = "it is a directory, not a program"
	case errors.Is(err, os.ErrPermission):
		s.What = "permission denied: make it executable (chmod +x), and check that its file system is not mounted noexec"
	case errors.Is(err, syscall.ENOEXEC):
		s.What = "not a program for this machine, and not a script"
	default:
		s.What = "it cannot be executed: " + err.Error()
	}
}
