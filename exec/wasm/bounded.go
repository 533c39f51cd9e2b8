package wasm

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"

	"github.com/tetratelabs/wazero/experimental/sys"
	"github.com/tetratelabs/wazero/experimental/sysfs"
	wasi "github.com/tetratelabs/wazero/sys"

	"github.com/filchsched/filch/exec/proc"
)

// What a confined program may make: the machine is another one's.
const (
	maxFiles   = 100_000 // files, folders and links
	maxWritten = 4 << 30 // bytes in all files together
	maxOutput  = 1 << 30 // bytes on each of its streams
)

// A limitError ends a program, as the value of a panic in a call to its host. An error number would not: a program that ignores it would succeed with a part of its results.
type limitError string

func (e limitError) Error() string {
	return "ended at this node's limit of " + string(e) + ": divide the work among more commands"
}

// An allowance is what one run of a confined program may still make. All its folders share it.
type allowance struct {
	files int
	bytes int64
	roots []*os.Root // of its folders

	home     *os.Root // the one of roots that is proc.ConfinedHome; nil: none
	appended bool     // the program has opened a file for appending
}

// write counts bytes, and ends the program beyond the limit.
func (a *allowance) write(n int64) {
	if n > a.bytes {
		panic(limitError(fmt.Sprintf("%d GiB written to files", maxWritten>>30)))
	}
	a.bytes -= max(n, 0)
}

// close records whether the program has appended, and closes the folders.
func (a *allowance) close() {
	if a.appended && a.home != nil {
		_ = a.home.WriteFile(proc.ConfinedAppended, nil, 0o666) // else the home reports a conflict if two commands append
	}
	for _, root := range a.roots {
		root.Close()
	}
}

// A boundedFolder is a folder that a program cannot leave, whatever links are in it. The kernel keeps it from the contents of other files, but not from
// asking for their sizes and changing their times.
type boundedFolder struct {
	sys.FS
	root *os.Root
	left *allowance
}

// newBoundedFolder opens a folder, which stays open until left is closed.
func newBoundedFolder(path string, left *allowance) (*boundedFolder, error) {
	root, err := os.OpenRoot(path)
	if err != nil {
		return nil, err
	}
	left.roots = append(left.roots, root)
	return &boundedFolder{folder{sysfs.DirFS(path)}, root, left}, nil
}

// refuses returns why a program may not use a path. follow: what a link at its end names counts, not the link.
func (b *boundedFolder) refuses(path string, follow bool) sys.Errno {
	look := b.root.Lstat
	if follow {
		look = b.root.Stat
	}
	if _, err := look(path); err != nil && !errors.As(err, new(syscall.Errno)) {
		return sys.EPERM // it leads out: no system call has failed
	}
	return 0
}

// makes counts a file unless it exists, and returns why there may be none. It ends the program beyond the limit.
func (b *boundedFolder) makes(path string) sys.Errno {
	if _, err := b.root.Lstat(path); err != nil {
		if b.left.files--; b.left.files < 0 {
			panic(limitError(fmt.Sprintf("%d new files", maxFiles)))
		}
	}
	return b.refuses(path, false)
}

// OpenFile implements sys.FS.
func (b *boundedFolder) OpenFile(path string, flag sys.Oflag, perm fs.FileMode) (sys.File, sys.Errno) {
	if errno := b.refuses(path, true); errno != 0 {
		return nil, errno
	}
	if flag&sys.O_CREAT != 0 {
		if errno := b.makes(path); errno != 0 {
			return nil, errno
		}
	}
	f, errno := b.FS.OpenFile(path, flag, perm)
	if errno != 0 || flag&(sys.O_RDWR|sys.O_WRONLY) == 0 {
		return f, errno
	}
	b.left.appended = b.left.appended || flag&sys.O_APPEND != 0
	return &boundedFile{f, b.left}, 0
}

// Lstat implements sys.FS.
func (b *boundedFolder) Lstat(path string) (wasi.Stat_t, sys.Errno) {
	if errno := b.refuses(path, false); errno != 0 {
		return wasi.Stat_t{}, errno
	}
	return b.FS.Lstat(path)
}

// Stat implements sys.FS.
func (b *boundedFolder) Stat(path string) (wasi.Stat_t, sys.Errno) {
	if errno := b.refuses(path, true); errno != 0 {
		return wasi.Stat_t{}, errno
	}
	return b.FS.Stat(path)
}

// Readlink implements sys.FS.
func (b *boundedFolder) Readlink(path string) (string, sys.Errno) {
	if errno := b.refuses(path, false); errno != 0 {
		return "", errno
	}
	return b.FS.Readlink(path)
}

// Utimens implements sys.FS.
func (b *boundedFolder) Utimens(path string, atim, mtim int64) sys.Errno {
	if errno := b.refuses(path, true); errno != 0 {
		return errno
	}
	return b.FS.Utimens(path, atim, mtim)
}

// Mkdir implements sys.FS.
func (b *boundedFolder) Mkdir(path string, perm fs.FileMode) sys.Errno {
	if errno := b.makes(path); errno != 0 {
		return errno
	}
	return b.FS.Mkdir(path, perm)
}

// Symlink implements sys.FS.
func (b *boundedFolder) Symlink(to, path string) sys.Errno {
	if errno := b.makes(path); errno != 0 {
		return errno
	}
	return b.FS.Symlink(to, path)
}

// Link implements sys.FS.
func (b *boundedFolder) Link(from, to string) sys.Errno {
	if errno := max(b.refuses(from, false), b.makes(to)); errno != 0 {
		return errno
	}
	return b.FS.Link(from, to)
}

// Rename implements sys.FS.
func (b *boundedFolder) Rename(from, to string) sys.Errno {
	if errno := max(b.refuses(from, false), b.refuses(to, false)); errno != 0 {
		return errno
	}
	return b.FS.Rename(from, to)
}

// Rmdir implements sys.FS.
func (b *boundedFolder) Rmdir(path string) sys.Errno {
	if errno := b.refuses(path, false); errno != 0 {
		return errno
	}
	return b.FS.Rmdir(path)
}

// Unlink implements sys.FS.
func (b *boundedFolder) Unlink(path string) sys.Errno {
	if errno := b.refuses(path, false); errno != 0 {
		return errno
	}
	return b.FS.Unlink(path)
}

// A boundedFile counts what a program writes. Holes count, too: not all file systems have them.
type boundedFile struct {
	sys.File
	left *allowance
}

// reaches counts the bytes by which the file would have to grow to have that size.
func (f *boundedFile) reaches(size int64) {
	if is, errno := f.Stat(); errno == 0 && size > is.Size {
		f.left.write(size - is.Size)
	}
}

// Write implements sys.File.
func (f *boundedFile) Write(b []byte) (int, sys.Errno) {
	if at, errno := f.Seek(0, io.SeekCurrent); errno == 0 {
		f.reaches(at)
	}
	f.left.write(int64(len(b)))
	return f.File.Write(b)
}

// Pwrite implements sys.File.
func (f *boundedFile) Pwrite(b []byte, at int64) (int, sys.Errno) {
	f.reaches(at)
	f.left.write(int64(len(b)))
	return f.File.Pwrite(b, at)
}

// Truncate implements sys.File.
func (f *boundedFile) Truncate(size int64) sys.Errno {
	f.reaches(size)
	return f.File.Truncate(size)
}

// A boundedWriter takes so many bytes, and then ends the program.
type boundedWriter struct {
	to   io.Writer
	left int
}

// Write implements io.Writer.
func (w *boundedWriter) Write(b []byte) (int, error) {
	if w.left -= len(b); w.left < 0 {
		panic(limitError(fmt.Sprintf("%d GiB of output", maxOutput>>30)))
	}
	return w.to.Write(b)
}
