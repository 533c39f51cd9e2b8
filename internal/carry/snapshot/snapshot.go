package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/view/tree"
)

// A Snapshot serves stored files through the same methods as a *machine.Machine. They may be called concurrently. The
// caller must close it.
type Snapshot struct {
	About
	// UserMayRead reports whether the submitting user may read an installed file that is not readable for everybody. It
	// may be nil, and must be set before the snapshot is served.
	UserMayRead func(at string) bool

	dir      string
	files    *os.Root
	firstSeq uint64 // the sequence number from which changes are counted

	checksums atomic.Pointer[Checksums] // nil unless Guard was called
	closed    atomic.Bool
	shown     atomic.Pointer[shownPaths] // never nil; written under growMu

	growthLog *os.File   // the log of added paths, for replicas; nil if there is none
	growMu    sync.Mutex // serializes the calls of Grow and Grown

	mu           sync.Mutex // guards the fields below
	lastSeq      uint64     // the sequence number of the latest change
	changedDirs  map[string]uint64
	changedPaths []string // the paths that have changed since the last call of takeChangedPaths
}

// ErrAway reports that a path or its contents are not in the snapshot, so only the original machine can answer.
var ErrAway = errors.New(cause.OnlyAtOrigin)

// nameHashesFile holds the hashes of the names in a directory that may not be listed. If it is empty, the directory's
// contents are unknown.
const nameHashesFile = ".filch-names"

// Open opens the snapshot in dir.
func Open(dir string) (*Snapshot, error) {
	about, err := readAbout(dir)
	if err != nil {
		return nil, err
	}
	files, err := os.OpenRoot(filepath.Join(dir, filesDir))
	if err != nil {
		return nil, err
	}
	grown, err := openGrowthLog(dir)
	if err != nil {
		return nil, errors.Join(err, files.Close())
	}
	s := &Snapshot{About: about, dir: dir, files: files, growthLog: grown, changedDirs: make(map[string]uint64)}
	s.firstSeq = rand.Uint64()>>2 | 1<<40 // random, so that sequence numbers from an earlier process are not valid
	s.lastSeq = s.firstSeq
	s.loadShown()
	return s, nil
}

// Close closes the snapshot's open files. It deletes nothing.
func (s *Snapshot) Close() error {
	s.closed.Store(true)
	if s.growthLog != nil {
		s.growthLog.Close()
	}
	return s.files.Close()
}

// ID returns a number that distinguishes this Snapshot from all others.
func (s *Snapshot) ID() uint64 { return s.firstSeq }

// relPath converts an absolute path to a path relative to Snapshot.files.
func relPath(at string) string { return path.Join(".", strings.TrimPrefix(at, "/")) }

// List returns the entries of a directory, including the results that were applied to it. The error wraps ErrAway if
// its contents are unknown.
func (s *Snapshot) List(dir string) (f tree.Folder, err error) {
	if err := s.verifyDir(dir); err != nil {
		return f, err
	}
	d, err := s.files.Open(relPath(dir))
	if err != nil {
		if err = s.missingError(dir); errors.Is(err, fs.ErrNotExist) {
			return tree.Folder{Missing: true}, nil
		}
		return f, err
	}
	defer d.Close()
	info, err := d.Stat()
	if err == nil && !info.IsDir() {
		return tree.Folder{Missing: true}, nil
	}
	hashes, err := s.unlistedDirNameHashes(dir)
	if err == nil && hashes != nil && len(hashes) == 0 {
		err = ErrAway
	}
	if err != nil {
		return f, err
	}
	f.Own, f.Partial = s.originalEntry(dir, info), hashes != nil
	found, err := d.ReadDir(-1)
	for _, one := range found {
		if info, err := one.Info(); err == nil && !machine.IsInternalName(one.Name()) { // an error means that a result just replaced it
			f.Entries = append(f.Entries, s.originalEntry(path.Join(dir, one.Name()), info))
		}
	}
	slices.SortFunc(f.Entries, func(a, b tree.Entry) int { return strings.Compare(a.Name, b.Name) })
	return f, err
}

// unlistedDirNameHashes returns the hashes of the names in a directory that may not be listed. It returns nil for a listed
// directory, and an empty slice for an unknown one. The result is shorter than one hash for a private directory with
// unknown names.
func (s *Snapshot) unlistedDirNameHashes(dir string) ([]byte, error) {
	b, err := s.files.ReadFile(relPath(path.Join(dir, nameHashesFile)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return append([]byte{}, b...), err
}

// missingError returns the error for a path that is not in the snapshot. It wraps fs.ErrNotExist if the path did not
// exist on the original machine either, and is ErrAway if that is unknown.
func (s *Snapshot) missingError(at string) error {
	gone := &fs.PathError{Op: "find", Path: at, Err: fs.ErrNotExist}
	up := path.Dir(at)
	if up == at {
		return gone
	}
	info, err := s.files.Lstat(relPath(up))
	switch {
	case err != nil:
		return s.missingError(up)
	case !info.IsDir():
		return gone
	}
	hashes, err := s.unlistedDirNameHashes(up)
	if err != nil || hashes == nil {
		return errors.Join(err, gone)
	}
	for all := hashes; len(all) >= 8; all = all[8:] {
		if binary.LittleEndian.Uint64(all) == machine.HashName(path.Base(at)) {
			return ErrAway
		}
	}
	if len(hashes) < 8 {
		return ErrAway
	}
	return gone
}

// Look returns the entry for a path in a directory that may not be listed. The error wraps fs.ErrNotExist if the path
// did not exist, and ErrAway if that is unknown.
func (s *Snapshot) Look(at string) (e tree.Entry, err error) {
	if err := s.verify(at, false); err != nil {
		return e, err
	}
	info, err := s.files.Lstat(relPath(at))
	if err != nil {
		return e, s.missingError(at)
	}
	return s.originalEntry(at, info), nil
}

// originalEntry returns the entry for a file as it was on the original machine. It restores the owner, because all files of
// a snapshot belong to this node's user.
func (s *Snapshot) originalEntry(at string, info fs.FileInfo) tree.Entry {
	e := entryFromInfo(info)
	e.Name, e.UID, e.GID, e.CTime = path.Base(at), s.UID, s.GID, e.MTime
	s.Kept.RestoreTimes(at, &e)
	// An installed file that only its owner may read is the user's own, as the packages that pip installs often are.
	// If it is withheld, a command must not get a permission error that it would not get on the original machine.
	if s.IsInstalled(at) && (e.Mode&0o004 != 0 || !s.Kept.MayRead(at, e.Mode) && (s.UserMayRead == nil || !s.UserMayRead(at))) {
		e.UID, e.GID = 0, 0
	}
	switch info.Mode().Type() {
	case fs.ModeSymlink:
		e.Link, _ = s.files.Readlink(relPath(at)) // fails only if the link was just removed
	case 0:
		e.Mode &^= stickyBit
	}
	return e
}

// stickyBit is fs.ModeSticky as it appears in tree.Entry.Mode.
const stickyBit = 0o1000

// readFlags open a file for reading. O_NONBLOCK saves package os four system calls.
const readFlags = os.O_RDONLY | syscall.O_NONBLOCK

// openVerified opens a path after repairing it if necessary.
func (s *Snapshot) openVerified(at string) (*os.File, error) {
	if f := s.openIfIntact(at); f != nil {
		return f, nil
	}
	if err := s.verify(at, true); err != nil {
		return nil, err
	}
	f, err := s.files.OpenFile(relPath(at), readFlags, 0)
	if err != nil {
		if err = s.missingError(at); errors.Is(err, fs.ErrNotExist) {
			err = &fs.PathError{Op: "read", Path: at, Err: machine.ErrChanged}
		}
	}
	return f, err
}

// Open opens a file for reading if it still matches e. If e is nil, it opens the current version. The caller must close
// the file.
func (s *Snapshot) Open(at string, e *tree.Entry) (*os.File, error) {
	f, err := s.openVerified(at)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	switch {
	case err != nil:
	case info.Mode().IsRegular() && info.Mode()&Hollow != 0:
		err = ErrAway
	case !info.Mode().IsRegular(), e != nil && !s.IsStill(f, e):
		err = &fs.PathError{Op: "read", Path: at, Err: machine.ErrChanged}
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// IsStill reports whether a file that Open has returned still has the contents of e.
func (s *Snapshot) IsStill(f *os.File, e *tree.Entry) bool {
	info, err := f.Stat()
	if err != nil {
		return false
	}
	is := entryFromInfo(info)
	return is.Ino == e.Ino && is.Size == e.Size && is.MTime == e.MTime // ignore the ctime, because a placeholder may be filled later
}

// Changed returns the directories that results have changed. since is the Next of the previous answer.
func (s *Snapshot) Changed(since uint64) (c machine.Changes, err error) {
	s.mu.Lock()
	c.Next, c.Lost, c.Folders = s.lastSeq, since < s.firstSeq || since > s.lastSeq, make(map[string]tree.Folder)
	for dir, when := range s.changedDirs {
		if !c.Lost && when > since {
			c.Folders[dir] = tree.Folder{}
		}
	}
	s.mu.Unlock()
	for dir := range c.Folders {
		if c.Folders[dir], err = s.List(dir); errors.Is(err, ErrAway) { // no node can have listed this directory
			delete(c.Folders, dir)
		} else if err != nil {
			return c, err
		}
	}
	return c, nil
}

// HasChanged reports whether a result may have changed a path after Changed returned since as its Next. It returns true
// if since comes from an earlier process.
func (s *Snapshot) HasChanged(at string, since uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return since < s.firstSeq || since > s.lastSeq || s.changedDirs[at] > since
}

// markChanged records a change to a path. It marks the path itself, which may be a directory, its parent, and its
// grandparent, which lists the parent's modification time.
func (s *Snapshot) markChanged(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastSeq++
	at := path.Join("/", filepath.ToSlash(name))
	if s.checksums.Load() != nil {
		s.changedPaths = append(s.changedPaths, at)
	}
	for range 3 {
		s.changedDirs[at] = s.lastSeq
		at = path.Dir(at)
	}
}

// takeChangedPaths returns the paths that markChanged has recorded since the last call.
func (s *Snapshot) takeChangedPaths() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	paths := s.changedPaths
	s.changedPaths = nil
	return paths
}

// ForResult returns the function that checks the paths in one command's results, which is MayChange.
func (s *Snapshot) ForResult() func(at string, mode uint32) error { return s.MayChange }

// MayChange returns an error if a command's results may not replace a path, because the original machine would later
// refuse that change.
func (s *Snapshot) MayChange(at string, mode uint32) error {
	if s.shown.Load().rules.MayChange(at, mode) {
		return nil
	}
	return fmt.Errorf("%s: commands on other machines may not change this file: allow it with --allow-write", at)
}

// IsCache reports whether a path is in a cache, where new files stay on the node that created them.
func (s *Snapshot) IsCache(at string) bool { return s.Kept.IsCache(at) }

// IsPrivateCache is machine.Machine.IsPrivateCache for the original machine.
func (s *Snapshot) IsPrivateCache(at string) bool { return s.Kept.IsPrivateCache(at) }

// IsInstalled reports whether a path belongs to the system or to an installed program.
func (s *Snapshot) IsInstalled(at string) bool { return s.Kept.IsInstalled(at) }

// MadeLink does nothing. The original machine records the links in results when it receives them.
func (s *Snapshot) MadeLink(string, fs.FileInfo, string) error { return nil }
