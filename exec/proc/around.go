package proc

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/task"
)

// This file lets a nested filch use the resources reserved by an enclosing command, that is, a command that started
// this filch and is waiting for it. Otherwise a command that holds the only GPU would wait forever for a child that
// needs a GPU.
//
// A command finds its own locks and the locks of its enclosing commands in its environment. To use one of these
// resources, a child takes a second lock with a longer name, so that no two children get the same device.

// keptVariable is the environment variable that lists the lock files held by a command and its enclosing commands.
const keptVariable = "FILCH_KEPT"

// keptName is the name format of the lock file that reserves memory for a command: PID, bytes, sequence number.
const keptName = "filch-mem-%d-%d-%d.lock"

// keptBytes returns the amount of memory in a keptName, or 0 if name has a different format.
func keptBytes(name string) int64 {
	var pid int
	var bytes int64
	var number uint64
	if n, _ := fmt.Sscanf(name, keptName, &pid, &bytes, &number); n != 3 || bytes < 0 {
		return 0
	}
	return bytes
}

// innerLock is the suffix that a lock's name gains for each level of nesting.
const innerLock = ".in"

// locksAround returns the names of the locks held by the commands that enclose this process.
func locksAround() []string { return strings.Fields(os.Getenv(keptVariable)) }

// innerName returns the name under which this process must lock the resource with the lock file name.
func innerName(name string) string {
	for around := locksAround(); slices.Contains(around, name); {
		name += innerLock
	}
	return name
}

// namesOf returns the names of locks.
func namesOf(locks []*os.File) (names []string) {
	for _, f := range locks {
		names = append(names, filepath.Base(f.Name()))
	}
	return names
}

// BeyondKept returns r without the memory and devices that the reservations of enclosing commands already cover.
func BeyondKept(r task.Resources) task.Resources {
	around := locksAround()
	if len(around) == 0 {
		return r
	}
	memory := int64(0)
	for _, name := range around {
		memory += keptBytes(name)
	}
	if r.Memory <= memory {
		r.Memory, r.MemoryLimit = 0, 0
	}
	r.Named = slices.DeleteFunc(slices.Clone(r.Named), func(n task.Need) bool {
		have := 0
		for _, name := range around {
			index, ok := strings.CutPrefix(name, "filch-"+n.Name+"-")
			if index, ok2 := strings.CutSuffix(index, ".lock"); ok && ok2 && strings.Trim(index, "0123456789") == "" {
				have++
			}
		}
		return n.Amount.Ceil() <= have
	})
	return r
}
