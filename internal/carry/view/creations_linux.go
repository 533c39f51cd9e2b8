//go:build amd64 || arm64

package view

import (
	"context"
	"io/fs"
	"slices"
	"sync"
)

// This file records the names that a command creates, to learn three things that the upper layer does not show: which
// names the command has removed again, which permissions it requested before the umask was applied, and whether it would
// have accepted an existing directory. Every claim is reported (claims_linux.go), but package files sees only some of the
// other creations.

const (
	// maxCreations is how many names are recorded for one command before only claims are. It limits the memory to about 10 MB.
	maxCreations = 1 << 16
	// maxClaims is how many names are recorded in all. A command that claims more has to run on the home node.
	maxClaims = 1 << 20
)

// A creationTracker records the names that a command has tried to create.
type creationTracker struct {
	claims claimTracker
	holds  holdTracker

	mu             sync.Mutex
	paths          []string               // the created names, in the order of their first creation
	requestedModes map[string]fs.FileMode // the type and permissions of the latest creation, by path
	ensuredDirs    map[string]bool        // the directories that a program such as mkdir -p has created
}

// record records that the command creates a name.
func (t *creationTracker) record(path string, requested fs.FileMode) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.add(path, requested, maxCreations)
}

// recordClaim is like record for a call that fails if the name exists. mayExist is set if the program would have accepted
// that. It returns false if there are too many names.
func (t *creationTracker) recordClaim(path string, requested fs.FileMode, mayExist bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ensuredDirs == nil {
		t.ensuredDirs = make(map[string]bool)
	}
	if mayExist {
		t.ensuredDirs[path] = true
	} else {
		delete(t.ensuredDirs, path)
	}
	return t.add(path, requested, maxClaims)
}

// add records a name, unless that would exceed the limit. The caller holds mu.
func (t *creationTracker) add(path string, requested fs.FileMode, limit int) bool {
	if _, known := t.requestedModes[path]; !known {
		if len(t.paths) >= limit {
			return false
		}
		t.paths = append(t.paths, path)
	}
	if t.requestedModes == nil {
		t.requestedModes = make(map[string]fs.FileMode)
	}
	t.requestedModes[path] = requested
	return true
}

// isNewDir reports whether the command has created a directory at a path.
func (t *creationTracker) isNewDir(path string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.requestedModes[path].IsDir()
}

// absentPaths returns Result.Absent for a command that has ended with the changes and locks in res.
func (t *creationTracker) absentPaths(ctx context.Context, m filesAtStart, res *Result) (absent []string) {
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
		if _, isTaken := t.claims.takenDir(path); isTaken || isCovered[path] {
			return
		}
		if e, _ := m.Find(ctx, path); e == nil { // after an error, the home node's check decides
			isCovered[path], absent = true, append(absent, path)
		}
	}
	for _, path := range slices.Concat(t.paths, journals) {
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
		_, isTaken := t.claims.takenDir(c.Path)
		c.MayExist = c.Mode.IsDir() && (isTaken || t.ensuredDirs[c.Path])
	}
}
