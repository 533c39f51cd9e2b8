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
	dir   string
	files *os.Root
	up    *os.Root // the folder at path its, which was used last; nil: none
	its   string
	grown *os.File // see note; nil: no path is recorded
}

// Maker returns one that adds to the snapshot what was not known. Files stay as nodes have been told of them.
func (s *Snapshot) Maker() *Maker { return &Maker{files: s.files, grown: s.grown} }

// Make begins a snapshot in a new folder.
func Make(dir string) (*Maker, error) {
	files := filepath.Join(dir, filesName)
	if err := os.MkdirAll(files, 0o700); err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(files, namesName), nil, 0o600); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(files)
	return &Maker{dir: dir, files: root}, err
}

// With returns another Maker for the same snapshot. The caller closes each.
func (m *Maker) With() *Maker { return &Maker{dir: m.dir, files: m.files} }

// Close frees what the Maker holds.
func (m *Maker) Close() {
	if m.up != nil {
		m.up.Close()
		m.up = nil
	}
}

// in returns the folder with a path, and the path's name there.
func (m *Maker) in(at string) (dir *os.Root, name string, err error) {
	up, name := path.Split(at)
	if m.up != nil && m.its == up {
		return m.up, name, nil
	}
	m.Close()
	m.up, err = m.files.OpenRoot(local(up))
	m.its = up
	return m.up, name, err
}

// Folder makes a folder, and those around it. Nothing is known of it until Listed.
func (m *Maker) Folder(at string) error {
	if info, err := m.files.Lstat(local(at)); err == nil && info.IsDir() {
		return nil
	}
	if up := path.Dir(at); up != at {
		if err := m.Folder(up); err != nil {
			return err
		}
		if err := errors.Join(m.note(at, path.Join(at, namesName)), m.files.Mkdir(local(at), 0o755)); err != nil {
			return err
		}
	}
	return m.files.WriteFile(local(path.Join(at, namesName)), nil, 0o600)
}

// Listed notes that the names in a folder are known: all of those that are made, or, if it is private, those with these hashes. Without hashes other names may be there.
func (m *Maker) Listed(at string, own *tree.Entry, private bool, hashes []uint64) error {
	name := local(path.Join(at, namesName))
	if err := m.note(at, name); err != nil {
		return err
	}
	if !private {
		return errors.Join(m.files.Remove(name), m.files.Chmod(local(at), fs.FileMode(own.Mode&0o777)|0o700))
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
	dir, name, err := m.in(at)
	if err = errors.Join(err, m.note(at)); err != nil {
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
	dir, name, err := m.in(at)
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
	return errors.Join(f.Chmod(fs.FileMode(e.Mode&0o777)|0o400), m.note(at)) // last: until then it counts as one without its contents
}

// Name gives a file that is there another name.
func (m *Maker) Name(at, first string) error { return m.files.Link(local(first), local(at)) }

// End completes the snapshot: it survives a power failure when End returns nil.
func (m *Maker) End(a *About) error {
	m.Close()
	if err := syncAll(filepath.Join(m.dir, filesName)); err != nil {
		return fmt.Errorf("cannot write the snapshot to disk: %w", err)
	}
	return errors.Join(a.write(m.dir), durable.SyncFolder(filepath.Dir(m.dir)), m.files.Close())
}
