//go:build !linux

package proc

import (
	"context"
	"errors"
	"math"
	"os"
	"sync/atomic"
	"time"
)

var started = time.Now()

// Clock is the time since this process started. On macOS and Windows it stands still while the machine
// sleeps: a node that wakes up takes its leases to be as young as before, until the first heartbeat is
// answered or refused. In testing/synctest, Clock is the virtual time.
func Clock() time.Duration {
	now := time.Now()
	if now == now.Round(0) {
		return virtual(now)
	}
	return now.Sub(started)
}

// createSpill makes a file in dir and unlinks it, where an open file can be
// unlinked (not on Windows).
func createSpill(dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, spillPattern)
	if err != nil {
		return nil, err
	}
	os.Remove(f.Name())
	return f, nil
}

// closeSpill closes a spill file and makes sure that it is gone.
func closeSpill(f *os.File) error {
	err := f.Close()
	os.Remove(f.Name()) // fails where createSpill could do it, as it should
	return err
}

// groupLives cannot tell zombies apart here.
func groupLives(int) bool { return true }

// limits are not enforced on this system.
type limits struct{}

func (*limits) tidy()  {}
func (*limits) close() {}

// A limited is empty here: memory is watched on Linux only.
type limited struct{}

func (*Runner) prepareLimits(*Command, *launch) (*limited, error) { return nil, nil }

func (*limited) watch(process)         {}
func (*limited) rest()                 {}
func (*limited) report(*Result)        {}
func (*limited) tooLittle() bool       { return false }
func (*limited) drop(*Runner, *launch) {}

func (*limited) leaveGroups(*Runner, *launch) bool { return false }

// MemoryWithoutCgroup and CoresWithoutCgroup say how a grant is enforced where there is no cgroup.
const (
	MemoryWithoutCgroup = "told to commands, but not enforced"
	CoresWithoutCgroup  = "told to commands, but not enforced"
)

// errNoCgroups is the reason on systems other than Linux.
var errNoCgroups = errors.New("there are none on this system")

// NoCgroup returns why the memory and the cores that c is granted are not enforced by a
// cgroup. Each is nil if they are, or if c is granted none. It is safe for concurrent use.
func (r *Runner) NoCgroup(c Command) (memory, cores error) {
	if c.Memory > 0 {
		memory = errNoCgroups
	}
	if c.MilliCores > 0 {
		cores = errNoCgroups
	}
	return memory, cores
}

// Limits describes how the grants of commands (Command.Memory, Command.MilliCores) are
// enforced on this machine, and why not better.
func (r *Runner) Limits() string {
	return "memory and cores: told to commands, not enforced (there is no way on this system)"
}

// MemoryLimit is how much memory, in bytes, the cgroup of this process and those around it
// allow; math.MaxInt64 if they set no bound, or none that can be seen from here.
func MemoryLimit() int64 { return math.MaxInt64 }

// machineMemory is not known here.
func machineMemory() int64 { return 0 }

// keepMemory does nothing here.
func keepMemory(context.Context, *Command) (free func(), ok bool, err error) {
	return func() {}, true, nil
}

// Divide returns all cores here: filches on one machine do not see each other.
func (*CoreUse) Divide(all, _ int) int { return all }

// Close does nothing here.
func (*CoreUse) Close() {}

// MayChangeUser reports whether this process may run commands as other users. On this system none does.
func MayChangeUser() bool { return false }

// As calls f: there is no other user here.
func As(_ *User, f func() error) error { return f() }

// A Pressure sees nothing on this system.
type Pressure struct{}

// Short is false.
func (*Pressure) Short(time.Duration) bool { return false }

// startOf is not known here.
func startOf(int) uint64 { return 0 }

// MemoryOf is not known on this system: it returns zeros.
func MemoryOf(all []Process) []int64 { return make([]int64, len(all)) }

// MachineMemory is not known on this system.
func MachineMemory() (all, free int64) { return 0, 0 }

// A CPUMeter knows nothing on this system.
type CPUMeter struct{}

// Percent returns nil.
func (*CPUMeter) Percent(context.Context) *float64 { return nil }

// SinceLast returns false.
func (*CPUMeter) SinceLast() (percent float64, ok bool) { return 0, false }

// A processLimit bounds how many processes there may be. On this system none is looked for.
type processLimit struct {
	free int64
	what string
}

func leastProcessLimit() processLimit { return processLimit{free: math.MaxInt64} }

func makeRoomFor(int, bool) int { return 0 }

func limitProcs(int) {}

func newStarter(int) starter { return portableStarter{} }

func newChildStarter() starter { return portableStarter{} }

// residents do not exist on this system: each WebAssembly program has a process of its own.
type residents struct{ wanted atomic.Bool }

func (*residents) endAll() {}

func (*Runner) runResident(context.Context, *Command, *launch, *Result) bool { return false }

// IsResident is false on this system.
func IsResident([]string) bool { return false }

// Reside fails on this system.
func Reside(func(args, env []string) (exit int, after After)) int { return ExitFilchFailed }

// Supervise lets this program supervise the commands that it runs. There is no supervisor
// on this system, and it does nothing.
func Supervise() {}

// LeaveBehind does nothing: without a supervisor, what commands leave in the background runs on.
func LeaveBehind() {}

func leaveUnread() error { return nil }

// EndRest does nothing on this system.
func (*Result) EndRest() {}

// AwaitCommands returns at once on this system.
func AwaitCommands(context.Context, int) error { return nil }

// StartEarly does nothing on this system.
func StartEarly() {}

// ExpectOne does nothing on this system.
func ExpectOne() {}

// EndEarly does nothing on this system.
func EndEarly() {}
