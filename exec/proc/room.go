package proc

import (
	"context"
	"fmt"
	"math"
)

const (
	// filesPerCommand counts both ends of two pipes, and a pidfd.
	filesPerCommand = 5

	// filesForOthers reserves one in this many descriptors for spill files, input and all other uses.
	filesForOthers = 4

	// maxRunning limits the number of concurrent commands. Each needs an operating-system thread to wait for it, and Go
	// aborts a process that reaches 10,000 threads.
	maxRunning = 4000

	// processesPerCommand is how much of a process limit one command uses: the command and one child, a waiting thread
	// each in filch and the supervisor, and two more threads that the Go runtime creates for these goroutines.
	processesPerCommand = 6

	// threadsForOthers is the number of threads reserved for the rest of this program and of the supervisor.
	threadsForOthers = 12

	// fewProcesses is the process limit below which threads are created in advance (reserveThreads).
	fewProcesses = 600

	// supervisedProcesses is the process limit below which filch starts commands itself, because a supervisor uses as
	// much of the limit as three commands.
	supervisedProcesses = 30

	// processesPerChild replaces processesPerCommand without a supervisor: the command, one child, and a waiting
	// thread.
	processesPerChild = 3

	// threadsBesideChildren is the number of threads that filch may need without a supervisor, besides one per command.
	threadsBesideChildren = 5

	// leastProcesses is the lowest usable process limit. Below it, a command may be unable to start a child, although
	// five would do on an idle machine.
	leastProcesses = threadsBesideChildren + processesPerChild
)

// roomFor returns how many commands can run at once, given the limit on open files (0 if unknown) and the number of
// processes and threads that may still be created.
func roomFor(openFiles, processes int64) int {
	n := (processes - threadsForOthers) / processesPerCommand
	if processes < supervisedProcesses {
		n = min((processes-threadsBesideChildren)/processesPerChild, (supervisedProcesses-threadsForOthers)/processesPerCommand)
	}
	if openFiles > 0 {
		n = min(n, (openFiles-openFiles/filesForOthers)/filesPerCommand)
	}
	return int(max(1, min(n, maxRunning)))
}

// Capacity returns how many commands the Runner runs at once; further calls of Run wait. It follows from the limits on
// open files, processes and threads, and is at least in the hundreds on typical systems.
func (r *Runner) Capacity() int { return cap(r.room) }

// MostCommands returns the Capacity that a new Runner would have, and a description of the limit that determines it. It
// ignores a process limit that is too low for any command, because New reports that error.
func MostCommands() (most int, limit string) {
	files, processes := openFiles(), leastProcessLimit()
	if processes.free < leastProcesses {
		processes.free = math.MaxInt64
	}
	most = roomFor(files, processes.free)
	switch {
	case most < roomFor(files, math.MaxInt64):
		return most, processes.what
	case most < maxRunning:
		return most, fmt.Sprintf("ulimit -n is %d", files)
	}
	return most, "filch's built-in limit"
}

// enter waits until another command may run. It returns false if ctx is done first.
func (r *Runner) enter(ctx context.Context) bool {
	select {
	case r.room <- struct{}{}:
		return true
	default:
	}
	select {
	case r.room <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// leave makes room for another command.
func (r *Runner) leave() { <-r.room }

// tooLow returns the error for a limit under which no command can run.
func (l processLimit) tooLow() error {
	return fmt.Errorf("%s: filch needs %d more processes to run a command, but only %d are allowed; raise the limit by %d or more", l.what, leastProcesses, l.free, leastProcesses-l.free)
}
