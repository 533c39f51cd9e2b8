package proc

import (
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
)

// A freezer is a cgroup for a command that is stopped, with all that it has started. The kernel stops what is in there without signals, so neither the processes
// nor their parents notice: a shell with job control takes a child that a signal has stopped for one that its user has stopped, and what a command has stopped
// itself stays so. The supervisor is outside, and keeps the leash.
//
// A command is moved there when it stops for the first time, so all others cost nothing. One with limits of version 2 has a group to itself already. Where there is
// neither, signals do it.
type freezer struct {
	dir     string
	unified bool // version 2
	made    bool // for this alone
}

// freezerName is the beginning of the names of freezers.
const freezerName = "frozen-"

// newFreezer returns one for a command; nil: this system has none.
func (g *runGroup) newFreezer(pid int) *freezer {
	if g == nil {
		return nil
	}
	f := &freezer{dir: filepath.Join(g.dir, freezerName+strconv.Itoa(pid)), unified: g.unified, made: true}
	if g.unified {
		switch own := g.leafOf(pid); own {
		case "":
			return nil
		case filepath.Base(g.home()):
		default:
			f.dir, f.made = filepath.Join(g.dir, own), false
		}
	}
	if f.made && os.Mkdir(f.dir, 0o755) != nil {
		return nil
	}
	if !f.freeze(true) { // Linux before 5.2, or a hierarchy of version 1 that is for something else
		f.remove()
		return nil
	}
	return f
}

// leafOf returns the name of the group in g that a process is in; "": it is in none. g is of version 2.
func (g *runGroup) leafOf(pid int) string {
	membership, _ := field("/proc/"+strconv.Itoa(pid)+"/cgroup", "0::")
	if filepath.Base(filepath.Dir(membership)) != filepath.Base(g.dir) {
		return ""
	}
	return filepath.Base(membership)
}

// freeze stops what is in there and what comes, or lets it go on.
func (f *freezer) freeze(on bool) bool {
	if f == nil {
		return false
	}
	file, value := "cgroup.freeze", "0"
	if on {
		value = "1"
	}
	if !f.unified {
		file, value = "freezer.state", map[bool]string{true: "FROZEN", false: "THAWED"}[on]
	}
	return cgroup{dir: f.dir}.write(file, value) == nil
}

// stop stops a process, by a signal if f is nil or does not take it.
func (f *freezer) stop(pid int) {
	if f == nil || f.made && (cgroup{dir: f.dir}).write("cgroup.procs", strconv.Itoa(pid)) != nil {
		unix.Kill(pid, unix.SIGSTOP)
	}
}

// remove lets what is left in there go on.
func (f *freezer) remove() {
	if f != nil {
		f.freeze(false)
		if f.made {
			cgroup{dir: f.dir}.remove()
		}
	}
}

// thaw has what was killed in freezers die, which it does not in version 1 while it is frozen.
func (g *runGroup) thaw() {
	for _, dir := range pathsIn(g.dir, freezerName+"*") {
		(&freezer{dir: dir, unified: g.unified}).freeze(false)
	}
}
