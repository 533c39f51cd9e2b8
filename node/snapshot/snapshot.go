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

	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/steal/core"
)

// A Snapshot has the methods of a *machine.Machine. They may be called concurrently. The caller closes it.
type Snapshot struct {
	About
	files    *os.Root
	firstSeq uint64 // the numbers of changes begin here

	growthLog *os.File   // see growthLogFile; nil: there is none
	growMu    sync.Mutex // held by Grow and Grown

	mu          sync.Mutex // guards the rest
	lastSeq     uint64     // the number of the last change
	changedDirs map[string]uint64
}

// ErrAway says that only the machine from which a snapshot comes has something.
var ErrAway = errors.New(core.Away)

// nameHashesFile is the file with the hashes of the names in a folder that may not be listed. An empty one is in a folder of which nothing is known.
const nameHashesFile = ".filch-names"

// Open returns the snapshot in a folder.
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
	s := &Snapshot{About: about, files: files, growthLog: grown, changedDirs: make(map[string]uint64)}
	s.firstSeq = rand.Uint64()>>2 | 1<<40 // so what nodes know of an earlier process is not taken for this one's
	s.lastSeq = s.firstSeq
	return s, nil
}

// Close frees what the snapshot holds. Its files stay.
func (s *Snapshot) Close() error {
	if s.growthLog != nil {
		s.growthLog.Close()
	}
	return s.files.Close()
}

// ID tells this Snapshot from all others.
func (s *Snapshot) ID() uint64 { return s.firstSeq }

// relPath is the path of a file in files.
func relPath(at string) string { return path.Join(".", strings.TrimPrefix(at, "/")) }

// List returns what was in a folder, with the results that came since. The error wraps ErrAway if that is not known.
func (s *Snapshot) List(dir string) (f tree.Folder, err error) {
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
	hashes, err := s.nameHashes(dir)
	if err == nil && hashes != nil && len(hashes) == 0 {
		err = ErrAway
	}
	if err != nil {
		return f, err
	}
	f.Own, f.Partial = s.describe(dir, info), hashes != nil
	found, err := d.ReadDir(-1)
	for _, one := range found {
		if info, err := one.Info(); err == nil && !isInternalName(one.Name()) { // else a result has just replaced it
			f.Entries = append(f.Entries, s.describe(path.Join(dir, one.Name()), info))
		}
	}
	slices.SortFunc(f.Entries, func(a, b tree.Entry) int { return strings.Compare(a.Name, b.Name) })
	return f, err
}

func isInternalName(name string) bool { return strings.HasPrefix(name, ".filch") }

// nameHashes returns the hashes of the names in a folder that may not be listed; nil: all names are there. It is empty and not nil for an unknown folder, and shorter than a hash if the
// names are not known.
func (s *Snapshot) nameHashes(dir string) ([]byte, error) {
	b, err := s.files.ReadFile(relPath(path.Join(dir, nameHashesFile)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return append([]byte{}, b...), err
}

// missingError returns why a path is not in the snapshot: it was not on the machine either, or nothing is known of it.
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
	hashes, err := s.nameHashes(up)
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

// Look returns a path in a folder that may not be listed. The error wraps fs.ErrNotExist if there was none, and ErrAway if that is not known.
func (s *Snapshot) Look(at string) (e tree.Entry, err error) {
	info, err := s.files.Lstat(relPath(at))
	if err != nil {
		return e, s.missingError(at)
	}
	return s.describe(at, info), nil
}

// describe returns an entry as the machine had it. This machine's user has all files here.
func (s *Snapshot) describe(at string, info fs.FileInfo) tree.Entry {
	e := entryFromInfo(info)
	e.Name, e.UID, e.GID, e.CTime = path.Base(at), s.UID, s.GID, e.MTime
	if s.IsInstalled(at) {
		e.UID, e.GID = 0, 0
	}
	switch info.Mode().Type() {
	case fs.ModeSymlink:
		e.Link, _ = s.files.Readlink(relPath(at)) // it has just gone, else
	case 0:
		e.Mode &^= stickyBit
	}
	return e
}

// stickyBit is fs.ModeSticky in the mode of an entry.
const stickyBit = 0o1000

// Open returns a file for reading if it is still the one that e describes; nil: as it is now. The caller closes it.
func (s *Snapshot) Open(at string, e *tree.Entry) (*os.File, error) {
	f, err := s.files.Open(relPath(at))
	if err != nil {
		if err = s.missingError(at); errors.Is(err, fs.ErrNotExist) {
			err = &fs.PathError{Op: "read", Path: at, Err: machine.ErrChanged}
		}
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
	return is.Ino == e.Ino && is.Size == e.Size && is.MTime == e.MTime // not the time of its last change: contents may have come later
}

// Changed returns the folders that results have changed since an earlier answer, of which since is the Next.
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
		if c.Folders[dir], err = s.List(dir); errors.Is(err, ErrAway) { // no node can have asked for it
			delete(c.Folders, dir)
		} else if err != nil {
			return c, err
		}
	}
	return c, nil
}

// markChanged notes that something at a path has changed: the folder that it is in, itself if it is a folder, and the time of the former.
func (s *Snapshot) markChanged(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastSeq++
	at := path.Join("/", filepath.ToSlash(name))
	for range 3 {
		s.changedDirs[at] = s.lastSeq
		at = path.Dir(at)
	}
}

// ForResult returns MayChange.
func (s *Snapshot) ForResult() func(at string, mode uint32) error { return s.MayChange }

// MayChange returns an error if a result may not take the place of a path: the machine would refuse it later.
func (s *Snapshot) MayChange(at string, mode uint32) error {
	if s.Kept.MayChange(at, mode) {
		return nil
	}
	return fmt.Errorf("%s: commands on other machines may not change this file: allow it with --show", at)
}

// IsCache reports whether new files of a path stay on the node that made them.
func (s *Snapshot) IsCache(at string) bool { return s.Kept.IsCache(at) }

// IsInstalled reports whether a path is of the system or of a program.
func (s *Snapshot) IsInstalled(at string) bool { return s.Kept.IsInstalled(at) }

// MadeLink does nothing: the machine records the links of results when it gets them.
func (s *Snapshot) MadeLink(string, fs.FileInfo, string) error { return nil }
