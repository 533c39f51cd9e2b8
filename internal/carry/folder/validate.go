package folder

import (
	"bufio"
	"errors"
	"io/fs"
	"path"
	"slices"

	"github.com/filchsched/filch/internal/carry/filelist"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/replace"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file checks that the facts on which a command has relied, its premises, still hold before its changes are
// committed. checkConflicts compares the files that it replaces by size and time. The premises add the facts that the changes
// alone do not show.

// readPremises reads the facts that a command has relied on from the beginning of its results, if there are any.
func readPremises(r *bufio.Reader) (p wire.Premises, err error) {
	if first, _ := r.Peek(1); len(first) == 0 || first[0] != wire.PremisesMarker {
		return p, nil
	}
	_, _ = r.Discard(1)
	return p, wire.DecodeFrame(r, wire.MaxReplySize, p.Code)
}

// strongestLocks returns one lock of each kind per file: the exclusive one if there is any. Two locks on separate
// descriptors could exclude each other.
func strongestLocks(locks []view.Lock) (kept []view.Lock) {
	index := make(map[view.Lock]int)
	for _, l := range locks {
		key := view.Lock{Path: l.Path, Record: l.Record}
		if i, seen := index[key]; !seen {
			index[key], kept = len(kept), append(kept, l)
		} else if l.Exclusive {
			kept[i] = l
		}
	}
	return kept
}

// validate takes the command's locks at home, and returns a *ConflictError if one of its premises no longer holds.
func (c *commit) validate() error {
	f, p := c.folder, &c.premises
	locks, absent := strongestLocks(p.Locks), p.Absent
	if p.Outdated != "" {
		return f.conflictAt(p.Outdated, p.Machine, wire.ReasonOtherTask)
	}
	for i := 0; i < len(locks) && !p.ReadOnly; i++ {
		if c.settledLocks[locks[i].Path] {
			continue
		}
		file, conflict := f.tryLock(locks[i], p.Machine)
		if conflict != nil {
			return conflict
		}
		if file != nil {
			c.lockFiles = append(c.lockFiles, file)
		}
	}
	if err := c.validateClaims(); err != nil {
		return err
	}
	if !c.policy.MayRerun && p.ReadOnly { // a command does not fail for a temporary file if it has changed nothing
		absent = nil
	}
	for _, name := range absent {
		if root, at, ok := f.homePathIfMayConflict(name, p.Machine); ok && !c.settledLocks[name] {
			if err := checkAbsent(root, at); err != nil {
				return f.conflictAt(name, p.Machine, err.Error())
			}
			c.mustBeAbsent = append(c.mustBeAbsent, at)
		}
	}
	for _, name := range p.Originals {
		if p.Machine {
			c.originals = append(c.originals, name)
		} else if _, at, ok := f.homePathIfMayConflict(name, false); ok {
			c.originals = append(c.originals, at)
		}
	}
	// A peer cannot tell which of its commands has read a file, nor whether a command has read a file to which it has
	// appended. The two checks below may thus raise false alarms, but a doubt counts as a conflict. A command that cannot
	// restart does not fail for them if its locks have kept out every process that respects them.
	wasCurrent := p.HasConnected && p.Claims.SawCurrentFiles && c.hasKeptLocks
	isLockFile := func(l view.Lock) bool { return f.isLockFile(l.Path, p.Machine) }
	if !wasCurrent && (p.Guarded || slices.ContainsFunc(p.Locks, isLockFile)) {
		if err := c.checkReadsUnderLock(p); err != nil {
			return err
		}
	}
	for i := range p.Files {
		seen := &p.Files[i]
		root, at, ok := f.homePathIfMayConflict(seen.Path, p.Machine)
		if !ok || seen.AppendedUnderLock && wasCurrent {
			continue
		}
		// Differences in size or time are left to checkConflicts, after which the command's version can be saved.
		info, err := root.Lstat(at)
		switch {
		case err != nil && !isMissing(err):
			return f.conflictAt(seen.Path, p.Machine, cannotExamine(err).Error())
		case err == nil && c.mayHaveGainedLinks(at, info):
			return f.conflictAt(seen.Path, p.Machine, errHasHardLinks.Error())
		case err != nil || seen.Version == 0 || f.currentVersion(info) == seen.Version && info.Size() == seen.Size:
		case seen.AppendedUnderLock, filelist.MatchesEntry(info, &seen.Entry):
			return f.conflictAt(seen.Path, p.Machine, replace.ErrChanged.Error())
		}
	}
	return f.checkDirectories(p)
}

// checkReadsUnderLock returns a conflict if a command that has held a lock may have read a file that has changed since.
func (c *commit) checkReadsUnderLock(p *wire.Premises) error {
	if g, ok := c.folder.machine.(*snapshotMachine); ok {
		return c.checkSnapshotReads(g, p)
	}
	if p.Edited != "" {
		return c.folder.conflictAt(p.Edited, p.Machine, reasonEditedUnderLock)
	}
	return nil
}

const reasonEditedUnderLock = "changed while the command held a lock"

// isLockFile reports whether a locked path is a directory or an empty file, so that the lock can only be meant to
// protect other files. A path that cannot be examined may be one.
func (f *Folder) isLockFile(box string, wholeMachine bool) bool {
	root, at, ok := f.homePathOfLock(box, wholeMachine)
	if !ok || box == wire.SkippedLockPlaceholder {
		return false
	}
	info, err := root.Lstat(at)
	if err != nil {
		return !isMissing(err)
	}
	return info.IsDir() || info.Size() == 0
}

func (f *Folder) checkDirectories(p *wire.Premises) error {
	for _, dir := range p.Parents {
		if root, at, ok := f.homePathIfMayConflict(dir, p.Machine); ok {
			if info, err := root.Lstat(at); errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
				return f.conflictAt(dir, p.Machine, "was moved or deleted by another process")
			}
		}
	}
	for _, dir := range p.Emptied {
		root, at, ok := f.homePathIfMayConflict(dir.Path, p.Machine)
		if !ok {
			continue
		}
		n, err := countDirEntries(root, at)
		if err != nil && !isMissing(err) {
			return f.conflictAt(dir.Path, p.Machine, cannotExamine(err).Error())
		}
		if n > dir.Is {
			return f.conflictAt(dir.Path, p.Machine, "received new files from another process")
		}
	}
	return nil
}

// countDirEntries returns how many names commands see in a directory.
func countDirEntries(root filelist.Root, at string) (uint64, error) {
	dir, err := openFileOrDir(root, at)
	if err != nil {
		return 0, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(-1)
	return uint64(len(slices.DeleteFunc(names, machine.IsInternalName))), err
}

// checkAbsent returns the reason for a conflict unless a path certainly does not exist.
func checkAbsent(root filelist.Root, at string) error {
	_, err := root.Lstat(at)
	switch {
	case err == nil:
		return errCreated
	case isMissing(err):
		return nil
	}
	return cannotExamine(err)
}

// homePathIfMayConflict returns the root and the path at home for a path in a command's results. It returns false if the path
// cannot conflict, because it is in a cache directory or is not shared with peers.
func (f *Folder) homePathIfMayConflict(box string, wholeMachine bool) (root filelist.Root, at string, ok bool) {
	if wholeMachine {
		return f.machineRoot.root, box, !f.machine.IsCache("/"+box) && f.machine.ForResult()("/"+box, 0) == nil
	}
	at = f.send.HomePath(box)
	return f.root, path.Clean(at), f.send.Includes(at) && !machine.HasCacheName(at)
}

// conflictAt returns a ConflictError for a path in a command's results.
func (f *Folder) conflictAt(box string, wholeMachine bool, reason string) *ConflictError {
	paths := []string{box}
	if wholeMachine {
		f.makeRelative(paths)
	} else {
		paths[0] = path.Clean(f.send.HomePath(box))
	}
	return &ConflictError{Path: paths[0], Reason: reason}
}
