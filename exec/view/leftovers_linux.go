package view

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// A rest is the processes that a command has left behind. What they make could get home only before the changes are read. So those that still work, such as a
// gzip at the other end of a pipe, may finish. The others, such as servers, are killed: they would show later commands what the home had once.
type leftoverReaper struct {
	ctx            context.Context // is done when nothing of the command is needed any more
	mountNamespace uint64          // of the command's namespace of mounts
	waitingThreads func() []uint32 // returns threads that wait for the home; nil: none does

	killedBusyName string    // the name of a process that was killed although it worked; "": there was none
	waitStart      time.Time // of the first look
	firstKillTime  time.Time // of the first kill
	cpuTicks       uint64    // processor time until the last look
	idlePolls      int       // looks in a row that have seen no work
}

const (
	// idlePollInterval is the time between two looks, and maxIdlePolls how many of them in a row may see no work: on a busy machine what waits for the home seems idle until
	// this process has taken its question. leftoverWorkTimeout is how long they may work.
	idlePollInterval    = 100 * time.Millisecond
	maxIdlePolls        = 3
	leftoverWorkTimeout = 30 * time.Second

	// killTimeout is how long killed processes may take to end.
	killTimeout = 10 * time.Second
)

// poll kills what is not waited for any more, and returns when to look again. It returns false if killed processes do not end.
func (r *leftoverReaper) poll() (wait time.Duration, ok bool) {
	hurry := r.ctx.Err() != nil
	if r.waitStart.IsZero() && !hurry { // most of them are just about to end
		r.waitStart = time.Now()
		return idlePollInterval, true
	}
	all := processesInNamespace(r.mountNamespace)
	if r.firstKillTime.IsZero() && !hurry {
		if r.anyWaitsForHome(all) {
			r.waitStart, r.idlePolls = time.Now(), 0 // the home may be away for long
			return idlePollInterval, true
		}
		works := r.busyProcessName(all)
		if r.idlePolls++; works != "" {
			r.idlePolls = 0
		}
		if works != "" && time.Since(r.waitStart) < leftoverWorkTimeout || works == "" && len(all) > 0 && r.idlePolls < maxIdlePolls {
			return idlePollInterval, true
		}
		r.killedBusyName = works
	}
	if r.firstKillTime.IsZero() {
		r.firstKillTime = time.Now()
	}
	killAll(all) // they may start others meanwhile
	return time.Millisecond, time.Since(r.firstKillTime) < killTimeout
}

// anyWaitsForHome reports whether one of these processes waits for the home.
func (r *leftoverReaper) anyWaitsForHome(all []process) bool {
	if r.waitingThreads == nil {
		return false
	}
	for _, thread := range r.waitingThreads() {
		for _, p := range all {
			if _, err := os.Stat(fmt.Sprintf("/proc/%d/task/%d", p.pid, thread)); err == nil {
				return true
			}
		}
	}
	return false
}

// busyProcessName returns the name of one of these processes that has worked since the last look; "": none has.
func (r *leftoverReaper) busyProcessName(all []process) (name string) {
	used := uint64(0)
	for _, p := range all {
		if used += p.cpuTicks; p.isBusy {
			name = p.name
		}
	}
	if name == "" && used != r.cpuTicks && len(all) > 0 {
		name = all[0].name
	}
	r.cpuTicks = used
	return name
}

// A process is one of this machine.
type process struct {
	name        string
	pid, parent int
	isBusy      bool   // it runs, or waits for a disk
	cpuTicks    uint64 // processor time, in the kernel's unit
}

// readProcess reads what the kernel says of a process, or of a thread.
func readProcess(pid int) (p process, ok bool) {
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	end := bytes.LastIndexByte(text, ')') // of the name
	fields := strings.Fields(string(text[end+1:]))
	if err != nil || len(fields) < 13 {
		return p, false
	}
	p.name = string(text[bytes.IndexByte(text, '(')+1 : end])
	p.pid, p.isBusy = pid, fields[0] == "R" || fields[0] == "D"
	p.parent, _ = strconv.Atoi(fields[1])
	user, _ := strconv.ParseUint(fields[11], 10, 64)
	system, _ := strconv.ParseUint(fields[12], 10, 64)
	p.cpuTicks = user + system
	return p, true
}

// processesInNamespace returns the processes in a namespace of mounts, and those that they have started in others, such as a sandbox of their own.
func processesInNamespace(inode uint64) (found []process) {
	if inode == 0 { // so seem the namespaces of other users' processes, and of those that have just ended
		return nil
	}
	names, _ := os.ReadDir("/proc")
	all, in := make(map[int]process), make(map[int]bool)
	for _, d := range names {
		if pid, err := strconv.Atoi(d.Name()); err == nil {
			if p, ok := readProcess(pid); ok {
				all[pid], in[pid] = p, mountNamespaceOf(pid) == inode
			}
		}
	}
	for _, p := range all {
		for at := p; at.pid != 0; at = all[at.parent] {
			if in[at.pid] {
				found = append(found, p)
				break
			}
		}
	}
	return found
}

func killAll(all []process) {
	for _, p := range all {
		_ = unix.Kill(p.pid, unix.SIGKILL)
	}
}

// mountNamespaceOf returns the inode of the namespace of mounts that a thread is in; 0: it is not to be known.
func mountNamespaceOf(pid int) uint64 {
	var st unix.Stat_t
	if unix.Stat("/proc/"+strconv.Itoa(pid)+"/ns/mnt", &st) != nil {
		return 0
	}
	return st.Ino
}

func inodeOf(f *os.File) (uint64, error) {
	var st unix.Stat_t
	err := unix.Fstat(int(f.Fd()), &st)
	return st.Ino, err
}
