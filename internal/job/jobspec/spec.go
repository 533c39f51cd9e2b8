// Package jobspec defines what the options of a job of commands mean.
//
// Every way to start a job describes it as a [Spec]: "filch run", "filch exec" and the Python library in the process of
// the run, and "filch submit", job files, the control API and node.CommandJob on the job's home node. [Compile] turns a
// Spec into a [Plan]: the terms under which the scheduler leases the tasks, the header that tells a node how to execute
// them, and notices for the user. It is a list of named rules (compile.go). A rule makes no system calls, and finds all
// that it must know about the machine and the cluster in [Facts].
//
// "filch submit" compiles its job too, before it sends it. That yields the notices, the early refusals and --dry-run.
//
// A Spec embeds control.Submission, the form in which a job is sent and stored, so no conversion can lose an option. The
// journal stores the terms and the header, so whatever a rule puts there survives a restart.
//
// A run is deliberately no submitted job. It needs the user's rights, terminal and endless input, and it works without
// a node. [Run] holds the few settings in which it differs.
package jobspec

import (
	"math"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/internal/command/jobinput"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/steal/core"
)

// A Spec describes a job of commands.
type Spec struct {
	control.Submission
	// Durable is set if the job survives a restart of its home node.
	Durable bool
	// HasSiblings is set if the job is submitted together with others, on which it may depend.
	HasSiblings bool
	// Snapshot is set if the job's files are sent to its home node. It is empty until they have arrived.
	Snapshot *command.Away
	// Run is nil for a submitted job.
	Run *Run

	table        *control.CommandTable // set if Commands are templates
	choosesNodes bool                  // the job will run on each node, and ChooseNodes is about to find them
}

// A Run holds the settings that only a job in the foreground has. Its commands are not known in advance, so its Spec has
// their template as its only command.
type Run struct {
	Name    string        // the value of $FILCH_JOB_ID
	Program string        // the name under which estimates are stored
	Nice    int           // the nice value of the run's process
	Rlimits []proc.Rlimit // the resource limits of the run's process
	Input   jobinput.Description

	IsExec        bool // the run is "filch exec"
	NeedsShell    bool // only a shell can start the commands
	NamesFiles    bool // each command adds paths to Send or Fetch
	SharesStreams bool // the commands use the standard input or output of the run directly
	HasChannels   bool // the commands are the workers of a Python program
}

// New returns the Spec of a submitted job. It fails if the job's templates are malformed.
func New(s control.Submission) (spec *Spec, err error) {
	spec = &Spec{Submission: s}
	if s.Values != nil {
		spec.table, err = s.Table()
	}
	return spec, err
}

// Len returns the number of tasks of a submitted job. For an array that is too long, it returns one more than the limit.
func (s *Spec) Len() int {
	switch {
	case len(s.Commands) == 0:
		return 0
	case s.Array != nil:
		return int(min(s.Array.Last-s.Array.First, defaults.MaxJobTasks)) + 1
	case s.table != nil:
		return s.table.Len()
	}
	return len(s.Commands)
}

// Command returns the command of task i, which must be less than Len.
func (s *Spec) Command(i int) control.Command {
	switch {
	case s.Array != nil:
		body := s.series().At(i)
		return control.Command{Argv: body.Argv, Line: body.Line}
	case s.table != nil:
		return s.table.At(i)
	}
	return s.Commands[i]
}

// series returns the commands of an array.
func (s *Spec) series() *command.Series {
	return &command.Series{Argv: s.Commands[0].Argv, Line: s.Commands[0].Line, First: s.Array.First}
}

// isForEachNode reports whether the job's tasks belong to particular nodes.
func (s *Spec) isForEachNode() bool {
	return s.choosesNodes || len(s.TaskNodes) > 0 || slices.Contains(s.Require, task.EachNodeLabel)
}

// WaitsForNodes reports whether a submitted job waits for the nodes that it names while they are away.
func (s *Spec) WaitsForNodes() bool {
	return len(s.TaskNodes) > 0 || len(s.On) > 0 && s.LostAfter() > core.LeaseTTL
}

// LostAfter returns LostAfterSeconds as a duration.
func (s *Spec) LostAfter() time.Duration { return durationOf(s.LostAfterSeconds) }

// TakeoverAfter returns TakeoverSeconds as a duration.
func (s *Spec) TakeoverAfter() time.Duration { return durationOf(s.TakeoverSeconds) }

// MaxSeconds is the longest time that a Spec may state.
const MaxSeconds = math.MaxInt32

func durationOf(seconds float64) time.Duration {
	return time.Duration(math.Round(min(max(seconds, -MaxSeconds), MaxSeconds) * float64(time.Second)))
}

// MaxProgramName limits the length of a program's name in bytes. It is well below the limit for the name of terms.
const MaxProgramName = 128

// ProgramName returns the base name of a command's first word after any assignments, under which its estimates are stored.
func ProgramName(argv []string, line string) string {
	return ProgramOfLine(shellLineOrProgram(command.WithoutTaskID(argv, line)))
}

// leadingAssignments matches the assignments of variables at the beginning of a shell line, with their quoted parts and
// command substitutions.
var leadingAssignments = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(\s*[A-Za-z_]\w*=('[^']*'|"(\\.|[^"\\])*"|\$\([^)]*\)|\\.|[^\s'"\\;&])*[\s;&]*)+`)
})

// ProgramOfLine is like ProgramName for a shell line.
func ProgramOfLine(line string) string {
	words := strings.Fields(line)
	if len(words) > 0 && strings.Contains(words[0], "=") {
		words = strings.Fields(leadingAssignments().ReplaceAllString(line, ""))
	}
	if len(words) == 0 {
		return "sh"
	}
	return task.Clip(filepath.Base(words[0]), MaxProgramName)
}

// shellLineOrProgram returns a command's shell line if it needs a shell, and otherwise the name of its program.
func shellLineOrProgram(argv []string, line string) string {
	if script := command.ShellLine(argv, line); script != "" {
		return script
	}
	if len(argv) > 0 {
		return argv[0]
	}
	return line
}
