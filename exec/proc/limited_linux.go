package proc

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

var errNoSupervisor = errors.New("cgroup limits need filch's supervisor process (the helper that starts and stops commands), and this program runs without it")

// A limited enforces the limits of one running command, with cgroups or with a goroutine that polls its memory.
type limited struct {
	groups []cgroup // the cgroups that the command starts in
	limit  int64
	p      process
	over   chan struct{} // closed by rest
	gone   chan struct{} // closed by look; nil while not polling
	peak   int64         // bytes; owned by look until gone is closed
	killed bool          // the command ran out of memory; owned by look until gone is closed
}

// prepareLimits creates the cgroups for c and adds their entrances to l. It returns nil if c has no limits.
func (r *Runner) prepareLimits(c *Command, l *launch) (*limited, error) {
	if !c.limited() {
		return nil, nil
	}
	w := &limited{limit: c.Memory}
	s, ok := r.starter.(*supervisedStarter)
	if !ok {
		return w, nil
	}
	w.groups = r.limits.groupsFor(c, s.runGroup)
	for _, g := range w.groups {
		files, err := g.entrances()
		if err != nil {
			w.drop(r, l)
			return nil, &Failure{Op: "cannot open the cgroup of a command: " + exhaustedHint(err), Err: err}
		}
		l.entrances = append(l.entrances, files...)
		l.unified = g.unified
	}
	return w, nil
}

// watch starts polling the memory of p, if it has a limit.
func (w *limited) watch(p process) {
	if w == nil || w.limit <= 0 {
		return
	}
	w.p, w.over, w.gone = p, make(chan struct{}), make(chan struct{})
	go w.look(w.gone)
}

func (w *limited) look(gone chan struct{}) {
	defer close(gone)
	tick := time.NewTicker(memoryLook)
	defer tick.Stop()
	for {
		select {
		case <-w.over:
			return
		case <-tick.C:
		}
		if w.tooMuch() {
			w.killed = true
			w.kill() // repeated at every tick until the command has exited
		}
	}
}

// tooMuch reports whether the command has run out of memory.
func (w *limited) tooMuch() bool {
	if g, ok := w.memoryGroup(); ok {
		return g.outOfMemory() // the kernel killed one of its processes, and may have spared the rest
	}
	pid := w.p.pid()
	if pid <= 0 {
		return false
	}
	tree := treeOf(pid)
	used := sum(tree, residentPages) // counts shared pages once per process
	if used > w.limit {
		if exact := sum(tree, proportional); exact > 0 {
			used = exact
		}
	}
	w.peak = max(w.peak, used)
	return used > w.limit
}

func (w *limited) memoryGroup() (cgroup, bool) {
	for _, g := range w.groups {
		if g.name == "memory" {
			return g, true
		}
	}
	return cgroup{}, false
}

// kill kills the command's process group and all its descendants.
func (w *limited) kill() {
	tree := treeOf(w.p.pid())
	w.p.signal(unix.SIGKILL)
	for _, pid := range tree {
		unix.Kill(pid, unix.SIGKILL)
	}
}

// rest stops polling. It is called after the command has exited.
func (w *limited) rest() {
	if w != nil && w.gone != nil {
		close(w.over)
		<-w.gone
		w.gone = nil
	}
}

// report records the peak memory and any out-of-memory kill in res. It must be called after rest.
func (w *limited) report(res *Result) {
	if w == nil {
		return
	}
	if g, ok := w.memoryGroup(); ok {
		w.killed = w.killed || g.outOfMemory()
		if peak := g.peak(); peak > 0 {
			w.peak, res.Usage.MaxMemory = peak, 0 // the cgroup's figure is more accurate
		}
	}
	res.Usage.MaxMemory = max(res.Usage.MaxMemory, w.peak)
	if w.killed {
		g, ok := w.memoryGroup()
		res.outOfMemory(&MemoryError{Limit: w.limit, Peak: res.Usage.MaxMemory, Machine: ok && !g.reachedLimit()})
	}
}

// leastMemory is an upper bound on the memory that the kernel needs for a process before its exec.
const leastMemory = 1 << 20

// tooLittle reports whether the command's cgroup is too small to hold any process. Such a start must not be attempted:
// the supervisor's thread that enters the cgroup cannot allocate its own page tables, and repeats a page fault forever.
func (w *limited) tooLittle() bool {
	if w == nil || w.limit <= 0 || w.limit >= leastMemory {
		return false
	}
	_, ok := w.memoryGroup()
	return ok
}

// drop releases the cgroups and files created by prepareLimits. w may be nil.
func (w *limited) drop(r *Runner, l *launch) {
	if w == nil {
		return
	}
	for _, f := range l.entrances {
		f.Close()
	}
	l.entrances = nil
	r.limits.drop(w.groups)
}

// leaveGroups drops l's cgroups so that it starts outside them, and reports whether it had any. Its memory is then
// polled instead.
func (w *limited) leaveGroups(r *Runner, l *launch) bool {
	if w == nil || len(w.groups) == 0 {
		return false
	}
	w.drop(r, l)
	w.groups = nil
	return true
}

// treeOf returns pid, its descendants, and the other members of the process group that it leads.
func treeOf(pid int) []int {
	tree := append(descendants(pid, nil), pid)
	in := make(map[int]bool, len(tree))
	for _, p := range tree {
		in[p] = true
	}
	eachProcess(func(p processStat) bool {
		if p.group == pid && !p.zombie && !in[p.pid] {
			tree = append(tree, p.pid)
		}
		return true
	})
	return tree
}

func sum(pids []int, of func(pid int) int64) (n int64) {
	for _, pid := range pids {
		n += of(pid)
	}
	return n
}

// residentPages returns the resident set size of a process in bytes. statm holds "SIZE RESIDENT …" in pages.
func residentPages(pid int) int64 {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	var size, resident int64
	fmt.Sscan(string(text), &size, &resident)
	return resident * int64(os.Getpagesize())
}

// proportional returns the proportional set size (PSS) of a process in bytes, which divides shared pages among their
// users. It returns 0 if the size is unknown.
func proportional(pid int) int64 {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, "Pss:"); ok {
			var kib int64
			fmt.Sscan(rest, &kib)
			return kib << 10
		}
	}
	return 0
}

// MemoryWithoutCgroup and CoresWithoutCgroup describe how limits are enforced without a cgroup.
const (
	MemoryWithoutCgroup = "enforced by polling ten times a second"
	CoresWithoutCgroup  = "passed to commands, but not enforced"
)

// NoCgroup returns the reasons why no cgroup enforces c's memory and core limits. Each error is nil if a cgroup
// enforces the limit or c has no such limit. It is safe for concurrent use.
func (r *Runner) NoCgroup(c Command) (memory, cores error) {
	if !c.limited() {
		return nil, nil
	}
	memory, cores = errNoSupervisor, errNoSupervisor
	if _, supervised := r.starter.(*supervisedStarter); supervised {
		r.limits.find()
		memory, cores = r.limits.memoryErr, r.limits.cpuErr
	}
	if c.Memory <= 0 {
		memory = nil
	}
	if c.MilliCores <= 0 {
		cores = nil
	}
	return memory, cores
}

// Limits describes how Command.Memory and Command.MilliCores are enforced on this machine, including the reason if
// cgroups are unavailable.
func (r *Runner) Limits() string {
	_, supervised := r.starter.(*supervisedStarter)
	return r.limits.describe(supervised)
}
