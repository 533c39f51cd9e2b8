package command

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/steal"
)

// Limits of the encodings. The kernel's own are lower in most cases: 128 KiB for an argument, 6 MiB
// for all of them and the environment.
const (
	// MaxHeader and MaxBody are the longest encodings, in bytes.
	MaxHeader = 1 << 20
	MaxBody   = 8 << 20
	// MaxResult is the longest encoding of a Result.
	MaxResult = MaxInline + 16<<10
	// MaxInline is the largest output, both streams together, that a Result contains itself.
	MaxInline = 32 << 10
	// inlineThreshold is how much of them this release puts in: what is longer would not fit into a report, and travels beside it.
	inlineThreshold = steal.MaxValues - maxReason

	maxEnv  = 1 << 16 // variables
	maxArgs = 1 << 20
	maxPath = 4096
	// MaxGrow is how often a command starts again with twice its memory at most.
	MaxGrow = 10

	maxDevices = 1024 // of a command

	maxName   = 1024 // of a job, or host
	maxReason = 4096 // longer ones are cut

	minNice, maxNice = -20, 19
)

// The names of a command's outputs in package steal.
const (
	Stdout = 1
	Stderr = 2
	Files  = 3 // what it changed in the folder that it carries
)

// Values of Result.State, as users and programs see them.
const (
	Timeout     = "timeout"
	OutOfMemory = "out_of_memory"
)

// A Header is the common part of a job's commands.
type Header struct {
	Dir      string        // absolute; "" with Anywhere
	Anywhere bool          // in a scratch directory
	Env      []string      // "NAME=value": the whole environment, or with Anywhere the additions to a minimal one
	Umask    int           // negative: that of the node
	Timeout  time.Duration // 0: none
	Cores    int           // 0: not declared
	Memory   int64         // bytes; 0: not declared
	Job      string        // its name, for FILCH_JOB_ID; may be ""
	Nice     int           // nice value, -20 to 19; 0: that of the node
	By       string        // the job's submitter, as Submitter returns it; "": not known
	Grow     int           // how often a command starts again with twice its memory: see proc.Command
	Carry    *Carry        // nil: none. Else Dir is NoDir, and Env is as with Anywhere
}

// Carry says where a command finds the files of its home: see package carry.
type Carry struct {
	Folder, Key carry.Key
	Root        string       // the folder, at its home; absolute
	Dir         string       // the working directory, relative to the folder; "": the folder
	Choice      carry.Choice // for the home of a submitted job
	Env         []string     // the whole environment, for nodes that show commands their home's machine; nil: the home does not give that out
	Show        []string     // what a submitted job names outside of its folder, and may see
	Input       bool         // the home has a standard input for its command
	Short       bool         // that is a short file
	Joined      bool         // its standard output and error are one
	Shows       [2]int64     // from how many bytes on the home shows the standard output and error of its command while that runs; 0: it does not
	Away        *Away        // nil: the home has the files itself
	Checks      bool         // as carry.Place.Checks
}

// Away says that the home of a command has a snapshot of its files, and where these come from.
type Away struct {
	Snapshot string    // its name at the home
	Node     string    // the ID of the node on the machine that has the files
	Name     string    // and its name
	Key      carry.Key // under which that node gives them out
}

// NoDir is the directory of commands that carry their files. A node of a release that does not know how to cannot start them there.
const NoDir = "/dev/null/carried"

// A Body is one command.
type Body struct {
	// Argv is executed directly. If Line is there, too, the shell gets that instead where the
	// two would have different effects: see proc.Words.
	Argv    []string
	Line    string        // for the shell, if Argv is empty
	Seq     uint64        // number of the task, from 1; for FILCH_TASK_ID
	Timeout time.Duration // 0: the header's

	// Of a command that runs, for the node of its run: its first process, and the devices that it has.
	Process proc.Process
	Devices []string
}

// A Result is how a command ended. Stdout and Stderr are there if both are short; else
// OutLen and ErrLen are the lengths of the outputs that travel beside it.
type Result struct {
	State  task.State // Done or Failed
	Detail string     // Timeout, OutOfMemory, or ""
	Exit   int
	Signal int
	Reason string // why it failed, if its exit code does not show it
	Host   string // name of the node that ran it
	Start  time.Time
	Wall   time.Duration
	Usage  task.Usage

	OutLen, ErrLen int64
	Inline         bool
	Stdout, Stderr []byte
}

// command returns the runner's command for a task; try is counted from 1.
func (h *Header) command(b *Body, try int) proc.Command {
	c := proc.Command{Argv: b.Argv, Shell: b.Line}
	if len(b.Argv) > 0 {
		c = proc.Command{Argv: b.Argv}
		if b.Line != "" {
			c = proc.Words(b.Argv, b.Line)
		}
	}
	c.Timeout = h.Timeout
	if b.Timeout > 0 {
		c.Timeout = b.Timeout
	}
	c.MilliCores, c.Memory = 1000*h.Cores, h.Memory
	c.Grow = h.Grow
	c.Task, c.Job = task.ID(b.Seq), h.Job
	c.Attempt.N = uint32(try)
	return c
}

func (h *Header) check() error {
	switch {
	case h.Anywhere && h.Dir != "":
		return errors.New("a command submitted with --anywhere cannot have a working directory")
	case !h.Anywhere && (!filepath.IsAbs(h.Dir) || len(h.Dir) > maxPath):
		return fmt.Errorf("the directory %.80q is not an absolute path", h.Dir)
	case strings.IndexByte(h.Dir, 0) >= 0:
		return errors.New("the directory name contains a NUL byte")
	case h.Carry != nil && (h.Dir != NoDir || h.Carry.Dir != "" && !filepath.IsLocal(h.Carry.Dir) || !filepath.IsAbs(h.Carry.Root) || len(h.Carry.Root) > maxPath || len(h.Carry.Dir) > maxPath):
		return fmt.Errorf("a command that uses --carry has invalid directory settings (subdirectory %.80q, working directory %.80q)", h.Carry.Dir, h.Dir)
	case h.Umask < -1 || h.Umask > 0o777:
		return fmt.Errorf("invalid umask %d", h.Umask)
	case h.Nice < minNice || h.Nice > maxNice:
		return fmt.Errorf("invalid nice value %d", h.Nice)
	case h.Timeout < 0, h.Cores < 0, h.Memory < 0:
		return errors.New("the timeout, cores and memory must not be negative")
	case h.By != "" && !IsSubmitter(h.By):
		return fmt.Errorf("invalid submitter %.40q: expected NAME:UID", h.By)
	case h.Grow < 0 || h.Grow > MaxGrow:
		return fmt.Errorf("invalid number of restarts for a command that runs out of memory: %d (the limit is %d)", h.Grow, MaxGrow)
	case len(h.Job) > maxName:
		return fmt.Errorf("the job name is %d bytes long, and the limit is %d", len(h.Job), maxName)
	}
	env := h.Env
	if h.Carry != nil {
		env = slices.Concat(env, h.Carry.Env)
	}
	for _, kv := range env {
		if i := strings.IndexByte(kv, '='); i <= 0 || strings.IndexByte(kv, 0) >= 0 {
			return fmt.Errorf("%.40q is not a valid environment variable: expected NAME=VALUE", kv)
		}
	}
	return nil
}

func (b *Body) check() error {
	switch {
	case len(b.Argv) == 0 && b.Line == "":
		return errors.New("the command is empty: it has neither arguments nor a shell line")
	case len(b.Argv) > 0 && b.Argv[0] == "":
		return errors.New("the program name is empty")
	case b.Timeout < 0:
		return errors.New("the timeout must not be negative")
	}
	return nil
}

func (r *Result) check() error {
	switch {
	case r.State != task.Done && r.State != task.Failed:
		return fmt.Errorf("the command's result has the invalid state %v", r.State)
	case r.Detail != "" && r.Detail != Timeout && r.Detail != OutOfMemory:
		return fmt.Errorf("the command's result names an unknown cause of failure, %.40q", r.Detail)
	case r.OutLen < 0, r.ErrLen < 0, r.Wall < 0:
		return errors.New("the command's result has a negative output length or run time")
	case r.Inline && (int64(len(r.Stdout)) != r.OutLen || int64(len(r.Stderr)) != r.ErrLen || r.OutLen+r.ErrLen > MaxInline):
		return errors.New("the command's result is malformed: the length of its output is wrong")
	case !r.Inline && len(r.Stdout)+len(r.Stderr) > 0:
		return errors.New("the command's result is malformed: it includes output that should have been sent separately")
	}
	return nil
}

// Run executes c in the directory and environment of the header, whatever those of c are.
func (h *Header) Run(ctx context.Context, runner *proc.Runner, c proc.Command) proc.Result {
	dir, env, leave, err := h.prepareDir(c.User)
	if err != nil {
		return notStartedResult(err)
	}
	defer leave()
	c.Dir, c.Env, c.Nice = dir, env, h.Nice
	if h.Umask >= 0 {
		umask := h.Umask
		c.Umask = &umask
	}
	return runner.Run(ctx, c)
}

// prepareCarried sets c up for a folder that it carries. HOME and TMPDIR are a directory of its own, so that what a program keeps there is no
// result; leave removes it.
func (h *Header) prepareCarried(c *proc.Command) (leave func(), err error) {
	dir, leave := proc.ConfinedHome, func() {} // its sandbox has that
	if c.Within == nil {
		if dir, leave, err = makeScratch(c.User); err != nil {
			return nil, fmt.Errorf("cannot create a scratch directory for a command: %w", err)
		}
	}
	away := *h
	away.Env = Travelling(h.Env)
	c.Env, c.Nice = away.scratchEnv(dir), h.Nice
	if h.Umask >= 0 {
		umask := h.Umask
		c.Umask = &umask
	}
	return leave, nil
}

// withLocalDir is the header for a command that starts where its files are.
func (h *Header) withLocalDir() *Header {
	here := *h
	here.Dir, here.Carry = filepath.Join(h.Carry.Root, h.Carry.Dir), nil
	return &here
}

// Travelling is an environment for another machine: without what names places or people of this one.
func Travelling(env []string) []string {
	stays := []string{"HOME", "PATH", "PWD", "OLDPWD", "TMPDIR", "SHELL", "USER", "LOGNAME", "MAIL", "DISPLAY", "XAUTHORITY", "HOSTNAME", "_"}
	return slices.DeleteFunc(slices.Clone(env), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return name == "" || slices.Contains(stays, name) || strings.HasPrefix(name, "XDG_") || strings.HasPrefix(name, "SSH_") || strings.HasPrefix(name, "DBUS_")
	})
}

// prepareDir returns the directory of the job's commands, and their whole environment. leave removes a directory
// that was made for them.
func (h *Header) prepareDir(u *proc.User) (dir string, env []string, leave func(), err error) {
	if !h.Anywhere {
		return h.Dir, h.Env, func() {}, nil
	}
	if dir, leave, err = makeScratch(u); err != nil {
		return "", nil, nil, fmt.Errorf("cannot create a scratch directory for a command: %w", err)
	}
	return dir, h.scratchEnv(dir), leave, nil
}

// scratchEnv returns the environment of a command that runs anywhere: the declared variables, and of
// the node's only those that every command needs.
func (h *Header) scratchEnv(dir string) []string {
	env := []string{"PWD=" + dir}
	for _, kv := range []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "TMPDIR=" + dir} {
		name, _, _ := strings.Cut(kv, "=")
		if !slices.ContainsFunc(h.Env, func(have string) bool { return strings.HasPrefix(have, name+"=") }) {
			env = append(env, kv)
		}
	}
	for _, kv := range h.Env {
		if !strings.HasPrefix(kv, "PWD=") {
			env = append(env, kv)
		}
	}
	return env
}
