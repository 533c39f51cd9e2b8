package checkpoint

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"sync/atomic"
)

// MaxEntries limits the files and directories of a checkpoint, because a Version holds all of them open.
const MaxEntries = 512

// A Version is a state of a checkpoint. It stays readable after the command has replaced or deleted it.
type Version struct {
	entries []entry // the checkpoint itself, followed by its contents, with each directory first
	refs    atomic.Int32
}

type entry struct {
	name string // relative to the checkpoint, which is "."
	file *os.File
	info fs.FileInfo
}

var (
	errChanged = errors.New("the command has changed it while it was being copied")
	errWriting = errors.New("the command had it open for writing")
)

// openVersion opens the file or directory at a path below root. The caller must call release.
func openVersion(root *os.Root, at string) (*Version, error) {
	v := new(Version)
	v.refs.Store(1)
	if err := v.add(root, at, "."); err != nil {
		v.release()
		return nil, err
	}
	return v, nil
}

func (v *Version) add(root *os.Root, at, name string) error {
	if len(v.entries) == MaxEntries {
		return fmt.Errorf("it has more than %d files: save them in an archive", MaxEntries)
	}
	info, err := root.Lstat(path.Join(at, name))
	if err != nil {
		return err
	}
	if !info.IsDir() && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is neither a regular file nor a directory", info.Name())
	}
	file, err := root.OpenFile(path.Join(at, name), openFlags, 0)
	if err != nil {
		return err
	}
	e := entry{name, file, info}
	v.entries = append(v.entries, e)
	if err := e.check(); err != nil || !info.IsDir() {
		return err
	}
	names, err := file.Readdirnames(-1)
	for i := 0; i < len(names) && err == nil; i++ {
		err = v.add(root, at, path.Join(name, names[i]))
	}
	return err
}

// check returns an error unless the entry is as it was when it was opened. Directories have been listed, so they may
// change.
func (e *entry) check() error {
	if !e.info.IsDir() {
		if err := checkClosed(e.file); err != nil {
			return err
		}
	}
	now, err := e.file.Stat()
	if err == nil && (!os.SameFile(now, e.info) || !now.IsDir() && !isSameVersion(now, e.info)) {
		return errChanged
	}
	return err
}

// isSameVersion reports whether a and b, which may be nil, describe the same file with the same contents.
func isSameVersion(a, b fs.FileInfo) bool {
	return a != nil && b != nil && os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}

// archive writes the version in the tar format. It fails if the command has changed a file since it was opened.
func (v *Version) archive(to io.Writer) error {
	w := tar.NewWriter(to)
	for _, e := range v.entries {
		h := tar.Header{Name: e.name, Typeflag: tar.TypeDir, Mode: int64(e.info.Mode().Perm()), Format: tar.FormatGNU}
		if !e.info.IsDir() {
			h.Typeflag, h.Size = tar.TypeReg, e.info.Size()
		}
		if err := w.WriteHeader(&h); err != nil {
			return err
		}
		if _, err := io.Copy(w, io.NewSectionReader(e.file, 0, h.Size)); err != nil {
			return err
		}
		if err := e.check(); err != nil {
			return err
		}
	}
	return w.Close()
}

// release closes the version's files after the last use. v may be nil.
func (v *Version) release() {
	if v != nil && v.refs.Add(-1) == 0 {
		for _, e := range v.entries {
			e.file.Close()
		}
	}
}

// A File is an entry of a stored version.
type File struct {
	Mode     fs.FileMode
	Contents *io.SectionReader
}

// Files returns the entries of a stored version by their paths relative to the checkpoint, which is ".".
func Files(archive *os.File) (map[string]File, error) {
	all := make(map[string]File)
	r := tar.NewReader(archive)
	for {
		h, err := r.Next()
		if err == io.EOF && len(all) > 0 {
			return all, nil
		}
		if err != nil {
			return nil, fmt.Errorf("the stored checkpoint is damaged: %w", err)
		}
		_, isRepeated := all[h.Name]
		hasParent := h.Name == "." || all[path.Dir(h.Name)].Mode.IsDir()
		isPlain := h.Typeflag == tar.TypeReg || h.Typeflag == tar.TypeDir
		if !fs.ValidPath(h.Name) || isRepeated || !hasParent || !isPlain || len(all) == MaxEntries {
			return nil, fmt.Errorf("the stored checkpoint has the invalid entry %.80q", h.Name)
		}
		offset, err := archive.Seek(0, io.SeekCurrent)
		if err != nil {
			return nil, err
		}
		mode := fs.FileMode(h.Mode).Perm()
		if h.Typeflag == tar.TypeDir {
			mode |= fs.ModeDir
		}
		all[h.Name] = File{mode, io.NewSectionReader(archive, offset, h.Size)}
	}
}
