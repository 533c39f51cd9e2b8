package proc

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// limits enforces the grants of commands: by cgroups where we may make them, else
// memory by looking, and cores not at all.
type limits struct {
	root string // "" or, in tests, where proc/self and the rest are

	once        sync.Once // guards the finding of the next five
	mark        int32     // random: tells the groups of this Runner from those of others with the same process number
	memory, cpu controller
	memoryErr   error // why memory is not in a cgroup
	cpuErr      error

	number atomic.Uint64 // of the last command's groups

	mu    sync.Mutex // guards the rest
	locks []*os.File // see hold
	left  []cgroup   // could not be removed yet
	below []string   // groups of version 2 with controllers that we need
}

func (l *limits) find() {
	l.once.Do(func() {
		l.mark = rand.Int32()
		for _, c := range []struct {
			name string
			to   *controller
			err  *error
		}{{"memory", &l.memory, &l.memoryErr}, {"cpu", &l.cpu, &l.cpuErr}} {
			if *c.to, *c.err = controllerOf(l.root, c.name); *c.err == nil {
				*c.err = l.use(*c.to)
			}
			if *c.err == nil {
				removeStale(c.to.dir)
			}
		}
	})
}

// use tries whether c can limit commands, and keeps it so until close.
func (l *limits) use(c controller) error {
	l.hold(c.dir)
	if !c.unified {
		return c.usable(l.nextName())
	}
	claim(c.dir)
	if err := c.usable(l.nextName()); err != nil {
		disclaim(c.dir)
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.below = append(l.below, c.dir)
	return nil
}

// groupName is the name of the groups of a filch's command.
const groupName = "filch-%d-%d-%d" // process, mark of the Runner, command

func (l *limits) nextName() string {
	return fmt.Sprintf(groupName, os.Getpid(), l.mark, l.number.Add(1))
}

// hold shows until close that the groups of l in dir are in use, by a lock on the byte of dir at l's mark. The process number alone
// would not do: a filch in another PID namespace shows as another process, or none.
func (l *limits) hold(dir string) {
	f, err := os.Open(dir)
	if err != nil {
		return // no group can be made there either
	}
	_ = unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Start: int64(l.mark), Len: 1}) // else the process number counts alone
	l.mu.Lock()
	defer l.mu.Unlock()
	l.locks = append(l.locks, f)
}

// markIsLocked reports whether the Runner with that mark holds dir.
func markIsLocked(dir string, mark int32) bool {
	f, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: int64(mark), Len: 1}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// removeStaleLimits removes the groups that filches with limits left, of version 1: their processes were in a
// stale runGroup, too, and have been killed with it.
func removeStaleLimits(mounts, membership string) {
	for _, name := range []string{"memory", "cpu"} {
		if c, err := findController(name, mounts, membership); err == nil && !c.unified {
			removeStale(c.dir)
		}
	}
}

// removeStale removes the groups of a filch that was killed together with its supervisor. The kernel
// keeps those that have processes.
func removeStale(dir string) {
	for _, g := range pathsIn(dir, "filch-*-*") {
		var pid, number int
		var mark int32
		n, _ := fmt.Sscanf(filepath.Base(g), groupName, &pid, &mark, &number) // 2: earlier releases have no mark
		if n >= 2 && unix.Kill(pid, 0) == unix.ESRCH && !markIsLocked(dir, mark) {
			cgroup{dir: g}.remove()
		}
	}
}

// describe returns how limits are enforced, in words. supervised is whether there is a supervisor, without which
// nothing can start inside a cgroup.
func (l *limits) describe(supervised bool) string {
	l.find()
	memory, cpu := "by "+l.memory.String(), "by "+l.cpu.String()
	memoryErr, cpuErr := l.memoryErr, l.cpuErr
	if !supervised {
		memoryErr, cpuErr = errNoSupervisor, errNoSupervisor
	}
	if memoryErr != nil {
		memory = fmt.Sprintf("by looking every %v (no cgroup: %v)", memoryLook, memoryErr)
	}
	if cpuErr != nil {
		cpu = fmt.Sprintf("told to commands, not enforced (no cgroup: %v)", cpuErr)
	}
	return "memory: " + memory + "; cores: " + cpu
}

// groupsFor makes the groups that c's grant calls for, as far as that is possible. around tells the group
// that is around all commands, or nil.
func (l *limits) groupsFor(c *Command, around func() *runGroup) (groups []cgroup) {
	l.find()
	name := l.nextName()
	if c.request() > 0 && l.memoryErr == nil {
		if g, err := l.memory.inside(around).newCgroup(name, c); err == nil {
			groups = append(groups, g)
		}
	}
	if c.MilliCores > 0 && l.cpuErr == nil {
		cpu := l.cpu.inside(around)
		if len(groups) > 0 && l.cpu.unified && l.memory.unified {
			cgroup{cpu, groups[0].dir}.limit(c) // a group of version 2 has all controllers
		} else if g, err := cpu.newCgroup(name, c); err == nil {
			groups = append(groups, g)
		}
	}
	return groups
}

// inside returns c with its groups inside the run's group, so that ending the run's group ends them, too. In version 1
// they cannot be: the run's is in a hierarchy of its own, and a command is in both. If the run's group, of version 2,
// does not take the controller, groups are made beside it, and a command in there is only found by its ancestors.
func (c controller) inside(around func() *runGroup) controller {
	if !c.unified {
		return c
	}
	run := around()
	if run == nil || !run.unified {
		return c
	}
	in := controller{name: c.name, dir: run.dir, unified: true}
	if in.enable() != nil { // all its processes are in leaves, so it may
		return c
	}
	if c.name == "memory" {
		cgroup{in, in.dir}.write("memory.low", "max") // so what is kept for this process is divided among its commands
	}
	return in
}

// drop removes groups, or remembers them for later.
func (l *limits) drop(groups []cgroup) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, g := range groups {
		if !g.remove() {
			l.left = append(l.left, g)
		}
	}
}

// tidy removes what could not be removed before. Nothing runs.
func (l *limits) tidy() {
	l.mu.Lock()
	left := l.left
	l.left = nil
	l.mu.Unlock()
	l.drop(left)
}

// close frees everything. Nothing runs any more.
func (l *limits) close() {
	l.tidy()
	l.mu.Lock()
	below, locks := l.below, l.locks
	l.below, l.locks = nil, nil
	l.mu.Unlock()
	for _, f := range locks {
		f.Close()
	}
	for _, dir := range below {
		disclaim(dir)
	}
}

// memoryLook is how often filch looks at the memory of commands where the kernel does not limit it. A command
// that allocates a gigabyte between two looks is not stopped.
const memoryLook = 100 * time.Millisecond
