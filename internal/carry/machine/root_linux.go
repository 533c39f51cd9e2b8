package machine

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"time"

	"golang.org/x/sys/unix"
)

// A Root applies the results that MayChange allows to the machine's files. It has the methods of os.Root, which take
// absolute paths without the leading slash. Unlike os.Root it follows no symbolic link at all, because another result
// could have created one. Its methods may be called concurrently.
type Root struct{ m *Machine }

// Root returns a Root for the machine's files.
func (m *Machine) Root() *Root { return &Root{m} }

// inParent calls f with the open parent directory of name and the last element of name.
func (r *Root) inParent(name string, f func(dir *os.Root, base string) error) error {
	at := path.Join("/", name)
	dir, err := r.m.Parent(at)
	if err != nil {
		return err
	}
	defer dir.Close()
	return f(dir, path.Base(at))
}

// OpenRoot is os.Root.OpenRoot. The returned os.Root follows symbolic links, but only within its directory.
func (r *Root) OpenRoot(name string) (*os.Root, error) { return r.m.Parent(path.Join("/", name, "x")) }

// Lstat is os.Root.Lstat.
func (r *Root) Lstat(name string) (fs.FileInfo, error) {
	at := path.Join("/", name)
	dir, err := openParent(at) // this is the most frequent call, and an os.Root would double its system calls
	if err != nil {
		return nil, err
	}
	defer unix.Close(dir)
	info, err := os.Lstat(procFDPath(dir) + "/" + path.Base(at))
	if failure, ok := errors.AsType[*fs.PathError](err); ok {
		failure.Path = at
	}
	return info, err
}

// Readlink is os.Root.Readlink.
func (r *Root) Readlink(name string) (to string, err error) {
	err = r.inParent(name, func(dir *os.Root, base string) (err error) { to, err = dir.Readlink(base); return err })
	return to, err
}

// Open is os.Root.Open.
func (r *Root) Open(name string) (*os.File, error) { return r.OpenFile(name, os.O_RDONLY, 0) }

// OpenFile is os.Root.OpenFile.
func (r *Root) OpenFile(name string, flag int, perm fs.FileMode) (f *os.File, err error) {
	err = r.inParent(name, func(dir *os.Root, base string) (err error) {
		f, err = dir.OpenFile(base, flag|unix.O_NOFOLLOW, perm)
		return err
	})
	return f, err
}

// Mkdir is os.Root.Mkdir.
func (r *Root) Mkdir(name string, perm fs.FileMode) error {
	return r.inParent(name, func(dir *os.Root, base string) error { return dir.Mkdir(base, perm) })
}

// MkdirAll is os.Root.MkdirAll.
func (r *Root) MkdirAll(name string, perm fs.FileMode) error {
	at := path.Join("/", name)
	if at == "/" {
		return nil
	}
	err := r.Mkdir(name, perm)
	if errors.Is(err, fs.ErrNotExist) {
		if err = r.MkdirAll(path.Dir(at), perm); err == nil {
			err = r.Mkdir(name, perm)
		}
	}
	if errors.Is(err, fs.ErrExist) {
		if info, bad := r.Lstat(name); bad == nil && info.IsDir() {
			return nil
		}
	}
	return err
}

// Remove is os.Root.Remove.
func (r *Root) Remove(name string) error { return r.inParent(name, (*os.Root).Remove) }

// RemoveAll is os.Root.RemoveAll.
func (r *Root) RemoveAll(name string) error { return r.inParent(name, (*os.Root).RemoveAll) }

// Chmod is os.Root.Chmod.
func (r *Root) Chmod(name string, mode fs.FileMode) error {
	return r.inParent(name, func(dir *os.Root, base string) error { return dir.Chmod(base, mode) })
}

// Chtimes is os.Root.Chtimes.
func (r *Root) Chtimes(name string, atime, mtime time.Time) error {
	return r.inParent(name, func(dir *os.Root, base string) error { return dir.Chtimes(base, atime, mtime) })
}

// Lchown is os.Root.Lchown.
func (r *Root) Lchown(name string, uid, gid int) error {
	return r.inParent(name, func(dir *os.Root, base string) error { return dir.Lchown(base, uid, gid) })
}

// Symlink is os.Root.Symlink.
func (r *Root) Symlink(to, name string) error {
	return r.inParent(name, func(dir *os.Root, base string) error { return dir.Symlink(to, base) })
}

// Link is os.Root.Link.
func (r *Root) Link(from, to string) error {
	return r.inParents(from, to, func(a int, from string, b int, to string) error { return unix.Linkat(a, from, b, to, 0) })
}

// Rename is os.Root.Rename.
func (r *Root) Rename(from, to string) error { return r.inParents(from, to, unix.Renameat) }

// inParents calls f with the open parent directories and the last elements of two names.
func (r *Root) inParents(from, to string, f func(a int, from string, b int, to string) error) error {
	from, to = path.Join("/", from), path.Join("/", to)
	err := errors.Join(validatePath(from), validatePath(to))
	if err != nil {
		return err
	}
	a, err := openPath(path.Dir(from), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return &fs.PathError{Op: "rename", Path: from, Err: err}
	}
	defer unix.Close(a)
	b := a
	if path.Dir(from) != path.Dir(to) {
		if b, err = openPath(path.Dir(to), unix.O_PATH|unix.O_DIRECTORY); err != nil {
			return &fs.PathError{Op: "rename", Path: to, Err: err}
		}
		defer unix.Close(b)
	}
	if err := f(a, path.Base(from), b, path.Base(to)); err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return nil
}

// Close does nothing, because a Root holds no resources.
func (r *Root) Close() error { return nil }
