package proc

import (
	"cmp"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// A Command says what to execute and in which surroundings. The zero value of
// each field is the usual case; a Command is a plain value and may be copied.
type Command struct {
	Argv  []string // executed directly when Shell is ""
	Shell string   // a script for `sh -c` when not ""
	Dir   string   // working directory; "" is the caller's
	Env   []string // nil: the caller's as New found it; else the whole environment, "NAME=value"
	Also  []string // variables that come to those of the environment, or replace them
	Stdin *os.File // nil: /dev/null. The caller keeps ownership
	Umask *int     // nil: the caller's. Windows has none
	Nice  int      // nice value; 0: the caller's, as where a lower one than that is not allowed. Needs a supervisor
	User  *User    // the user that runs it; nil: the caller's user. Needs MayChangeUser

	// Stdout and Stderr are where output goes while the command runs; nil: it is captured, and the
	// Result has it. An *os.File the command gets for its own and writes to without us. Into any other
	// Writer we write what the command wrote, in order and as it arrives, some 64 KiB at a time at most.
	// While a Write has not returned the command can write as much as a pipe holds, and then waits.
	// The two Writers may be called at the same time.
	//
	// Run returns when everything has been written. After an error of a Writer the command finds
	// its stream closed (SIGPIPE), and the end is a *Failure. When the command was stopped, Run waits for
	// a Write for as long as a command has to end, and then returns without it; only
	// then a Writer may still be at work after Run.
	Stdout, Stderr io.Writer

	// Joined has standard error go where standard output goes, so that all that the command prints is in order. Stderr gets nothing then.
	Joined bool

	// Printed shows captured output to other goroutines while the command runs; nil: to none.
	Printed *Printed

	// Used shows to other goroutines what the command uses while it runs; nil: to none.
	Used *Used

	// Waits is called with the reason when the command has to wait for devices or memory that other programs on this
	// machine have, and with "" when it goes on. nil: the Runner's Notice gets the first reason.
	Waits func(why string)

	// Foreground leaves the command in the caller's process group, for one that is to have the
	// caller's terminal: what the terminal sends (INT, TSTP, …) reaches both, and both stop and
	// go on as one job of a shell. Then what ends the command goes to its first process alone. What
	// it started is then left behind, and ended by Close.
	Foreground bool

	// Within are the only folders that the command may use, for one that is not trusted; it can neither connect to anything nor start programs. nil: it may use what
	// its user may. Such a command has to be a WebAssembly program (see Confines), and its Dir is in one of them.
	Within []Folder

	// Watch has the caller see the command's system calls; nil: none.
	Watch *Watch

	// Signals are sent to the command as they come, while it runs; one that comes before it has
	// started, as soon as it has. nil is none.
	Signals <-chan os.Signal

	// Timeout is how long the command may run, counted from its start. Then it is stopped
	// as if it were cancelled, and its end is a *TimeoutError. 0 is for ever.
	Timeout time.Duration

	// Leash is a deadline that may move. A command that it ended is cancelled, with ErrLeash. nil is none.
	Leash *Leash

	// MilliCores (thousandths of a core) and Memory (bytes) are what the command may use at most; 0: no limit. OMP_NUM_THREADS and
	// GOMAXPROCS tell it the cores, rounded up, unless the environment has them already. Runner.Limits says how limits are enforced.
	MilliCores int
	Memory     int64

	// MemoryRequest is how much memory (bytes) the kernel leaves to the command while others want more; 0: as much as Memory.
	MemoryRequest int64

	// Grow is how often the command starts again with twice its memory, request and limit, after it was ended because it had used up its own. What it
	// printed before is dropped, so it has no effect for a command with a Stdin, Stdout or Stderr.
	Grow int

	// Grants are the other resources that the command was granted, at most one of each name.
	Grants []Grant

	// What the command sees of itself as FILCH_TASK_ID, FILCH_JOB_ID and FILCH_ATTEMPT, the
	// last one being Attempt.N. What is zero is not set.
	Task    task.ID
	Job     string
	Attempt task.Attempt

	// line is what Parse made Argv from. Run falls back to the shell with it
	// when only the shell can know what the first word means.
	line string

	kept []string // names of the locks that it has: see around.go
}

// request is how much memory c was promised; 0: none.
func (c *Command) request() int64 { return cmp.Or(c.MemoryRequest, c.Memory) }

// limited reports whether a cgroup has something to do for c.
func (c *Command) limited() bool { return c.request() > 0 || c.MilliCores > 0 }

// The classes of commands, by what the kernel may kill when the machine has no memory left: the higher first, and filch last.
const (
	guaranteed = iota + 1 // promised as much as it may use
	burstable             // promised less
	bestEffort            // promised none
	classes
)

func (c *Command) class() int {
	switch r := c.request(); {
	case r <= 0:
		return bestEffort
	case r < c.Memory || c.Memory <= 0:
		return burstable
	}
	return guaranteed
}

// variables are what c adds to the environment env.
func (c *Command) variables(env []string) []string {
	var add []string
	if c.MilliCores > 0 {
		cores := strconv.Itoa((c.MilliCores + 999) / 1000)
		for _, name := range []string{"OMP_NUM_THREADS", "GOMAXPROCS"} {
			if !hasVariable(env, name) {
				add = append(add, name+"="+cores)
			}
		}
	}
	for i := range c.Grants {
		add = append(add, c.Grants[i].variables()...)
	}
	if len(c.kept) > 0 || hasVariable(env, keptVariable) { // that of another machine means nothing here
		add = append(add, keptVariable+"="+strings.Join(append(locksAround(), c.kept...), " "))
	}
	add = append(add, c.Also...)
	if c.Task != 0 {
		add = append(add, "FILCH_TASK_ID="+strconv.FormatUint(uint64(c.Task), 10))
	}
	if c.Job != "" {
		add = append(add, "FILCH_JOB_ID="+c.Job)
	}
	if c.Attempt.N != 0 {
		add = append(add, "FILCH_ATTEMPT="+strconv.FormatUint(uint64(c.Attempt.N), 10))
	}
	return add
}
