package proc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// This file keeps memory for commands beside those of other filches on the same machine.
//
// Each filch starts as many commands as fit into the memory that it has for them, which may be all of the machine's. So a command with a request also keeps that
// machine-wide, as an index of a device is kept (Grant): by a locked file, whose name has the process and the amount. The command waits while all that is kept and
// its own request are more than the machine has. A filch alone never waits: it has counted its own commands before. The lock ends with its filch, whose supervisor
// then ends the commands. The next filch that looks removes a file without a lock.
//
// What a command keeps is also for what it starts (around.go).

// keptNumber is that of the last one.
var keptNumber atomic.Uint64

// keepMemory keeps what c requests of the machine's memory, when there is room. free ends that. ok is false if ctx was done before.
func keepMemory(ctx context.Context, c *Command) (free func(), ok bool, err error) {
	need, all := c.request(), machineMemory()
	if need <= 0 || need > all { // it was told to have more memory than it has
		return func() {}, true, nil
	}
	around := locksAround()
	why := func() string { return "memory: other programs of this machine have what the command asks for" }
	free = func() {}
	ok, err = c.await(ctx, why, func() (bool, error) {
		kept, err := tryKeep(need, all, around)
		if err != nil {
			return false, &Failure{Op: "cannot keep memory for a command", Err: err}
		}
		if kept == nil {
			return false, nil
		}
		c.kept = append(c.kept, filepath.Base(kept.Name()))
		free = func() {
			os.Remove(kept.Name()) // while it is locked: no other filch has it
			kept.Close()
		}
		return true, nil
	})
	return free, ok, err
}

// tryKeep returns nil if there is no room now, or another filch is looking.
func tryKeep(need, all int64, around []string) (kept *os.File, err error) {
	taking.Lock()
	defer taking.Unlock()
	turn, err := lockFile("filch-mem.lock")
	if errors.Is(err, errTaken) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer turn.Close()
	if own, others := keptMemory(around); others > 0 && own+others+need > all && own+need > keptAround(around) {
		return nil, nil
	}
	return lockFile(fmt.Sprintf(keptName, os.Getpid(), need, keptNumber.Add(1)))
}

// keptAround adds up what the commands around this process keep. These wait for it, so it may use all of that.
func keptAround(around []string) (all int64) {
	for _, name := range around {
		all += keptBytes(name)
	}
	return all
}

// keptMemory adds up what commands of this process and of others keep, without those around this process. The caller has the turn.
func keptMemory(around []string) (own, others int64) {
	for _, name := range locksLike("filch-mem-*-*.lock") {
		switch bytes := keptBytes(name); {
		case slices.Contains(around, name):
		case strings.HasPrefix(name, fmt.Sprintf("filch-mem-%d-", os.Getpid())):
			own += bytes
		default:
			others += bytes
		}
	}
	return own, others
}

// locksLike returns the names of the locks that processes hold and that match a pattern, in order. Files that a killed filch has left are removed.
func locksLike(pattern string) (names []string) {
	for _, path := range pathsIn(lockFolder(), pattern) {
		f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
		if err != nil {
			continue // it has just gone
		}
		if err = unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB); err == nil {
			os.Remove(path) // another user's file stays, and counts for nothing either
		}
		f.Close()
		if err == unix.EWOULDBLOCK {
			names = append(names, filepath.Base(path))
		}
	}
	return names
}
