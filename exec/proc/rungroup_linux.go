package proc

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// A runGroup is a cgroup that contains all commands of a Runner and their descendants. The supervisor is placed in it
// at startup and every descendant inherits it, so there is no cost per command. It has no limits and serves only to
// find and kill processes.
//
//	filch-run-PID-START-N       belongs to process PID, which started START ticks after boot
//	filch-run-PID-START-N/all   v2 only: the supervisor and the commands without limits
//	filch-run-PID-START-N/…     v2 with controllers: the commands with limits (limits_linux.go); in v1 their
//	                            cgroups are in other hierarchies, and they are members of the runGroup too
//
// filch and the supervisor each hold a lock on the directory. If it is unlocked and the process is gone, both were
// killed at once and the runGroup is stale. The next filch that starts in the same parent cgroup kills its members.
type runGroup struct {
	dir     string
	unified bool
	lock    *os.File // dir, open and locked
}

// runGroupKinds lists the hierarchies for a runGroup in order of preference: v2, with or without controllers, and then
// the v1 hierarchies that filch does not use for limits.
var runGroupKinds = []string{"unified", "freezer", "pids"}

// runGroupName is the name format of a runGroup: PID, start time, sequence number.
const runGroupName = "filch-run-%d-%d-%d"

// runGroupNumber is the sequence number of this process's last runGroup.
var runGroupNumber atomic.Uint64

// newRunGroup cleans up stale runGroups and creates a new runGroup. It returns nil if it cannot create one.
func newRunGroup() *runGroup {
	mounts, err1 := os.ReadFile("/proc/self/mountinfo")
	membership, err2 := os.ReadFile("/proc/self/cgroup")
	if err1 != nil || err2 != nil {
		return nil
	}
	for _, kind := range runGroupKinds {
		c, err := findController(kind, string(mounts), string(membership))
		if err != nil || c.unified != (kind == "unified") {
			continue
		}
		if endStaleRuns(c.dir) {
			removeStaleLimits(string(mounts), string(membership))
		}
		if g, err := makeRunGroup(c.dir, c.unified); err == nil {
			return g
		}
	}
	return nil
}

func makeRunGroup(parent string, unified bool) (*runGroup, error) {
	name := fmt.Sprintf(runGroupName, os.Getpid(), startOf(os.Getpid()), runGroupNumber.Add(1))
	g := &runGroup{dir: filepath.Join(parent, name), unified: unified}
	if err := os.Mkdir(g.dir, 0o755); err != nil {
		return nil, err
	}
	err := g.hold()
	if err == nil && unified {
		err = os.Mkdir(g.home(), 0o755)
	}
	if err != nil {
		g.remove()
		return nil, err
	}
	return g, nil
}

// hold takes the lock that marks the group as in use.
func (g *runGroup) hold() (err error) {
	if g.lock, err = os.Open(g.dir); err != nil {
		return err
	}
	return unix.Flock(int(g.lock.Fd()), unix.LOCK_SH|unix.LOCK_NB)
}

// home returns the directory of the cgroup that contains the supervisor.
func (g *runGroup) home() string {
	if g.unified {
		return filepath.Join(g.dir, "all")
	}
	return g.dir
}

// runGroupVariable passes the supervisor its runGroup, in its environment.
const runGroupVariable = "FILCH_RUN_GROUP"

// adoptRunGroup locks and returns the group that filch placed the supervisor in, or nil. The supervisor calls it.
func adoptRunGroup() *runGroup {
	dir := os.Getenv(runGroupVariable)
	if dir == "" {
		return nil
	}
	_, err := os.Stat(filepath.Join(dir, "all"))
	g := &runGroup{dir: dir, unified: err == nil}
	if g.hold() != nil {
		return nil
	}
	return g
}

// start calls fork to start the supervisor inside the group, and passes it the group in runGroupVariable. If that
// fails, the supervisor is started outside the group. g may be nil.
func (g *runGroup) start(attr *syscall.ProcAttr, fork func(*syscall.ProcAttr) (int, error)) (int, error) {
	if g == nil {
		return fork(attr)
	}
	inside, sys := *attr, *attr.Sys
	inside.Env = append(attr.Env[:len(attr.Env):len(attr.Env)], runGroupVariable+"="+g.dir)
	if !g.unified {
		pid, err := fork(&inside)
		if err == nil { // it has received no request yet, so all its children will be in the group
			cgroup{dir: g.dir}.write("cgroup.procs", strconv.Itoa(pid))
		}
		return pid, err
	}
	if home, err := os.Open(g.home()); err == nil {
		defer home.Close()
		sys.UseCgroupFD, sys.CgroupFD = true, int(home.Fd())
		inside.Sys = &sys
		if pid, err := fork(&inside); err == nil {
			return pid, nil
		}
	}
	return fork(attr) // Linux before 5.7, or the cgroup cannot be entered
}

// leave moves the calling supervisor into filch's cgroup, and reports whether it succeeded.
func (g *runGroup) leave() bool {
	if g == nil {
		return false
	}
	parent := filepath.Dir(g.dir)
	return g.unified && cgroup{dir: filepath.Join(parent, ownLeaf)}.write("cgroup.procs", "0") == nil ||
		cgroup{dir: parent}.write("cgroup.procs", "0") == nil
}

// kill kills all processes in the group except the caller. It does not wait for them to exit.
func (g *runGroup) kill() {
	if g == nil {
		return
	}
	self := os.Getpid()
	inside := false
	for _, pid := range g.processes() {
		inside = inside || pid == self
	}
	if group := (cgroup{dir: g.dir}); !inside && group.write("cgroup.kill", "1") == nil {
		return
	}
	killAll(g.processes)
	g.thaw()
}

// direct returns the PIDs in the group itself, without its child cgroups. A process that the caller cannot see appears
// as 0.
func (g *runGroup) direct() (pids []int) {
	text, _ := os.ReadFile(filepath.Join(g.dir, "cgroup.procs"))
	for _, f := range strings.Fields(string(text)) {
		if pid, err := strconv.Atoi(f); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

// processes returns the PIDs in the group and its child cgroups, except for the caller and processes that it cannot
// see.
func (g *runGroup) processes() (pids []int) {
	self := os.Getpid()
	filepath.WalkDir(g.dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return nil
		}
		for _, pid := range (&runGroup{dir: path}).direct() {
			if pid > 0 && pid != self {
				pids = append(pids, pid)
			}
		}
		return nil
	})
	return pids
}

// remove removes the group and its child cgroups, as far as they are empty.
func (g *runGroup) remove() {
	if g == nil {
		return
	}
	if g.lock != nil {
		defer g.lock.Close()
	}
	if unix.Rmdir(g.home()) == nil && (!g.unified || unix.Rmdir(g.dir) == nil) {
		return // the common case: it was empty
	}
	var dirs []string
	filepath.WalkDir(g.dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			dirs = append(dirs, path)
		}
		return nil
	})
	for i := range dirs { // the innermost first
		if g := (cgroup{dir: dirs[len(dirs)-1-i]}); !g.remove() {
			break
		}
	}
}

// startOf returns the start time of a process in ticks after boot, or 0 if the process does not exist. Together with
// the PID, it identifies a process uniquely.
func startOf(pid int) uint64 {
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	p, _ := parseStat(stat)
	return p.start
}

// isStale reports whether path is a runGroup that has lost both its filch and its supervisor. If so, it returns the
// group, locked. PID and start time alone are not enough, because a filch in another PID or time namespace appears as a
// different process or not at all.
func isStale(path string) (g *runGroup, ok bool) {
	var pid int
	var start, number uint64
	if n, _ := fmt.Sscanf(filepath.Base(path), runGroupName, &pid, &start, &number); n != 3 || pid <= 0 || startOf(pid) == start {
		return nil, false
	}
	_, err := os.Stat(filepath.Join(path, "all"))
	g = &runGroup{dir: path, unified: err == nil}
	if g.lock, err = os.Open(path); err != nil {
		return nil, false
	}
	if err := unix.Flock(int(g.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		g.lock.Close()
		return nil, false
	}
	return g, true
}

// staleRounds limits the attempts to empty a stale group. Any process that remains is stuck in the kernel, and the next
// filch tries again.
const staleRounds = 200

// endStaleRuns kills the members of the stale groups in dir and removes the groups. It reports whether it found any.
func endStaleRuns(dir string) (found bool) {
	for _, path := range pathsIn(dir, "filch-run-*") {
		g, ok := isStale(path)
		if !ok {
			continue
		}
		found = true
		for range staleRounds {
			if len(g.processes()) == 0 {
				break
			}
			g.kill()
			unix.Poll(nil, int(groupLookFirst.Milliseconds()))
		}
		g.remove()
	}
	return found
}
