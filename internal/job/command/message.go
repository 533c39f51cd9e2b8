package command

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/internal/carry/checkpoint"
	"github.com/filchsched/filch/internal/carry/folder"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/command/jobinput"
	"github.com/filchsched/filch/internal/command/live"
	"github.com/filchsched/filch/internal/command/places"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/steal"
)

// These are the limits of the encodings. The kernel's own limits are usually lower: 128 KiB for an argument, and 6 MiB
// for all arguments and the environment.
const (
	// MaxHeader and MaxBody are the longest encodings, in bytes.
	MaxHeader = 1 << 20
	MaxBody   = 8 << 20
	// MaxResult is the longest encoding of a Result, in bytes.
	MaxResult = MaxInline + 16<<10
	// MaxInline is the most bytes of standard output and standard error together that a Result may contain.
	MaxInline = 32 << 10
	// inlineThreshold is the most bytes of output that this release puts into a Result. Longer output would not fit
	// into the message that reports outcomes to the home node, and is sent separately.
	inlineThreshold = steal.MaxValues - maxReasonBytes

	maxEnvVars = 1 << 16 // environment variables in a Header
	maxArgs    = 1 << 20
	maxPath    = 4096
	// MaxGrow is the maximum number of times that a command restarts with twice its memory.
	MaxGrow = 10

	maxDevices = 1024 // devices, such as GPUs, per command

	maxNameBytes   = 1024 // bytes of a job or host name
	maxReasonBytes = 4096 // bytes of a failure's reason; longer reasons are truncated

	minNice, maxNice = -20, 19
)

// These constants name the outputs of a command. They are the values of steal.Output.Name.
const (
	Stdout = 1
	Stderr = 2
	Files  = 3 // the changes that a carried command made to its files
)

// These are the values of Result.Detail. Users and programs see them as the task's state.
const (
	Timeout     = "timeout"
	OutOfMemory = "out_of_memory"
)

// A Header is the common part of a job's commands.
type Header struct {
	Dir      string        // the working directory as an absolute path; "" if Anywhere is set
	Anywhere bool          // the commands run in a scratch directory
	Env      []string      // "NAME=value"; the whole environment, or additions if Anywhere is set
	Umask    int           // if negative, the node's umask applies
	Timeout  time.Duration // time limit for each command; 0 means none
	Cores    int           // cores per command; 0 if not declared
	Memory   int64         // bytes of memory per command; 0 if not declared
	Job      string        // the job's name, for FILCH_JOB_ID; may be empty
	Nice     int           // nice value from -20 to 19; if 0, the node's own applies
	By       string        // the submitter as NAME:UID, or "" if unknown
	Grow     int           // how often a command may restart with twice the memory; see proc.Command
	Carry    *Carry        // set for carried commands; Dir is then NoDir, and Env has only additions
	// OutputLimit is the number of bytes from which the executing node cuts a stream, because the home node could not
	// store it; see proc.Command. 0 means no limit.
	OutputLimit int64

	Rlimits []proc.Rlimit  // the resource limits of the submitter; if nil, the node's own apply
	Live    *live.Settings // set if the run wants output while the commands run
	// Input is the standard input that every command gets.
	Input jobinput.Description
	// Declared names the variables of Env that a carried command gets although Travelling would leave them out.
	Declared []string
	// MinRlimits, unless it is empty, replaces Rlimits with those of its limits that are above the node's own.
	MinRlimits []proc.Rlimit
	// Withheld has the variables that stay on the user's machine: as NAME=VALUE in the header that a node of that machine
	// stores, and as NAME everywhere else. See withheld.go.
	Withheld []string
	// Repeatable lets a carried command restart even after it has connected to another machine (--idempotent).
	Repeatable bool
	// Places is like Body.Places, for all commands of a submitted job.
	Places []places.Place
	// Lasting gives commands with Anywhere the lasting directory of their Device. Those with an Assignment get it anyway.
	Lasting bool
}

// Carry tells a carried command where to find the files of its home machine. See package carry.
type Carry struct {
	Folder, Key wire.Key
	Root        string        // absolute path of the carried directory on the home machine
	Dir         string        // the working directory relative to Root; "" means Root
	Choice      folder.Choice // the files to send and fetch, for the home node of a submitted job
	Env         []string      // the whole environment, for commands with a view; nil if not shared
	Show        []string      // paths outside Root that the job has named, and that its commands may see
	Input       bool          // the home node supplies standard input
	Short       bool          // the standard input is a short file
	Joined      bool          // standard output and standard error are one stream
	Away        *Away         // set if the home node has only a snapshot of the files
	Checks      bool          // the home node validates the command against the original files; see sandbox.Place
	// Project lets the node that has the directory recognise it later; see internal/carry/projectdir. It may be nil.
	Project []byte
}

// Away describes the snapshot from which a home node serves a command's files, and the origin of that snapshot.
type Away struct {
	Snapshot string   // the snapshot's name on the home node
	Node     string   // the ID of the node on the machine with the original files
	Name     string   // the name of the node with the original files
	Key      wire.Key // the key under which the node with the original files shares them
}

// NoDir is the Header.Dir of carried commands. It cannot exist.
const NoDir = "/dev/null/carried"

// A Body is one command.
type Body struct {
	// Argv is executed directly. If Line is also set, the shell runs Line instead wherever the two would behave
	// differently; see proc.Words.
	Argv    []string
	Line    string        // a shell command line, used if Argv is empty
	Seq     uint64        // the task's number, counted from 1, for FILCH_TASK_ID
	Timeout time.Duration // the command's time limit; if 0, Header.Timeout applies

	// Process and Devices describe a running command to the node of its run: they are its first process and the devices
	// that it uses.
	Process proc.Process
	Devices []string

	// Results is the absolute path at which the home node writes the command's output (see ResultFilesAt), or "".
	Results string
	// Checkpoint is the path of --checkpoint relative to the working directory, or "".
	// Several paths are joined by checkpoint.JoinPaths.
	Checkpoint string

	// Assignment is set for the commands of a job for each node.
	Assignment

	// Places has the directories that a node must share with the home machine, besides Header.Dir, in order to start the command.
	Places []places.Place
}

// A Result describes how a command ended. If Inline is set, Stdout and Stderr hold its output. Otherwise the output is
// sent separately. OutLen and ErrLen give its length in both cases.
type Result struct {
	State  task.State // Done or Failed
	Detail string     // Timeout, OutOfMemory, or ""
	Exit   int
	Signal int
	Reason cause.Cause // why the command failed, if its exit code does not show it
	Host   string      // name of the node that ran the command
	Start  time.Time
	Wall   time.Duration
	Usage  task.Usage

	OutLen, ErrLen int64
	Inline         bool
	Stdout, Stderr []byte
	// Omitted is, for standard output and standard error, the number of bytes that were cut out because of
	// Header.OutputLimit, or at the beginning because of live.Settings.Trims. They do not count in OutLen and ErrLen.
	Omitted [2]int64
	// Notice names the limits that the node's kernel does not enforce. Only a job's first results on a node have it.
	Notice string
}

// command returns the proc.Command that executes a task. try numbers the task's attempts from 1.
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
	if h.OutputLimit > 0 {
		c.OutputLimit = max(h.OutputLimit, 4*proc.TailBytes)
	}
	c.Grow, c.Rlimits = h.Grow, h.Rlimits
	if len(h.MinRlimits) > 0 {
		c.Rlimits = proc.RaisedRlimits(h.MinRlimits)
	}
	if b.Checkpoint != "" {
		c.Grace, _ = checkpoint.Grace(h.Env) // the submitter has reported an invalid value
	}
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
	case len(h.Job) > maxNameBytes:
		return fmt.Errorf("the job name is %d bytes long, and the limit is %d", len(h.Job), maxNameBytes)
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
	case b.Results != "" && !filepath.IsAbs(b.Results):
		return fmt.Errorf("the path %.80q for the command's output is not absolute", b.Results)
	case b.Timeout < 0:
		return errors.New("the timeout must not be negative")
	}
	return b.Assignment.check()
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

// Run executes c in the header's directory and environment, which override those of c.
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

// prepareCarried sets the environment, nice value and umask of a carried command. HOME and TMPDIR point to a scratch
// directory, so that files that a program stores there do not become results. The sandbox provides that directory.
func (h *Header) prepareCarried(c *proc.Command) {
	away := *h
	away.Env = h.TravellingEnv()
	c.Env, c.Nice = away.scratchEnv(proc.ConfinedHome), h.Nice
	if h.Umask >= 0 {
		umask := h.Umask
		c.Umask = &umask
	}
}

// withLocalDir returns the header for a carried command that runs on the machine with its files, in their real
// directory.
func (h *Header) withLocalDir() *Header {
	here := *h
	here.Dir, here.Carry = filepath.Join(h.Carry.Root, h.Carry.Dir), nil
	return &here
}

// Travelling returns a copy of env for use on another machine, without the variables that name this machine's paths,
// users and sessions.
func Travelling(env []string) []string { return (&Header{Env: env}).TravellingEnv() }

// TravellingEnv is like Travelling for h.Env, but keeps the variables of h.Declared.
func (h *Header) TravellingEnv() []string {
	return slices.DeleteFunc(slices.Clone(h.Env), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return name == "" || describesMachine(name) && !slices.Contains(h.Declared, name)
	})
}

// describesMachine reports whether the named variable is about a machine's paths, users or sessions.
func describesMachine(name string) bool {
	stays := []string{"HOME", "PATH", "PWD", "OLDPWD", "TMPDIR", "SHELL", "USER", "LOGNAME", "MAIL", "DISPLAY", "XAUTHORITY", "HOSTNAME", "_"}
	return slices.Contains(stays, name) || strings.HasPrefix(name, "XDG_") || strings.HasPrefix(name, "SSH_") || strings.HasPrefix(name, "DBUS_")
}

// prepareDir returns the working directory and the whole environment for a command. leave removes the directory if it
// was created for the command.
func (h *Header) prepareDir(u *proc.User) (dir string, env []string, leave func(), err error) {
	if !h.Anywhere {
		return h.Dir, h.Env, func() {}, nil
	}
	if dir, leave, err = makeScratch(u); err != nil {
		return "", nil, nil, fmt.Errorf("cannot create a scratch directory for a command: %w", err)
	}
	return dir, h.scratchEnv(dir), leave, nil
}

// scratchEnv returns the environment for a command with the scratch directory dir: the declared variables, PWD, and
// defaults for PATH, HOME and TMPDIR.
func (h *Header) scratchEnv(dir string) []string {
	env := []string{"PWD=" + dir}
	for _, kv := range []string{"PATH=" + pathWithFilch(), "HOME=" + dir, "TMPDIR=" + dir} {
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
