//go:build amd64 || arm64

package view

import (
	"context"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// This file records the names that a command creates, to learn three things that the upper layer does not show: which
// names the command has removed again, which permissions it requested before the umask was applied, and whether it
// relied on being the first to create a directory. Package files cannot report every creation (see
// files/writes_linux.go), so all three are incomplete.

const (
	// maxCreations is how many creations are recorded for one command. It limits the memory to about 10 MB.
	maxCreations = 1 << 16
	// maxAbsentPaths limits the names in Result.Absent, because the home node checks each of them. The
	// earliest ones are kept, since a program takes its locks before it does its work.
	maxAbsentPaths = 1 << 10
)

// A creationTracker records the names that a command has tried to create.
type creationTracker struct {
	mu             sync.Mutex
	paths          []string               // the created names, in the order of their first creation
	requestedModes map[string]fs.FileMode // the type and permissions of the latest creation, by path

	claimedDirs map[string]bool // the directories that the mkdir program has created without -p
	sharedDirs  map[string]bool // the operands of mkdir -p, each as the end of a path that begins with a slash
	lastMkdir   uint32          // the latest thread that ran the mkdir program
	lastShares  bool            // that thread has the option -p
}

func (t *creationTracker) record(path string, requested fs.FileMode) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, known := t.requestedModes[path]; !known {
		if len(t.paths) == maxCreations {
			return
		}
		t.paths = append(t.paths, path)
	}
	if t.requestedModes == nil {
		t.requestedModes = make(map[string]fs.FileMode)
	}
	t.requestedModes[path] = requested
}

// recordMkdir records whether a thread that creates the directory dir would have accepted an existing one. "mkdir lock"
// and "mkdir -p out" make the same system call, so only the command line can tell, and nothing is recorded for other
// programs. A script that tests for a directory before it creates it accepts an existing one, too.
func (t *creationTracker) recordMkdir(thread uint32, dir, mountPoint string, untested bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.claimedDirs == nil {
		t.claimedDirs, t.sharedDirs = make(map[string]bool), make(map[string]bool)
	}
	if len(t.claimedDirs)+len(t.sharedDirs) >= maxCreations {
		return
	}
	if thread != t.lastMkdir {
		args := mkdirArguments(thread)
		if args == nil {
			return
		}
		t.lastMkdir, t.lastShares = thread, slices.ContainsFunc(args, isParentsOption)
		for i := 0; i < len(args) && t.lastShares; i++ {
			t.sharedDirs[path.Join("/", strings.TrimPrefix(args[i], mountPoint))] = true
		}
	}
	if !t.lastShares && untested {
		t.claimedDirs[dir] = true
	}
}

// mkdirArguments returns the arguments of a thread if it runs the mkdir program, and otherwise nil.
func mkdirArguments(thread uint32) []string {
	process := "/proc/" + strconv.Itoa(int(thread))
	if name, _ := os.ReadFile(process + "/comm"); string(name) != "mkdir\n" {
		return nil
	}
	line, _ := os.ReadFile(process + "/cmdline")
	return strings.Split(strings.TrimSuffix(string(line), "\x00"), "\x00")[1:]
}

// isParentsOption reports whether an argument of mkdir is -p, alone, among other letters or as --parents.
func isParentsOption(arg string) bool {
	if strings.HasPrefix(arg, "--") {
		return strings.HasPrefix(arg, "--p")
	}
	return strings.HasPrefix(arg, "-") && strings.Contains(arg, "p")
}

// isSharedDir reports whether a directory was an operand of mkdir -p. The caller holds mu.
func (t *creationTracker) isSharedDir(dir string) bool {
	for i := range len(dir) {
		if dir[i] == '/' && t.sharedDirs[dir[i:]] {
			return true
		}
	}
	return false
}

// absentPaths returns Result.Absent for a command that has ended with the changes and locks in res.
func (t *creationTracker) absentPaths(ctx context.Context, m filesAtStart, res *Result) (absent []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	// Paths that a change or an element of absent already accounts for.
	isCovered := make(map[string]bool, len(res.Changes))
	for i := range res.Changes {
		c := &res.Changes[i]
		isCovered[c.Path] = !c.Mode.IsDir() || !t.claimedDirs[c.Path]
	}
	// SQLite looks for its journals before it creates them, which hides their creation.
	var journals []string
	for _, l := range res.Locks {
		if l.Record && isCovered[l.Path] {
			for _, suffix := range JournalSuffixes {
				journals = append(journals, l.Path+suffix)
			}
		}
	}
	add := func(path string) {
		if isCovered[path] {
			return
		}
		if e, _ := m.Find(ctx, path); e == nil { // after an error, the home node's check decides
			isCovered[path], absent = true, append(absent, path)
		}
	}
	for i := 0; i < len(t.paths) && len(absent) < maxAbsentPaths; i++ {
		add(t.paths[i])
	}
	for _, path := range journals {
		add(path)
	}
	return absent
}

// annotate sets Requested and MayExist in the changes that create a file or directory.
func (t *creationTracker) annotate(changes []Change) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range changes {
		c := &changes[i]
		if requested := t.requestedModes[c.Path]; c.Fresh && c.Op != Attributes && requested.Type() == c.Mode.Type() {
			c.Requested = requested.Perm()
		}
		c.MayExist = c.Mode.IsDir() && t.isSharedDir(c.Path)
	}
}
