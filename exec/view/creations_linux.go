package view

import (
	"context"
	"io/fs"
	"sync"
)

// This file records the names that a command creates, to learn two things that the upper layer does not show: which
// names the command has removed again, and which permissions it requested before the umask was applied. Package files
// cannot report every creation (see files/writes_linux.go), so both are incomplete.

const (
	// maxCreations is how many creations are recorded for one command. It limits the memory to about 10 MB.
	maxCreations = 1 << 16
	// maxCreatedAndRemoved limits the created and removed names in Result.Absent, because the home node checks each of them. The
	// earliest ones are kept, since a program takes its locks before it does its work.
	maxCreatedAndRemoved = 1 << 10
)

// A creationTracker records the names that a command has tried to create.
type creationTracker struct {
	mu             sync.Mutex
	paths          []string               // the created names, in the order of their first creation
	requestedModes map[string]fs.FileMode // the type and permissions of the latest creation, by path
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

// createdAndRemovedPaths returns the paths that were created and removed again (Result.Absent) by a command that has ended with
// the changes and locks in res.
func (t *creationTracker) createdAndRemovedPaths(ctx context.Context, m filesAtStart, res *Result) (absent []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	// Paths that a change or an element of absent already accounts for.
	isCovered := make(map[string]bool, len(res.Changes))
	for i := range res.Changes {
		isCovered[res.Changes[i].Path] = true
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
	for i := 0; i < len(t.paths) && len(absent) < maxCreatedAndRemoved; i++ {
		add(t.paths[i])
	}
	for _, path := range journals {
		add(path)
	}
	return absent
}

// annotateModes sets Requested and MayChooseMode in the changes that create a file or directory.
func (t *creationTracker) annotateModes(changes []Change) {
	t.mu.Lock()
	defer t.mu.Unlock()
	choosesModes := false
	var unobserved []*Change
	for i := range changes {
		c := &changes[i]
		switch requested := t.requestedModes[c.Path]; {
		case !c.Fresh || c.Op == Attributes:
		case requested.Perm() == 0 || requested.Type() != c.Mode.Type():
			unobserved = append(unobserved, c)
		default:
			c.Requested = requested.Perm()
			// Temporary files are private, and say nothing about the command's other files.
			choosesModes = choosesModes || c.Requested != 0o666 && c.Requested != 0o777 && c.Requested&0o077 != 0
		}
	}
	for _, c := range unobserved {
		c.MayChooseMode = choosesModes
	}
}
