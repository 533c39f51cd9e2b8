package shell

import (
	"cmp"
	"iter"
	"os"
	"os/exec"
	"strconv"
	"strings"

	"github.com/filchsched/filch/cmd/filch/parallel"
)

// A caller is a process above this one.
type ancestor struct {
	args    []string // the first words that it was started with, or its whole command line as the only one
	program string   // the path of its program; "" if that is not known
}

// maxAncestors bounds the search: a process table that is read while it changes may have a circle in it.
const maxAncestors = 1000

// shellPath returns the path of the shell that the process is by its name; "" if it is not there. The shell of a login may
// be called sh whatever it is, and then its program is what counts, as it is where PATH does not lead to it.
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

// ancestorsFromPS asks ps(1), on systems where processes are no files.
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

// ancestors returns the processes above this one, the nearest first: from /proc, or by ps(1) where there is none.
func ancestors() iter.Seq[ancestor] {
	if _, err := os.Stat("/proc/self/stat"); err != nil {
		return ancestorsFromPS(os.Getppid())
	}
	return func(yield func(ancestor) bool) {
		pid := os.Getppid()
		for range maxAncestors {
			dir := "/proc/" + strconv.Itoa(pid)
			line, err := os.ReadFile(dir + "/cmdline")
			stat, err2 := os.ReadFile(dir + "/stat")
			if err != nil || err2 != nil {
				return // the last one, or one that we may not see
			}
			args := strings.SplitN(string(line), "\x00", 3)
			program, _ := os.Readlink(dir + "/exe")
			if !yield(ancestor{args: args[:min(2, len(args))], program: program}) {
				return
			}
			_, rest, _ := strings.Cut(string(stat[strings.LastIndexByte(string(stat), ')')+1:]), " ")
			f := strings.Fields(rest) // state, parent, …
			if len(f) < 2 {
				return
			}
			if pid, err = strconv.Atoi(f[1]); err != nil {
				return
			}
		}
	}
}
