//go:build amd64 || arm64

package view

import (
	"context"
	"io/fs"
	"os"
	"path"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/carry/view/files"
)

// This file makes a command's locks exclude the processes of other nodes. The kernel grants a lock within the command's
// own overlay, where nobody competes for it. So the home node takes the lock first, while the command's system call waits,
// and holds it until the command has released it (releases_linux.go). That orders effects which no check of the results
// could undo, such as requests to a server.
//
// The previous holder may have changed files since the command began. After taking a mutex, the command is therefore
// aborted if it uses such a file before it releases the lock again, and so before it can act on outdated contents.

const (
	// maxWaitBeforeRestart is how long a command waits for a lock of a process on the home node. It then restarts there,
	// if it can, because that process has probably changed the files that the lock protects.
	maxWaitBeforeRestart = time.Second
	// A busy lock is tried again after minHoldPoll, and then at doubling intervals of up to maxHoldPoll. Releases are
	// looked for in the same way.
	minHoldPoll, maxHoldPoll = 4 * time.Millisecond, 250 * time.Millisecond
)

// A holdTracker records the locks that the home node holds for a command.
type holdTracker struct {
	// These fields are set before the command starts. holder is nil if there is none.
	holder  LockHolder
	recheck func(context.Context) error

	askMu sync.Mutex // orders the calls of holder; it is taken before mu

	mu          sync.Mutex
	byPath      map[string]*heldLock
	unavailable map[string]bool // the paths with the verdict HoldUnavailable
	mayBeStale  bool            // the command has been inside a lock without current files, or has left one too early
	watching    sync.WaitGroup  // counts the goroutine of watchReleases
	stop        func()          // ends that goroutine; nil until it starts
}

// A lockRequest is a system call that is about to take a lock.
type lockRequest struct {
	Hold
	isBlocking bool // the call waits if the lock is busy
	isMutex    bool // the lock is evidently meant to protect more than its own file
	wasEmpty   bool // the file was empty or missing when the command began
}

// mayHold reports whether the home node is to be asked for a lock on a path.
func (t *holdTracker) mayHold(at string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.holder != nil && !t.unavailable[at] && !t.holder.IsCache(at)
}

// fileLockRequest returns the request for a lock on an open file. It returns false for the locks with which databases
// protect their own files, because the results of a command show all that these locks would order.
func (r *runningCommand) fileLockRequest(n *seccompNotification, l Lock) (request lockRequest, ok bool) {
	if !r.holds.mayHold(l.Path) {
		return request, false
	}
	isLockFile := IsLockName(l.Path) || programOf(n.thread) == "flock"
	request = lockRequest{Hold: Hold{Lock: l}, isBlocking: isBlockingLock(n)}
	request.isMutex = l.Exclusive && (isLockFile || request.isBlocking)
	if info, err := os.Lstat(r.appends.upperDir + l.Path); err == nil && info.Mode().IsRegular() && isLockFile {
		request.Create = info.Mode()
	}
	original := r.original(l.Path)
	request.wasEmpty = original == nil || original.Size == 0
	if original == nil {
		return request, request.Create != 0 && isDir(r.original(path.Dir(l.Path)))
	}
	return request, !l.Record || isLockFile || request.isMutex
}

// nameLockRequest returns the request for a name that a thread is about to claim, or false if the name is no lock.
func (r *runningCommand) nameLockRequest(n *seccompNotification, at string, requested fs.FileMode) (request lockRequest, ok bool) {
	if !IsLockName(at) || !r.holds.mayHold(at) || !isDir(r.original(path.Dir(at))) {
		return request, false
	}
	const ownerMayRead = 0o400 // links have no permissions
	request = lockRequest{Hold: Hold{Lock: Lock{Path: at, Exclusive: true}, IsName: true}, isMutex: true}
	request.Create = requested&^umaskOf(n.thread) | ownerMayRead
	return request, true
}

// acquire has the home node take a lock. If it is busy, the system call is deferred.
func (r *runningCommand) acquire(n *seccompNotification, request lockRequest) {
	verdict := r.tryHold(n, request)
	if !verdict.IsGranted() && verdict != HoldUnavailable {
		n.deferAnswer = func(interruption func() unix.Errno) unix.Errno {
			return r.awaitHold(n, request, verdict, interruption)
		}
	}
}

// awaitHold waits for a lock that has got a verdict other than a grant. It returns the error of the system call, or 0
// if the call may proceed.
func (r *runningCommand) awaitHold(n *seccompNotification, request lockRequest, verdict HoldVerdict, interruption func() unix.Errno) unix.Errno {
	busy := unix.EWOULDBLOCK
	if request.IsName {
		busy = unix.EEXIST
	}
	lastOtherVerdict := time.Now()
	for pause := minHoldPoll; !verdict.IsGranted() && verdict != HoldUnavailable; pause = min(2*pause, maxHoldPoll) {
		mayRestart := verdict == HoldBusyAtHome && r.holds.holder.MayRestart()
		switch {
		case !mayRestart && verdict != HoldUnanswered && !request.isBlocking:
			return busy
		case !mayRestart:
			lastOtherVerdict = time.Now()
		case time.Since(lastOtherVerdict) >= maxWaitBeforeRestart:
			r.abort(request.Path, ErrLocked)
			return busy
		}
		select {
		case <-time.After(pause):
		case <-r.ctx.Done():
			return busy
		}
		if errno := interruption(); errno == unix.ESRCH || errno != 0 && request.isBlocking {
			return errno
		}
		verdict = r.tryHold(n, request)
	}
	return 0
}

// tryHold asks the home node for a lock once, unless it holds the lock already.
func (r *runningCommand) tryHold(n *seccompNotification, request lockRequest) HoldVerdict {
	t := r.holds
	t.askMu.Lock()
	defer t.askMu.Unlock()
	if verdict := r.reuseHold(n, request); verdict.IsGranted() {
		return verdict
	}
	verdict := t.holder.Hold(r.ctx, request.Hold)
	r.noteHoldVerdict(n, request, verdict)
	if verdict.IsGranted() && request.isMutex && !r.recheckUnderLock() {
		t.mu.Lock()
		t.mayBeStale = true
		t.mu.Unlock()
	}
	return verdict
}

// reuseHold returns the verdict of an existing hold that suffices for a request, or HoldUnanswered.
func (r *runningCommand) reuseHold(n *seccompNotification, request lockRequest) HoldVerdict {
	t := r.holds
	t.mu.Lock()
	defer t.mu.Unlock()
	held := t.byPath[request.Path]
	if held == nil || !held.isAtHome() || !held.covers(request.Hold) {
		return HoldUnanswered
	}
	held.enter(n)
	return held.verdict
}

// hasHold reports whether the home node holds a lock on a path for the command.
func (t *holdTracker) hasHold(at string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byPath[at] != nil && t.byPath[at].isAtHome()
}

func (r *runningCommand) noteHoldVerdict(n *seccompNotification, request lockRequest, verdict HoldVerdict) {
	t := r.holds
	t.mu.Lock()
	defer t.mu.Unlock()
	if verdict == HoldUnavailable {
		t.unavailable[request.Path] = true
	}
	if !verdict.IsGranted() {
		return
	}
	held := t.byPath[request.Path]
	if held == nil || held.phase == lockReleased {
		held = &heldLock{takenAt: coarseNow()}
		t.byPath[request.Path] = held
	}
	held.lockRequest, held.verdict = request, verdict
	held.enter(n)
	t.mayBeStale = t.mayBeStale || !request.isMutex
	if t.stop == nil {
		var ctx context.Context
		ctx, t.stop = context.WithCancel(r.ctx)
		t.watching.Go(func() { r.watchReleases(ctx) })
	}
}

// recheckUnderLock keeps the command from using the files that have changed on the home node since it began. It returns
// false if the home node did not answer.
func (r *runningCommand) recheckUnderLock() bool {
	// The values of r.ctx would make this look like the start of a command.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()
	return r.holds.recheck(ctx) == nil
}

// mayStayOutdatedUnderLock reports whether the command may enter a lock although a path has changed on the home node. It
// aborts the command if that has its own copy of the file, whose use could not be noticed.
func (r *runningCommand) mayStayOutdatedUnderLock(at string) bool {
	if r.holds.holder.IsCache(at) || r.isOwnLock(at) {
		return true
	}
	if r.hasOwnFile(at) && !r.appends.isAppendOnly(at) {
		r.abort(at, files.ErrOutdated)
	}
	return false
}

// isOwnLock reports whether a path is a lock of the command that holds no data. r may be nil.
func (r *runningCommand) isOwnLock(at string) bool {
	if r == nil {
		return false
	}
	r.holds.mu.Lock()
	defer r.holds.mu.Unlock()
	held := r.holds.byPath[at]
	return held != nil && (IsLockName(at) || held.verdict == HoldOnEmptyFile && held.wasEmpty)
}

// annotateHolds completes res.Claims.Holds once the changes are known. It removes the changes that only create or touch
// an empty lock file which the home node has too, because the processes that wait for the lock have that file open.
func (t *holdTracker) annotateHolds(res *Result) {
	if len(res.Claims.Holds) == 0 {
		return
	}
	isReplaced := make(map[string]bool)
	res.Changes = slices.DeleteFunc(res.Changes, func(c Change) bool {
		held := t.byPath[c.Path]
		return held != nil && held.verdict == HoldOnEmptyFile && held.isOnlyTouchedBy(&c)
	})
	for i := range res.Changes {
		c := &res.Changes[i]
		if held := t.byPath[c.Path]; held != nil {
			c.Overwrites = c.Overwrites || held.isOnlyTouchedBy(c)
			isReplaced[c.Path] = held.IsName || c.Mode&fs.ModeAppend == 0 && !c.Mode.IsDir()
		}
	}
	for i := range res.Claims.Holds {
		if update := &res.Claims.Holds[i]; isReplaced[update.Path] {
			update.State |= HoldReplaced
		}
	}
}

// isOnlyTouchedBy reports whether a change leaves the file of a lock empty, as it was.
func (l *heldLock) isOnlyTouchedBy(c *Change) bool {
	isEmptyFile := c.Op != Deleted && c.Mode.IsRegular() && c.Size == 0 && c.Was.Size == 0
	isUnchanged := c.Op == Created || IsLockName(c.Path) && c.Mode.Perm() == c.Was.Mode.Perm()
	return !l.IsName && isEmptyFile && isUnchanged
}
