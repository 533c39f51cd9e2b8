package carry

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/pack"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/carry/internal/replace"
	"github.com/filchsched/filch/node/machine"
)

// This file checks that the facts on which a command has relied, its premises, still hold before its changes are
// committed. checkConflicts compares the files that it replaces by size and time. The premises add the facts that the changes
// alone do not show.

// premisesMarker is the first byte of the results for a home with Place.Checks. It is followed by the length of the
// premises (the facts that the command relied on), the premises, and then the changes.
const premisesMarker = 'V'

// premises are the facts about the home that a command's results depend on. Paths are as in the changes.
type premises struct {
	Machine bool          // the command ran in machine mode
	Files   []filePremise // files that the command has replaced, deleted or given other attributes
	Parents []string      // directories that receive files, and that the command has not created
	Emptied []pathValue   // directories that the command has deleted, with the number of names that they had
	Locks   []view.Lock

	Edited   string // for a command with locks: a file that it may have read, and that has changed since it began
	Guarded  bool   // the command took an exclusive lock that evidently protects other files
	ReadOnly bool   // the command changed nothing, so its locks need not be taken at home

	Absent    []string // names that may have served as locks; see view.Result.Absent
	EmptyDirs []string // new directories that the command has left empty, except for those of mkdir -p
	Originals []string // files from which the command may have copied attributes; see copies.go

	// Only a home with a snapshot uses these two fields.
	Began    uint64 // the position in the home's changes at which the command began
	Outdated string // a file that changed before the command could read it, so that the command was stopped

	// If one of these two fields is set, the changes must be kept instead of being applied (rejected.go).
	Refused   string // the absolute path of a change that the home has refused
	Rejection string // any other reason
}

// A filePremise is the state of a regular file as a command saw it. Times are by the home's clock.
type filePremise struct {
	view.Entry
	appendedUnderLock bool // the command only appended, but under a lock, so the new text may depend on the old
}

func (p *premises) code(c *pack.Coder) {
	extra := c.OpenLater(8, 7)
	c.Bool(&p.Machine)
	pack.List(c, &p.Files, maxListLen, 6, func(c *pack.Coder, f *filePremise) {
		extra := c.Open(5)
		codePath(c, &f.Path)
		c.I64(&f.Size)
		c.I64(&f.MTime)
		c.U64(&f.Version)
		c.Bool(&f.appendedUnderLock)
		c.Close(extra)
	})
	pack.List(c, &p.Parents, maxListLen, 1, codePath)
	pack.List(c, &p.Emptied, maxListLen, 3, codePathValue)
	pack.List(c, &p.Locks, maxListLen, 4, codeLock)
	codePath(c, &p.Edited)
	c.Bool(&p.Guarded)
	c.Bool(&p.ReadOnly)
	if extra > 0 {
		pack.List(c, &p.Absent, maxListLen, 1, codePath)
		extra--
	}
	if extra > 0 {
		pack.List(c, &p.EmptyDirs, maxListLen, 1, codePath)
		extra--
	}
	if extra > 0 {
		pack.List(c, &p.Originals, maxListLen, 1, codePath)
		extra--
	}
	if extra >= 2 {
		c.U64(&p.Began)
		codePath(c, &p.Outdated)
		extra -= 2
	}
	if extra >= 2 {
		codePath(c, &p.Refused)
		codePath(c, &p.Rejection)
		extra -= 2
	}
	c.Close(extra)
}

// localVersion returns the view.Entry.Version of a file of this machine.
func localVersion(info fs.FileInfo) uint64 { return tree.Version(inodeAndCtime(info)) }

// premisesOf returns the facts about the home that a finished command has relied on. edited is the first change at
// home while the command ran. ahead is the offset of the home's clock in nanoseconds. version returns the
// version that a file had at home.
func premisesOf(ran *view.Result, wholeMachine bool, edited homeEdit, ahead int64, version func(was *view.Entry) uint64) *premises {
	p := &premises{Machine: wholeMachine, ReadOnly: len(ran.Changes) == 0, EmptyDirs: emptyNewDirs(ran.Changes)}
	exclusive := slices.ContainsFunc(ran.Locks, func(l view.Lock) bool { return l.Exclusive })
	changed := make(map[string]*view.Change, len(ran.Changes))
	deleted := make(map[string]uint64) // how many names were deleted in each directory
	for i := range ran.Changes {
		c := &ran.Changes[i]
		appended := c.Mode&fs.ModeAppend != 0
		if c.Op == view.Deleted {
			deleted[path.Dir(c.Path)]++
		}
		if !appended {
			changed[path.Join("/", c.Path)] = c
		}
		if was := rootRelative(c.Was); was.Path != "" && was.Mode.IsRegular() && (!appended || exclusive) {
			was.MTime, was.Version = was.MTime+ahead, version(&was)
			p.Files = append(p.Files, filePremise{was, appended})
		}
	}
	if wholeMachine { // otherwise the command sees only a part of each directory
		p.addDirectories(ran.Changes, changed, deleted)
	}
	for i := 0; i < len(ran.Absent) && (!p.ReadOnly || exclusive); i++ {
		p.Absent = append(p.Absent, ran.Absent[i][1:])
	}
	for _, l := range ran.Locks {
		c := changed[l.Path]
		l.Path, p.Edited = l.Path[1:], strings.TrimPrefix(edited.path, "/")
		if edited.isUnknown {
			p.Edited = cmp.Or(l.Path, ".") // the lock stands for the files that it protects
		}
		p.Guarded = p.Guarded || l.Exclusive && (c == nil && !l.Record || c != nil && c.Size == 0)
		if c != nil && !c.Mode.IsDir() {
			l.Path = skippedLockPlaceholder // checkConflicts checks this file for locks, and must not find the command's own
		}
		p.Locks = append(p.Locks, l)
	}
	return p
}

// emptyNewDirs returns premises.EmptyDirs. Commands that create a directory for their files may share it, but an empty
// one may be a lock that a program has taken with mkdir(2).
func emptyNewDirs(changes []view.Change) (empty []string) {
	hasEntries := make(map[string]bool)
	for i := range slices.Backward(changes) { // directories precede their entries
		c := &changes[i]
		if c.Op == view.Created && c.Mode.IsDir() && !c.MayExist && !hasEntries[c.Path] {
			empty = append(empty, strings.TrimPrefix(c.Path, "/"))
		}
		hasEntries[path.Dir(c.Path)] = true
	}
	return empty
}

// skippedLockPlaceholder replaces the path of a lock on a file that the command has changed, so that tryLock skips it.
const skippedLockPlaceholder = "\x00"

func (p *premises) addDirectories(changes []view.Change, changed map[string]*view.Change, deleted map[string]uint64) {
	parents := make(map[string]bool)
	for i := range changes {
		c := &changes[i]
		dir := path.Dir(c.Path)
		switch {
		case c.Op == view.Deleted && c.Mode.IsDir():
			p.Emptied = append(p.Emptied, pathValue{c.Path[1:], deleted[c.Path]})
		case c.Op != view.Deleted && dir != "/" && !parents[dir] && (changed[dir] == nil || changed[dir].Op == view.Attributes):
			parents[dir] = true
			p.Parents = append(p.Parents, dir[1:])
		}
	}
}

// changeWriter backdates the changes of a command in directory mode if a file was edited meanwhile. It returns a
// function that encodes the changes with the facts that the command has relied on.
func (b *pooledSandbox) changeWriter(ctx context.Context, ran *view.Result, at Place) func(io.Writer, []view.Change) error {
	if !at.Checks {
		return b.client.writeChanges
	}
	first := b.askFirstHomeEdit(ctx, ran)
	first.backdateResults(ran, b.client.clockOffset)
	p := premisesOf(ran, false, first, b.client.clockOffset, func(was *view.Entry) uint64 { return b.filesByPath[was.Path].Version })
	p.Originals = findOriginals(ran.Changes, b.mayHaveRead(), func(at string) (int64, bool) {
		e, ok := b.filesByPath[at]
		return e.MTime, ok && e.Mode.IsRegular()
	})
	return func(w io.Writer, changes []view.Change) error {
		if err := p.write(w); err != nil {
			return err
		}
		return b.client.writeChanges(w, changes)
	}
}

func (p *premises) write(w io.Writer) error {
	b, err := encodeFrame(premisesMarker, p.code)
	if err == nil {
		_, err = w.Write(b)
	}
	return err
}

// readPremises reads the facts that a command has relied on from the beginning of its results, if there are any.
func readPremises(r *bufio.Reader) (p premises, err error) {
	if first, _ := r.Peek(1); len(first) == 0 || first[0] != premisesMarker {
		return p, nil
	}
	_, _ = r.Discard(1)
	return p, decodeFrame(r, maxReplySize, p.code)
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
		return f.conflictAt(p.Outdated, p.Machine, reasonOtherTask)
	}
	for i := 0; i < len(locks) && !p.ReadOnly; i++ {
		file, conflict := f.tryLock(locks[i], p.Machine)
		if conflict != nil {
			return conflict
		}
		if file != nil {
			c.lockFiles = append(c.lockFiles, file)
		}
	}
	if c.policy.MayRerun { // an empty directory need not be a lock, so it justifies a rerun but not a failure
		absent = slices.Concat(absent, p.EmptyDirs)
	} else if p.ReadOnly { // nor does a command fail for a temporary file if it has changed nothing
		absent = nil
	}
	for _, name := range absent {
		if root, at, ok := f.homePathIfMayConflict(name, p.Machine); ok {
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
	// appended. The two checks below may thus raise false alarms, which justify a rerun or a warning, but not a failure.
	isLockFile := func(l view.Lock) bool { return f.isLockFile(l.Path, p.Machine) }
	if p.Guarded || slices.ContainsFunc(p.Locks, isLockFile) {
		c.doubt = c.checkReadsUnderLock(p)
	}
	for i := range p.Files {
		seen := &p.Files[i]
		root, at, ok := f.homePathIfMayConflict(seen.Path, p.Machine)
		if !ok {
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
		case seen.appendedUnderLock:
			c.doubt = cmp.Or(c.doubt, error(f.conflictAt(seen.Path, p.Machine, replace.ErrChanged.Error())))
		case matchesEntry(info, &seen.Entry):
			return f.conflictAt(seen.Path, p.Machine, replace.ErrChanged.Error())
		}
	}
	if c.doubt != nil && c.policy.MayRerun {
		return c.doubt
	}
	return f.checkDirectories(p)
}

// checkReadsUnderLock returns a conflict if a command that has held a lock may have read a file that has changed since.
func (c *commit) checkReadsUnderLock(p *premises) error {
	if g, ok := c.folder.machine.(*lazySnapshot); ok {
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
	if !ok || box == skippedLockPlaceholder {
		return false
	}
	info, err := root.Lstat(at)
	if err != nil {
		return !isMissing(err)
	}
	return info.IsDir() || info.Size() == 0
}

// hasResults reports whether a command has anything for its home to validate or apply.
func hasResults(ran *view.Result, at Place) bool {
	return len(ran.Changes)+len(ran.Times) > 0 || at.Checks && len(ran.Locks) > 0 && ran.State != task.Cancelled
}

func (f *Folder) checkDirectories(p *premises) error {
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
func countDirEntries(root fileRoot, at string) (uint64, error) {
	dir, err := openFileOrDir(root, at)
	if err != nil {
		return 0, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(-1)
	return uint64(len(slices.DeleteFunc(names, machine.IsInternalName))), err
}

// checkAbsent returns the reason for a conflict unless a path certainly does not exist.
func checkAbsent(root fileRoot, at string) error {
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
func (f *Folder) homePathIfMayConflict(box string, wholeMachine bool) (root fileRoot, at string, ok bool) {
	if wholeMachine {
		return f.machineRoot.root, box, !f.machine.IsCache("/"+box) && f.machine.ForResult()("/"+box, 0) == nil
	}
	at = f.send.homePath(box)
	return f.root, path.Clean(at), f.send.includes(at) && !machine.HasCacheName(at)
}

// conflictAt returns a ConflictError for a path in a command's results.
func (f *Folder) conflictAt(box string, wholeMachine bool, reason string) *ConflictError {
	paths := []string{box}
	if wholeMachine {
		f.makeRelative(paths)
	} else {
		paths[0] = path.Clean(f.send.homePath(box))
	}
	return &ConflictError{Path: paths[0], Reason: reason}
}
