package proc

import (
	"bytes"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// groupLives reports whether a group that can still be signalled has a process
// that runs. Signals also reach zombies, and a process without its parent
// stays one until init collects it, which in a container may be never.
//
// The answer may be wrong by a process that was forked during the look; so the
// caller sends KILL to whatever is left in any case.
func groupLives(group int) bool {
	found := false
	told := eachProcess(func(p processStat) bool {
		found = p.group == group && !p.zombie
		return !found
	})
	return found || !told
}

// isStopped reports whether a process is, by a signal.
func isStopped(pid int) bool {
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	i := bytes.LastIndexByte(stat, ')')
	return i >= 0 && bytes.HasPrefix(stat[i+1:], []byte(" T"))
}

// A processStat is what the list of processes says of one.
type processStat struct {
	pid, parent, group int
	zombie             bool
	start              uint64 // in ticks after boot
	resident           int64  // bytes
}

// eachProcess calls f for every process until f returns false. It returns false
// if the list cannot be read.
func eachProcess(f func(processStat) bool) bool {
	proc, err := os.Open("/proc")
	if err != nil {
		return false
	}
	defer proc.Close()
	names, err := proc.Readdirnames(-1)
	if err != nil {
		return false
	}
	dir, buf := int(proc.Fd()), make([]byte, maxStat)
	for _, name := range names {
		if name[0] < '0' || name[0] > '9' {
			continue
		}
		if p, ok := parseStat(readAt(dir, name+"/stat", buf)); ok && !f(p) { // else it has ended meanwhile
			break
		}
	}
	return true
}

// maxStat is more than the bytes of a /proc/PID/stat: a name and 52 numbers.
const maxStat = 2048

// readAt reads a small file of /proc into buf, with three system calls where os.ReadFile has ten. It returns nothing if that fails.
func readAt(dir int, name string, buf []byte) []byte {
	for {
		n := 0
		fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err == nil {
			n, err = unix.Read(fd, buf)
			unix.Close(fd)
		}
		if err != unix.EINTR {
			return buf[:max(0, n)]
		}
	}
}

// parseStat reads a /proc/PID/stat. The line is "PID (NAME) STATE PPID PGRP …",
// and NAME can hold anything.
func parseStat(stat []byte) (p processStat, ok bool) {
	i, j := bytes.IndexByte(stat, ' '), bytes.LastIndexByte(stat, ')')
	if i < 0 || j < 0 {
		return p, false
	}
	f := bytes.Fields(stat[j+1:])
	if len(f) < 3 {
		return p, false
	}
	p.zombie = f[0][0] == 'Z' || f[0][0] == 'X'
	for _, n := range []struct {
		text []byte
		to   *int
	}{{stat[:i], &p.pid}, {f[1], &p.parent}, {f[2], &p.group}} {
		var err error
		if *n.to, err = strconv.Atoi(string(n.text)); err != nil {
			return processStat{}, false
		}
	}
	const start, resident = 22 - 3, 24 - 3 // of the fields behind the name, the first of which is the third
	if len(f) > resident {
		p.start, _ = strconv.ParseUint(string(f[start]), 10, 64)
		pages, _ := strconv.ParseInt(string(f[resident]), 10, 64)
		p.resident = pages * int64(os.Getpagesize())
	}
	return p, true
}

// descendants returns the processes below root that run, from the list of all
// processes. Those in spare, and what is below them, are left out.
//
// The list is not read at one instant: the caller must look again until there is nothing.
func descendants(root int, spare map[int]bool) []int {
	children := make(map[int][]processStat)
	eachProcess(func(p processStat) bool {
		children[p.parent] = append(children[p.parent], p)
		return true
	})
	var found []int
	todo := []int{root}
	for len(todo) > 0 {
		parent := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		for _, p := range children[parent] {
			if spare[p.pid] {
				continue
			}
			todo = append(todo, p.pid)
			if !p.zombie {
				found = append(found, p.pid)
			}
		}
		delete(children, parent) // a list read over time may show a circle
	}
	return found
}

// stopRounds bounds how often killAll looks for processes that it has not stopped.
// Each look finds what was forked during the one before; a shell's worth of them is
// through in two, and a fork bomb in a few.
const stopRounds = 20

// killAll kills what find finds. It stops everything first, and looks again until
// it finds nothing new: what is stopped does not fork, so that processes which
// multiply cannot outrun us.
func killAll(find func() []int) {
	for _, pid := range stopAll(nil, find, (*freezer)(nil).stop) {
		unix.Kill(pid, unix.SIGKILL)
	}
}

// stopAll stops what find finds and is not among stopped, each with stop, and returns both.
func stopAll(stopped []int, find func() []int, stop func(pid int)) []int {
	for range stopRounds {
		fresh := false
		for _, pid := range find() {
			if !slices.Contains(stopped, pid) {
				stop(pid)
				stopped = append(stopped, pid)
				fresh = true
			}
		}
		if !fresh {
			break
		}
	}
	return stopped
}
