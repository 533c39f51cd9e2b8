package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/filchsched/filch/exec/durable"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/store"
)

// A Maker makes a snapshot. It may be used by one goroutine at a time; With returns another one for the same snapshot.
type Maker struct {
	dir           string
	files         *os.Root
	cachedDir     *os.Root // the folder at path its, which was used last; nil: none
	cachedDirPath string
	growthLog     *os.File // see note; nil: no path is recorded
}

// Maker returns one that adds to the snapshot what was not known. Files stay as nodes have been told of them.
func (s *Snapshot) Maker() *Maker { return &Maker{files: s.files, growthLog: s.growthLog} }

// Make begins a snapshot in a new folder.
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

// With returns another Maker for the same snapshot. The caller closes each.
func (m *Maker) With() *Maker { return &Maker{dir: m.dir, files: m.files} }

// Close frees what the Maker holds.
func (m *Maker) Close() {
	if m.cachedDir != nil {
		m.cachedDir.Close()
		m.cachedDir = nil
	}
}

// openParent returns the folder with a path, and the path's name there.
func (m *Maker) openParent(at string) (dir *os.Root, name string, err error) {
	up, name := path.Split(at)
	if m.cachedDir != nil && m.cachedDirPath == up {
		return m.cachedDir, name, nil
	}
	m.Close()
	m.cachedDir, err = m.files.OpenRoot(relPath(up))
	m.cachedDirPath = up
	return m.cachedDir, name, err
}

// Folder makes a folder, and those around it. Nothing is known of it until Listed.
func (m *Maker) Folder(at string) error {
	if info, err := m.files.Lstat(relPath(at)); err == nil && info.IsDir() {
		return nil
	}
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

// Listed notes that the names in a folder are known: all of those that are made, or, if it is private, those with these hashes. Without hashes other names may be there.
func (m *Maker) Listed(at string, own *tree.Entry, private bool, hashes []uint64) error {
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

// Entry makes a link, or a file without its contents, in a folder that is there.
func (m *Maker) Entry(at string, e *tree.Entry) error {
	if e.Type() == tree.TypeFolder {
		return m.Folder(at)
	}
	dir, name, err := m.openParent(at)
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

// File makes a file with the contents that write writes.
func (m *Maker) File(at string, e *tree.Entry, write func(*os.File) error) error {
	dir, name, err := m.openParent(at)
	if err != nil {
		return err
	}
	f, err := dir.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	if errors.Is(err, fs.ErrPermission) && dir.Chmod(name, 0o600|Hollow) == nil { // it was made without its contents
		f, err = dir.OpenFile(name, os.O_WRONLY, 0)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if err = write(f); err == nil && e.Size >= store.PieceSize {
		err = f.Truncate(e.Size) // there may be a hole at its end
	}
	if err == nil {
		err = dir.Chtimes(name, time.Time{}, time.Unix(0, e.MTime))
	}
	if err != nil {
		return err
	}
	return errors.Join(f.Chmod(fs.FileMode(e.Mode&0o777)|0o400), m.logGrowth(at)) // last: until then it counts as one without its contents
}

// Name gives a file that is there another name.
func (m *Maker) Name(at, first string) error { return m.files.Link(relPath(first), relPath(at)) }

// End completes the snapshot: it survives a power failure when End returns nil.
func (m *Maker) End(a *About) error {
	m.Close()
	if err := syncFileSystem(filepath.Join(m.dir, filesDir)); err != nil {
		return fmt.Errorf("cannot write the snapshot to disk: %w", err)
	}
	return errors.Join(a.write(m.dir), durable.SyncFolder(filepath.Dir(m.dir)), m.files.Close())
}
