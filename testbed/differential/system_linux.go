package differential

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A Process performs the operations of one program on the real files in Dir.
type Process struct {
	Dir     string
	files   [slots]*os.File
	mapping []byte
}

// maxSize is more than any file of a scenario can hold.
const maxSize = 4096

// Do performs op. It never waits for a lock: Lock fails like TryLock, and the caller repeats it.
func (p *Process) Do(op Op) Result {
	var r Result
	var errno syscall.Errno
	switch err := p.call(op, &r.File); {
	case errors.As(err, &errno):
		r.Err = unix.ErrnoName(errno)
	case err != nil:
		r.Err = err.Error()
	}
	return r
}

func (p *Process) call(op Op, seen *File) (err error) {
	name, to, file := filepath.Join(p.Dir, op.Name), filepath.Join(p.Dir, op.To), p.files[op.Slot]
	switch op.Kind {
	case Open:
		p.files[op.Slot], err = os.OpenFile(name, openFlags(op.Flags), newMode)
	case Close:
		err = closeUnlocked(file)
	case Read:
		seen.Data, err = readAll(file)
	case Write, Increment:
		if op.Flags&Crowded != 0 {
			defer fillSmallDisk(p.Dir)()
		}
		_, err = unix.Pwrite(int(file.Fd()), []byte(op.Data), 0) // Linux ignores the offset under O_APPEND
	case Lock, TryLock:
		err = lock(file, op.Flags)
	case Map:
		p.mapping, err = unix.Mmap(int(file.Fd()), 0, maxSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		err = errors.Join(err, file.Close())
	case Store:
		err = store(p.mapping, op.Data)
	case Unmap:
		err = unix.Munmap(p.mapping)
	case Rename:
		err = os.Rename(name, to)
	case Link:
		err = os.Link(name, to)
	case Remove:
		err = os.Remove(name)
	case Chmod:
		err = os.Chmod(name, fs.FileMode(op.Mode))
	case SetTime:
		err = os.Chtimes(name, op.Time.date(), op.Time.date())
	case Stat:
		var info fs.FileInfo
		if info, err = os.Stat(name); err == nil {
			*seen = attributes(info)
		}
	default:
		err = fmt.Errorf("unknown operation %q", op.Kind)
	}
	return err
}

const (
	// smallDisk is the size in bytes of the disk of the one node on which commands run out of space.
	smallDisk = 96 << 20
	// fullDiskTime is how long a disk stays full. filch samples the free space, and may miss a few milliseconds.
	fullDiskTime = 200 * time.Millisecond
)

// fillSmallDisk fills the disk of dir with a scratch file, unless the disk is larger than smallDisk. The returned function
// frees the space again.
func fillSmallDisk(dir string) (free func()) {
	var disk unix.Statfs_t
	if unix.Statfs(dir, &disk) != nil || disk.Blocks*uint64(disk.Bsize) > smallDisk {
		return func() {}
	}
	scratch, err := os.CreateTemp(dir, "scratch")
	if err != nil {
		return func() {}
	}
	_ = os.Remove(scratch.Name()) // a file that remains fails the scenario
	for size, step := int64(0), int64(8<<20); step >= maxSize && size <= smallDisk; {
		if unix.Fallocate(int(scratch.Fd()), 0, size, step) == nil {
			size += step
		} else {
			step /= 2
		}
	}
	return func() {
		time.Sleep(fullDiskTime)
		scratch.Close()
	}
}

func openFlags(flags Flags) (system int) {
	for flag, value := range map[Flags]int{WriteOnly: os.O_WRONLY, ReadWrite: os.O_RDWR, Create: os.O_CREATE, Truncate: os.O_TRUNC, Append: os.O_APPEND} {
		if flags&flag != 0 {
			system |= value
		}
	}
	return system
}

func readAll(file *os.File) (string, error) {
	data, err := io.ReadAll(io.NewSectionReader(file, 0, maxSize))
	return string(data), err
}

// lock uses the fcntl locks that belong to an open file and not to a process, because the test's process runs many programs.
func lock(file *os.File, flags Flags) error {
	how, kind := unix.LOCK_EX, int16(unix.F_WRLCK)
	if flags&Shared != 0 {
		how, kind = unix.LOCK_SH, unix.F_RDLCK
	}
	if flags&Fcntl != 0 {
		return unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind})
	}
	return unix.Flock(int(file.Fd()), how|unix.LOCK_NB)
}

// closeUnlocked releases the locks of a file and closes it. Closing alone would leave them to a child of the test that
// is between fork and exec.
func closeUnlocked(file *os.File) error {
	return errors.Join(
		unix.Flock(int(file.Fd()), unix.LOCK_UN),
		unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_UNLCK}),
		file.Close())
}

// store writes to a mapping. It returns EFAULT instead of dying of SIGBUS if the file is empty.
func store(mapping []byte, data string) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if recover() != nil {
			err = unix.EFAULT
		}
	}()
	copy(mapping, data)
	return nil
}

func (t Time) date() time.Time { return time.Date(2001, time.Month(t), 1, 0, 0, 0, 0, time.UTC) }

func attributes(info fs.FileInfo) File {
	f := File{Mode: uint32(info.Mode())}
	for t := Time(1); t <= fixedTimes; t++ {
		if info.ModTime().Equal(t.date()) {
			f.Time = t
		}
	}
	return f
}

// populate creates dir with the given files.
func populate(dir string, files map[string]File) error {
	err := os.Mkdir(dir, 0o755)
	for name, f := range files {
		path := filepath.Join(dir, name)
		err = errors.Join(err, os.WriteFile(path, []byte(f.Data), fs.FileMode(f.Mode)), os.Chtimes(path, f.Time.date(), f.Time.date()))
	}
	return err
}

// survey returns the files in dir.
func survey(dir string) (map[string]Entry, error) {
	names, err := readDirAfterRemovals(dir)
	if err != nil {
		return nil, err
	}
	entries := make(map[string]Entry)
	for _, name := range names {
		info, err := name.Info()
		if err != nil {
			return nil, err
		}
		data, err := os.ReadFile(filepath.Join(dir, name.Name()))
		if err != nil {
			return nil, err
		}
		e := Entry{File: attributes(info), Inode: info.Sys().(*syscall.Stat_t).Ino, Modified: info.ModTime()}
		e.Data = string(data)
		entries[name.Name()] = e
	}
	return entries, nil
}

// removalPoll is the pause between two listings of a directory in which a removal is pending.
const removalPoll = 50 * time.Millisecond

// readDirAfterRemovals lists dir once NFS has completed its removals. If any process is using a file that is removed,
// as a node does while it examines or sends that file, the NFS client renames it to ".nfs" and a number, and removes it
// in the background after the last use. A file that remains for stepPatience is listed, so a descriptor that a node has
// leaked still fails the scenario.
func readDirAfterRemovals(dir string) ([]fs.DirEntry, error) {
	awaitsRemoval := func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), ".nfs") }
	deadline := time.Now().Add(stepPatience)
	for {
		entries, err := os.ReadDir(dir)
		if err != nil || !slices.ContainsFunc(entries, awaitsRemoval) || time.Now().After(deadline) {
			return entries, err
		}
		time.Sleep(removalPoll)
	}
}
