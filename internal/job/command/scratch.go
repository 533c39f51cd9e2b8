package command

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/internal/job/journal"
)

const (
	// scratchPattern is the name pattern of scratch directories in os.TempDir. Earlier releases named theirs
	// filch-task-NUMBER and did not lock them.
	scratchPattern = "filch-task-locked-*"

	// maxScratchTries bounds the attempts of makeScratch. An attempt fails if another node removes the new directory
	// before it is locked.
	maxScratchTries = 10
)

// Scratch creates a temporary directory for files that running commands need. remove deletes it with its contents.
func Scratch() (dir string, remove func(), err error) { return makeScratch(nil) }

// makeScratch creates a scratch directory that belongs to u, or to this process's user if u is nil. remove deletes it
// with its contents.
//
// A lock on the directory marks it as in use. SweepScratch removes unlocked directories, which killed nodes left
// behind.
func makeScratch(u *proc.User) (dir string, remove func(), err error) {
	sweepOnce.Do(SweepScratch)
	_ = os.MkdirAll(os.TempDir(), 0o755) // a cleanup may have removed it; MkdirTemp reports any problem
	for range maxScratchTries {
		if dir, err = makeTempDir(scratchPattern); err != nil {
			return "", nil, err
		}
		var unlock func()
		if unlock, err = lockScratch(dir, false); err == nil && exists(dir) {
			remove = func() {
				RemoveScratch(dir)
				go unlock() // closing the directory frees its block, for which some disks take as long as a short command
			}
			if u != nil {
				if err = os.Lchown(dir, int(u.UID), int(u.GID)); err != nil {
					remove()
					return "", nil, err
				}
			}
			return dir, remove, nil
		}
	}
	return "", nil, errors.Join(errors.New("cannot lock the scratch directory"), err)
}

// memoryDir is a file system in memory that every user of Linux can write to.
const memoryDir = "/dev/shm"

// makeTempDir creates a directory in os.TempDir. If that disk is full or read-only, it uses memoryDir, so that the command
// which repairs the disk can start.
func makeTempDir(pattern string) (string, error) {
	dir, err := os.MkdirTemp("", pattern)
	if journal.IsFull(err) || errors.Is(err, syscall.EROFS) {
		if dir, err := os.MkdirTemp(memoryDir, pattern); err == nil {
			return dir, nil
		}
	}
	return dir, err
}

var sweepOnce sync.Once

// SweepScratch removes the scratch directories that this user's killed nodes left behind. As root it does so for all
// users.
func SweepScratch() {
	for _, parent := range []string{os.TempDir(), memoryDir} {
		names, _ := fs.Glob(os.DirFS(parent), scratchPattern)
		for _, name := range names {
			dir := filepath.Join(parent, name)
			if unlock, err := lockScratch(dir, true); err == nil {
				RemoveScratch(dir)
				unlock()
			}
		}
	}
}

// RemoveScratch removes a directory, including read-only directories that commands have made in it, such as Go's
// module cache.
func RemoveScratch(dir string) {
	if os.RemoveAll(dir) == nil {
		return
	}
	// In a container, even root may need permissions. Each directory is made private before its entries are read, and
	// those of other users are skipped, so that nobody can redirect the walk.
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if d != nil && d.IsDir() && (!isOwnDir(path) || os.Chmod(path, 0o700) != nil) {
			return fs.SkipDir
		}
		return nil
	})
	_ = os.RemoveAll(dir)
}

func exists(dir string) bool {
	_, err := os.Stat(dir)
	return err == nil
}

// lockScratch locks a directory without blocking. The lock is shared for a directory that is in use, and exclusive
// (alone) for its removal. The directory must belong to this user, unless this user is root.
func lockScratch(dir string, alone bool) (unlock func(), err error) {
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	var st unix.Stat_t
	if err = unix.Fstat(fd, &st); err == nil && int(st.Uid) != os.Geteuid() && os.Geteuid() != 0 {
		err = unix.EPERM
	}
	how := unix.LOCK_SH
	if alone {
		how = unix.LOCK_EX
	}
	if err == nil {
		err = unix.Flock(fd, how|unix.LOCK_NB)
	}
	if err != nil {
		unix.Close(fd)
		return nil, err
	}
	return func() { unix.Close(fd) }, nil
}

// isOwnDir reports whether path is a directory of this user, and not a symbolic link to one.
func isOwnDir(path string) bool {
	var st unix.Stat_t
	return unix.Lstat(path, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR && int(st.Uid) == os.Geteuid()
}
