package command

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/proc"
)

const (
	// scratchPattern names scratch directories, below the directory for temporary files. Those of earlier versions are
	// called filch-task-NUMBER and have no lock.
	scratchPattern = "filch-task-locked-*"

	// maxScratchTries is how many directories makeScratch makes at most, in case another node removes a new one before it is locked.
	maxScratchTries = 10
)

// Scratch makes a directory for what commands need while they run, in os.TempDir. remove removes it with its contents.
func Scratch() (dir string, remove func(), err error) { return makeScratch(nil) }

// makeScratch makes a directory for a command that runs anywhere, as that user; nil is this process's. remove removes it with its contents.
//
// The lock on the directory marks it as in use. SweepScratch removes directories without a lock, which killed nodes left.
func makeScratch(u *proc.User) (dir string, remove func(), err error) {
	sweepOnce.Do(SweepScratch)
	_ = os.MkdirAll(os.TempDir(), 0o755) // a cleanup may have removed it; MkdirTemp reports any problem
	for range maxScratchTries {
		if dir, err = os.MkdirTemp("", scratchPattern); err != nil {
			return "", nil, err
		}
		var unlock func()
		if unlock, err = lockScratch(dir, false); err == nil && exists(dir) {
			remove = func() { removeScratch(dir); unlock() }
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

var sweepOnce sync.Once

// SweepScratch removes the scratch directories of this user's killed nodes, or as root those of all users.
func SweepScratch() {
	prefix, _, _ := strings.Cut(scratchPattern, "*")
	names, _ := fs.Glob(os.DirFS(os.TempDir()), prefix+"*")
	for _, name := range names {
		dir := filepath.Join(os.TempDir(), name)
		if unlock, err := lockScratch(dir, true); err == nil {
			removeScratch(dir)
			unlock()
		}
	}
}

// removeScratch removes a directory, including read-only directories that commands have made in it, such as Go's
// module cache.
func removeScratch(dir string) {
	if os.RemoveAll(dir) == nil || os.Geteuid() == 0 { // root needs no permissions, and follows no path that another user may change
		return
	}
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if d != nil && d.IsDir() {
			_ = os.Chmod(path, 0o700) // before its entries are read
		}
		return nil
	})
	_ = os.RemoveAll(dir)
}

func exists(dir string) bool {
	_, err := os.Stat(dir)
	return err == nil
}
