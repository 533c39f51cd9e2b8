package shell

import (
	"cmp"
	"iter"
	"os"
	"os/exec"
	"strconv"
	"strings"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/internal/base/procstat"
)

// An ancestor is the parent of this process, or a process further up the tree.
type ancestor struct {
	args    []string // its first arguments, or its whole command line as a single element
	program string   // the path of its executable; "" if unknown
}

// maxAncestors limits the search, because a process table that changes while it is read may appear to contain a cycle.
const maxAncestors = 1000

// shellPath returns the path of the shell that the ancestor runs under the given name, or "" if it cannot be found. It
// uses the ancestor's executable if name is not in PATH, and also for a login shell called sh, since any shell may be
// started under that name.
func (c *ancestor) shellPath(name string, login bool) string {
	own := ""
	if words, _ := parallel.ShellOf([]string{c.program}); words != nil {
		own = findProgram(c.program)
	}
	if login && name == "sh" && own != "" {
		return own
	}
	return cmp.Or(findProgram(name), own)
}

// ancestorsFromPS returns process pid and its ancestors according to ps(1), for systems without /proc.
func ancestorsFromPS(pid int) iter.Seq[ancestor] {
	return func(yield func(ancestor) bool) {
		out, err := exec.Command("ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "args=").Output()
		if err != nil {
			return
		}
		type process struct {
			parent int
			args   string
		}
		all := make(map[int]process)
		for line := range strings.Lines(string(out)) {
			f := strings.Fields(line)
			if len(f) < 3 {
				continue
			}
			id, _ := strconv.Atoi(f[0])
			parent, _ := strconv.Atoi(f[1])
			all[id] = process{parent, strings.Join(f[2:], " ")}
		}
		for range maxAncestors {
			p, ok := all[pid]
			if !ok || !yield(ancestor{args: []string{p.args}}) || p.parent == pid {
				return
			}
			pid = p.parent
		}
	}
}

// ancestors returns the process with the ID first, and its ancestors. It reads /proc, or runs ps(1) on systems without
// /proc.
func ancestors(first int) iter.Seq[ancestor] {
	if _, err := os.Stat("/proc/self/stat"); err != nil {
		return ancestorsFromPS(first)
	}
	return func(yield func(ancestor) bool) {
		pid := first
		for range maxAncestors {
			dir := "/proc/" + strconv.Itoa(pid)
			line, err := os.ReadFile(dir + "/cmdline")
			stat, _ := os.ReadFile(dir + "/stat")
			process, ok := procstat.Parse(stat)
			if err != nil || !ok {
				return // the top of the tree, or a process that this user may not inspect
			}
			args := strings.SplitN(string(line), "\x00", 3)
			program, _ := os.Readlink(dir + "/exe")
			if !yield(ancestor{args: args[:min(2, len(args))], program: program}) {
				return
			}
			pid = process.Parent
		}
	}
}
