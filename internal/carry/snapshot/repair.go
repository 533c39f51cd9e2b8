package snapshot

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/filchsched/filch/internal/base/durable"
)

// This file finds and repairs damage in a snapshot. A path is checked when a command asks for it, so damage is found
// even if it happens while the job runs. Directories, symbolic links and metadata are restored from the Checksums. A
// damaged or missing file becomes a placeholder, which is filled like any other file that the snapshot lacks.

// isGone reports whether err means that a path does not exist.
func isGone(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) }

// isDamage reports whether err, from reading a path, is caused by damage and not by a passing shortage.
func isDamage(err error) bool {
	return isGone(err) || errors.Is(err, syscall.EIO) || errors.Is(err, io.ErrUnexpectedEOF)
}

// nearestKnown returns at if it has an entry, and otherwise its nearest ancestor that has one.
func (c *Checksums) nearestKnown(at string) string {
	for at != "/" && !c.get(at).Exists {
		at = path.Dir(at)
	}
	return at
}

// isIntact reports whether a path matches its entry e. It reads the contents of a file only if contents is true.
func (c *Checksums) isIntact(root *os.Root, name, at string, e entry, contents bool) (ok bool, err error) {
	info, err := root.Lstat(name)
	var data []byte
	switch {
	case err != nil || info.Mode().Type() != e.Mode.Type():
	case info.IsDir():
		ok = true
	case !e.Mode.IsRegular():
		var target string
		target, err = root.Readlink(name)
		ok = target == e.Data
	case path.Base(at) == nameHashesFile:
		data, err = root.ReadFile(name)
		ok = string(data) == e.Data
	default:
		ok = info.Mode()&recordedModeBits == e.Mode && info.Size() == e.Size && info.ModTime().UnixNano() == e.MTime
		if ok && contents && e.Hash != "" {
			ok, err = c.hasContents(root, name, at, info, e)
		}
	}
	if isDamage(err) {
		return false, nil
	}
	return ok && err == nil, err
}

// verify repairs a path if it is damaged. For a path that should not exist, it verifies the directory that shows this.
// It reads the contents of a file only if contents is true.
func (s *Snapshot) verify(at string, contents bool) error {
	c := s.checksums.Load()
	if c == nil {
		return nil
	}
	at = path.Join("/", at)
	known := c.nearestKnown(at)
	if err := c.verifyPath(s, known, contents && known == at); err != nil || known == at {
		return err
	}
	return c.verifyPath(s, path.Join(known, nameHashesFile), false)
}

// openIfIntact opens a regular file that matches its checksum, and otherwise returns nil. Unlike verify followed by an open, it
// resolves the file's directory only once.
func (s *Snapshot) openIfIntact(at string) *os.File {
	c := s.checksums.Load()
	if c == nil {
		return nil
	}
	at = path.Join("/", at)
	e := c.get(at)
	var parent parentCache
	defer parent.close()
	dir, name, err := parent.open(s.files, at)
	if err != nil || e.Hash == "" {
		return nil
	}
	if ok, _ := c.isIntact(dir, name, at, e, true); !ok {
		return nil
	}
	f, _ := dir.OpenFile(name, readFlags, 0) // the caller tries again, and reports the error
	return f
}

// Verify repairs the given absolute paths if they are missing, or have the wrong size or time.
func (s *Snapshot) Verify(paths []string) error {
	for _, at := range paths {
		if err := s.verify(at, false); err != nil {
			return err
		}
	}
	return nil
}

// verifyDir is like verify for a directory and the names in it.
func (s *Snapshot) verifyDir(at string) error {
	c := s.checksums.Load()
	if err := s.verify(at, false); err != nil || c == nil {
		return err
	}
	at = path.Join("/", at)
	c.mu.Lock()
	children := maps.Clone(c.byDir[at])
	c.mu.Unlock()
	dir, err := s.files.OpenRoot(relPath(at))
	if err != nil {
		return nil // the path is not a directory, or a result has just removed it
	}
	defer dir.Close()
	for name, e := range children {
		child := path.Join(at, name)
		if ok, _ := c.isIntact(dir, relPath(name), child, e, false); !ok {
			if err := c.verifyPath(s, child, false); err != nil {
				return err
			}
		}
	}
	return nil
}

// verifyPath repairs one path if it has an entry and is damaged. If the repair fails, the error wraps ErrAway, because
// the original machine still has the path.
func (c *Checksums) verifyPath(s *Snapshot, at string, contents bool) error {
	e := c.get(at)
	if !e.Exists {
		return nil
	}
	if ok, _ := c.isIntact(s.files, relPath(at), at, e, contents); ok && (at != "/" || s.IsInPlace()) {
		return nil
	}
	c.changeMu.Lock()
	defer c.changeMu.Unlock()
	if err := c.repair(s, at, contents); err != nil {
		return fmt.Errorf("the stored copy is damaged (%v): %w", err, ErrAway)
	}
	return nil
}

// repair restores a path and its ancestors as far as possible, unless it is intact. changeMu must be held.
func (c *Checksums) repair(s *Snapshot, at string, contents bool) error {
	e := c.get(at)
	if at == "/" && !s.IsInPlace() {
		return errors.New("the snapshot has been deleted")
	}
	if !e.Exists || c.beingWritten[at] > 0 {
		return nil
	}
	if ok, err := c.isIntact(s.files, relPath(at), at, e, contents); ok || err != nil {
		return err
	}
	if err := c.repair(s, path.Dir(at), false); err != nil {
		return err
	}
	defer s.markChanged(at)
	lost, err := restore(s.files, relPath(at), e)
	if err != nil {
		return err
	}
	if lost {
		e.Mode, e.Hash, e.Lost = e.Mode|Hollow|0o400, "", true
	}
	if info, err := s.files.Lstat(relPath(at)); err == nil && e.Mode.IsRegular() {
		e.Inode = entryFromInfo(info).Ino
	}
	var b batch
	c.put(&b, at, e)
	c.save(&b, false)
	c.onDamage(at, lost)
	return nil
}

// restore makes a name in root match e. If the contents of a file are gone, it creates a placeholder, and lost is true.
func restore(root *os.Root, name string, e entry) (lost bool, err error) {
	intact, err := beginsWithContents(root, name, e)
	if err == nil && !intact {
		err = root.RemoveAll(name)
	}
	switch {
	case err != nil:
		return false, err
	case e.Mode.IsDir():
		return false, root.Mkdir(name, e.Mode.Perm()|0o700)
	case !e.Mode.IsRegular():
		return false, root.Symlink(e.Data, name)
	case path.Base(name) == nameHashesFile:
		return false, root.WriteFile(name, []byte(e.Data), 0o600)
	}
	mode := e.Mode
	if lost = !intact && e.Size > 0 && mode&Hollow == 0; lost {
		mode |= Hollow | 0o400
	}
	// Readers do not take changeMu for a file that looks intact, so the time is set last.
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return false, err
	}
	err = errors.Join(f.Chmod(mode), f.Truncate(e.Size), f.Close())
	return lost, errors.Join(err, root.Chtimes(name, time.Time{}, time.Unix(0, e.MTime)))
}

// beginsWithContents reports whether a file still begins with the contents that e describes, and if so makes it
// writable. That is the case if only its attributes are wrong, or if the node crashed while a result appended to it.
func beginsWithContents(root *os.Root, name string, e entry) (bool, error) {
	info, err := root.Lstat(name)
	if err != nil || e.Hash == "" || !info.Mode().IsRegular() || info.Size() < e.Size {
		return false, nil
	}
	if err := root.Chmod(name, 0o600); err != nil {
		return false, err
	}
	ok, err := e.Hash.matches(root, name, e.Size)
	if isDamage(err) {
		return false, nil
	}
	return ok, err
}

// Prepare restores whatever Open needs in order to open the snapshot, and the directory with the absolute path workDir.
func (c *Checksums) Prepare(workDir string) error {
	c.changeMu.Lock()
	defer c.changeMu.Unlock()
	files, about, want := filepath.Join(c.dir, filesDir), filepath.Join(c.dir, aboutFile), c.get(aboutKey).Data
	if _, err := os.Lstat(files); isGone(err) {
		c.mu.Lock()
		c.wasDeleted = true
		c.mu.Unlock()
		c.onDamage("/", true)
	}
	if err := os.MkdirAll(files, 0o700); err != nil {
		return err
	}
	if got, _ := os.ReadFile(about); string(got) != want {
		if err := durable.Replace(about, strings.NewReader(want)); err != nil {
			return err
		}
		c.onDamage(about, false)
	}
	if err := c.repairGrowthLog(); err != nil {
		return err
	}
	root, err := os.OpenRoot(files)
	if err != nil {
		return err
	}
	defer root.Close()
	return c.repair(&Snapshot{dir: c.dir, files: root, changedDirs: make(map[string]uint64)}, c.nearestKnown(workDir), false)
}

// IsInPlace reports whether the Snapshot is open, and its tree is still the one at its path. After the tree has been
// deleted, the Snapshot cannot repair it, and must be opened again.
func (s *Snapshot) IsInPlace() bool {
	own, err := s.files.Stat(".")
	if err != nil {
		return false
	}
	atPath, err := os.Stat(filepath.Join(s.dir, filesDir))
	return err == nil && os.SameFile(own, atPath) || err != nil && !isGone(err)
}

// IsClosed reports whether Close has been called.
func (s *Snapshot) IsClosed() bool { return s.closed.Load() }
