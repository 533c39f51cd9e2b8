package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"syscall"
	"time"

	"github.com/filchsched/filch/internal/base/durable"
	"github.com/filchsched/filch/internal/blob/store"
	"github.com/filchsched/filch/internal/carry/view/tree"
)

// A Maker writes a snapshot. It is not safe for concurrent use; With returns another Maker for the same snapshot.
type Maker struct {
	dir       string
	files     *os.Root
	parent    parentCache
	growthLog *os.File   // the log of added paths, for replicas; nil if paths are not logged
	checksums *Checksums // records the changes; nil for a new snapshot
}

// Maker returns a Maker that adds previously unknown paths to the snapshot. Existing files must stay as nodes have seen
// them.
func (s *Snapshot) Maker() *Maker {
	return &Maker{files: s.files, growthLog: s.growthLog, checksums: s.checksums.Load()}
}

// Make begins a snapshot in a new directory.
func Make(dir string) (*Maker, error) {
	files := filepath.Join(dir, filesDir)
	if err := os.MkdirAll(files, 0o700); err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(files, nameHashesFile), nil, 0o600); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(files)
	return &Maker{dir: dir, files: root}, err
}

// With returns another Maker for the same snapshot. The caller must close each Maker.
func (m *Maker) With() *Maker { return &Maker{dir: m.dir, files: m.files, checksums: m.checksums} }

// Close releases the Maker's cached directory.
func (m *Maker) Close() { m.parent.close() }

// A parentCache keeps the most recently used directory of a tree open, because an os.Root opens each ancestor of a path
// again for every call. The zero value is ready for use.
type parentCache struct {
	dir  *os.Root // may be nil
	path string
}

// open returns the parent directory of an absolute path in root, and the path's name in it. The cache owns the directory.
func (p *parentCache) open(root *os.Root, at string) (dir *os.Root, name string, err error) {
	up, name := path.Split(at)
	if p.dir == nil || p.path != up {
		p.close()
		p.dir, err = root.OpenRoot(relPath(up))
		p.path = up
	}
	return p.dir, relPath(name), err
}

func (p *parentCache) close() {
	if p.dir != nil {
		p.dir.Close()
		p.dir = nil
	}
}

// IsNew reports whether a path is certainly neither in the snapshot nor among its checksums. For many paths in one
// directory, it is much faster than Snapshot.Look.
func (m *Maker) IsNew(at string) bool {
	dir, name, err := m.parent.open(m.files, at)
	if err != nil || m.checksums != nil && m.checksums.get(at).Exists {
		return false
	}
	_, err = dir.Lstat(name)
	return errors.Is(err, fs.ErrNotExist)
}

// Folder creates a directory and its parents. Its contents count as unknown until Listed is called.
func (m *Maker) Folder(at string) (err error) {
	if info, err := m.files.Lstat(relPath(at)); err == nil && info.IsDir() {
		return nil
	}
	defer m.track(&err, at, path.Join(at, nameHashesFile))()
	if up := path.Dir(at); up != at {
		if err := m.Folder(up); err != nil {
			return err
		}
		if err := errors.Join(m.logGrowth(at, path.Join(at, nameHashesFile)), m.files.Mkdir(relPath(at), 0o755)); err != nil {
			return err
		}
	}
	return m.files.WriteFile(relPath(path.Join(at, nameHashesFile)), nil, 0o600)
}

// Listed records that the names in a directory are known. For an ordinary directory these are the entries that the
// Maker has created. For a private directory they are the names with the given hashes; if there are no hashes, any name
// may exist.
func (m *Maker) Listed(at string, own *tree.Entry, private bool, hashes []uint64) (err error) {
	defer m.track(&err, at, path.Join(at, nameHashesFile))()
	name := relPath(path.Join(at, nameHashesFile))
	if err := m.logGrowth(at, name); err != nil {
		return err
	}
	if !private {
		return errors.Join(m.files.Remove(name), m.files.Chmod(relPath(at), fs.FileMode(own.Mode&0o777)|0o700))
	}
	b := []byte{0}
	if len(hashes) > 0 {
		b = nil
	}
	for _, h := range hashes {
		b = binary.LittleEndian.AppendUint64(b, h)
	}
	return m.files.WriteFile(name, b, 0o600)
}

// Entry creates a directory, a symbolic link or a placeholder for a file without its contents. The parent of a link or
// file must exist.
func (m *Maker) Entry(at string, e *tree.Entry) (err error) {
	if e.Type() == tree.TypeFolder {
		return m.Folder(at)
	}
	defer m.track(&err, at)()
	dir, name, err := m.parent.open(m.files, at)
	if err = errors.Join(err, m.logGrowth(at)); err != nil {
		return err
	}
	if e.Type() == tree.TypeLink {
		return dir.Symlink(e.Link, name)
	}
	f, err := dir.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	size := e.Size
	if e.Type() != tree.TypeFile {
		size = 0
	}
	err = errors.Join(f.Truncate(size), f.Chmod(fs.FileMode(e.Mode&0o777)|0o400|Hollow), f.Close())
	return errors.Join(err, dir.Chtimes(name, time.Time{}, time.Unix(0, e.MTime)))
}

// File creates a file and calls write to fill it.
func (m *Maker) File(at string, e *tree.Entry, write func(*os.File) error) (err error) {
	defer m.track(&err, at)()
	dir, name, err := m.parent.open(m.files, at)
	if err != nil {
		return err
	}
	f, err := dir.OpenFile(name, os.O_WRONLY|os.O_CREATE|syscall.O_NONBLOCK, 0o600) // O_NONBLOCK saves package os four system calls
	// A permission error means that a read-only placeholder for the file exists.
	if errors.Is(err, fs.ErrPermission) && dir.Chmod(name, 0o600|Hollow) == nil {
		f, err = dir.OpenFile(name, os.O_WRONLY, 0)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if err = write(f); err == nil && e.Size >= store.PieceSize {
		err = f.Truncate(e.Size) // the file may end in a hole
	}
	if err == nil {
		err = dir.Chtimes(name, time.Time{}, time.Unix(0, e.MTime))
	}
	if err != nil {
		return err
	}
	// Set the mode last. Until then, the Hollow bit still marks the file as a placeholder without contents.
	return errors.Join(f.Chmod(fs.FileMode(e.Mode&0o777)|0o400), m.logGrowth(at))
}

// Name creates the hard link at to the existing file first.
func (m *Maker) Name(at, first string) (err error) {
	defer m.track(&err, at)()
	return m.files.Link(relPath(first), relPath(at))
}

// End completes the snapshot. If it returns nil, the snapshot survives a power failure.
func (m *Maker) End(a *About) error {
	m.Close()
	if err := syncFileSystem(filepath.Join(m.dir, filesDir)); err != nil {
		return fmt.Errorf("cannot write the snapshot to disk: %w", err)
	}
	return errors.Join(a.write(m.dir), durable.SyncFolder(filepath.Dir(m.dir)), m.files.Close())
}
