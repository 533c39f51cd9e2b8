package folder

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"github.com/filchsched/filch/internal/carry/filelist"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file keeps commands on other nodes away from files that processes at home are using. A command that reads such a
// file, or takes a lock that is held at home, is stopped and runs at home.

// mustRefuseIfInUse reports whether the home should refuse a requested file while it is in use. In directory mode, that is
// implied by a request with a version.
func mustRefuseIfInUse(e *view.Entry) bool { return e.Mode&wire.ModeOnlyIfIdle != 0 || e.Version != 0 }

// openIfNotInUse is like openIfUnchanged, but returns wire.ErrInUse if the request mustRefuseIfInUse and a process at
// home is using the file.
func (f *Folder) openIfNotInUse(e *view.Entry) (*os.File, error) {
	file, err := f.openIfUnchanged(e)
	if err != nil || f.servedSnapshot() != nil {
		return file, err
	}
	isCache, wholeMachine := machine.HasCacheName(e.Path), strings.HasPrefix(e.Path, "/")
	if wholeMachine {
		isCache = f.machine.IsInstalled(e.Path) || f.machine.IsCache(e.Path)
	}
	if mustRefuseIfInUse(e) && !isCache && isUsedAtHome(file) {
		file.Close()
		return nil, wire.ErrInUse
	}
	return file, nil
}

// isUsedAtHome is like machine.InUse, but ignores the lock that this process holds for a remote command.
func isUsedAtHome(file *os.File) bool {
	if holds.isHeld(file) {
		return machine.HasWriter(file)
	}
	return machine.InUse(file)
}

// WhenInUse sets a function that is called when a command has to run at home because it needs a file that is in use.
// The function may be called concurrently. WhenInUse must be called before the Folder is used.
func (f *Folder) WhenInUse(call func(*ConflictError)) { f.onInUse = call }

// notifyInUse answers a wire.QueryInUse by calling the function of WhenInUse, if there is one.
func (f *Folder) notifyInUse(l *wire.MachineQuery) {
	reason := wire.ReasonBeingWritten
	if len(l.Locks) > 0 {
		reason = wire.ReasonLocked
	}
	if box, wholeMachine := strings.CutPrefix(l.Path, "/"); f.onInUse != nil {
		f.onInUse(f.conflictAt(box, wholeMachine, reason))
	}
}

// locksHeldAtHome returns the paths of the locks that are held at home, so that a command cannot take them.
func (f *Folder) locksHeldAtHome(locks []view.Lock) (refused []string) {
	for _, l := range locks {
		at, wholeMachine := l.Path, false
		if l.Path, wholeMachine = strings.CutPrefix(at, "/"); wholeMachine && f.machineRoot == nil {
			continue
		}
		if file, conflict := f.tryLock(l, wholeMachine); conflict != nil && conflict.Reason == wire.ReasonLocked { // Commit reports other reasons
			refused = append(refused, at)
		} else if file != nil {
			file.Close()
		}
	}
	return refused
}

// tryLock takes a command's lock at home. The lock is held until the returned file is closed. The file is nil if there
// is nothing to lock. A lock that cannot be tested counts as held.
func (f *Folder) tryLock(l view.Lock, wholeMachine bool) (*os.File, *ConflictError) {
	root, at, ok := f.homePathOfLock(l.Path, wholeMachine)
	if !ok || l.Path == wire.SkippedLockPlaceholder {
		return nil, nil
	}
	file, err := openFileOrDir(root, at)
	if isMissing(err) {
		return nil, nil
	}
	if err != nil {
		return nil, f.conflictAt(l.Path, wholeMachine, cannotExamine(err).Error())
	}
	if err = machine.TryLock(file, l.Record, l.Exclusive); err == nil {
		return file, nil
	}
	file.Close()
	if errors.Is(err, machine.ErrLocked) {
		return nil, f.conflictAt(l.Path, wholeMachine, wire.ReasonLocked)
	}
	return nil, f.conflictAt(l.Path, wholeMachine, cannotExamine(err).Error())
}

// homePathOfLock is like homePathIfMayConflict for a file that a command locks. That needs no right to change the file.
func (f *Folder) homePathOfLock(box string, wholeMachine bool) (root filelist.Root, at string, ok bool) {
	if wholeMachine && f.servedSnapshot() == nil {
		return f.machineRoot.root, box, !f.machine.IsCache("/" + box)
	}
	return f.homePathIfMayConflict(box, wholeMachine)
}

// openFileOrDir opens a regular file or a directory for reading. It refuses pipes and devices, since opening them has
// side effects.
func openFileOrDir(root filelist.Root, at string) (*os.File, error) {
	info, err := root.Lstat(at)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() && !info.IsDir() {
		return nil, fs.ErrInvalid
	}
	return root.OpenFile(at, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}
