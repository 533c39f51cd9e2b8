//go:build amd64 || arm64

package view

import (
	"context"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/carry/view/files"
	"github.com/filchsched/filch/internal/carry/view/tree"
)

// This file handles the system calls with which a command claims a name: mkdir, link, symlink, and open with O_EXCL. A
// seccomp filter reports them, because package files sees none below a new directory or after a test for the name.
//
// A program that claims a directory and one that only ensures it make the same call, and differ in what they do after
// EEXIST. A command therefore asks its Arbiter, and if the directory is taken, it is shown an empty one under that name
// (files/claims_linux.go). Its mkdir then fails as it would on the home node. That is impossible where the overlay no
// longer asks for the name. The mkdir then succeeds, and the home node reports a conflict, as it does for files.

// claimSyscalls lists the system calls that fail if their name exists. Those with a flagsArg do so only with O_EXCL.
var claimSyscalls = []claimSyscall{
	{pathSyscall{"mkdir", noArg, 0, noArg}, 1, fs.ModeDir}, {pathSyscall{"mkdirat", 0, 1, noArg}, 2, fs.ModeDir},
	{pathSyscall{"open", noArg, 0, 1}, 2, 0}, {pathSyscall{"openat", 0, 1, 2}, 3, 0},
	{pathSyscall{"link", noArg, 1, noArg}, noArg, 0}, {pathSyscall{"linkat", 2, 3, noArg}, noArg, 0},
	{pathSyscall{"symlink", noArg, 1, noArg}, noArg, 0}, {pathSyscall{"symlinkat", 1, 2, noArg}, noArg, 0},
}

// A claimSyscall describes a system call that creates a name.
type claimSyscall struct {
	pathSyscall
	permArg int // the position of the permissions, or noArg
	kind    fs.FileMode
}

// claimFilter returns the rules of a seccomp filter that report claimSyscalls.
func claimFilter() (rules []syscallRule) {
	for _, c := range claimSyscalls {
		var body []unix.SockFilter
		if c.flagsArg != noArg {
			body = []unix.SockFilter{bpfLoadArg(c.flagsArg), {Code: bpfIfAnyBitSet, K: unix.O_EXCL, Jf: 1}}
		}
		rules = append(rules, syscallRule{c.name, append(body, bpfNotify)})
	}
	return rules
}

// claimSyscallOf returns the claim that a notification is about, or nil.
func claimSyscallOf(n *seccompNotification) *claimSyscall {
	name := n.syscallName()
	for i := range claimSyscalls {
		if c := &claimSyscalls[i]; c.name == name && (c.flagsArg == noArg || n.args[c.flagsArg]&unix.O_EXCL != 0) {
			return c
		}
	}
	return nil
}

// A claimTracker holds what a command has learnt from its Arbiter.
type claimTracker struct {
	arbiter Arbiter // nil if there is none; set by connect before the command starts
	// turn holds a token during a reservation or a renewal. A renewal ends the reservations that it does not name, so it
	// must not overlap a new one.
	turn chan struct{}

	exclusiveFiles []string // the files that the command has created with O_EXCL; only the seccomp server writes it

	mu        sync.Mutex
	held      map[string]time.Time   // when each of the command's reservations began
	takenDirs map[string]fs.FileMode // the directories of others that the command is shown, with their permissions
	examined  map[string]bool        // the names about which the Arbiter was asked
	missed    map[string]bool        // see Claims.Missed
	attempts  map[string]*attempts   // see lockwaits_linux.go
}

func (t *claimTracker) connect(arbiter Arbiter) {
	t.arbiter, t.turn, t.held = arbiter, make(chan struct{}, 1), make(map[string]time.Time)
}

// handleClaim is called before a thread of the command makes one of claimSyscalls.
func (v *View) handleClaim(one *runningCommand, n *seccompNotification, call *claimSyscall) {
	at, missingParent := one.resolveClaim(n, call)
	if at == "" || localDirsOf(one.ctx).contain(at) {
		return
	}
	var requested fs.FileMode
	if call.permArg != noArg {
		requested = call.kind | fs.FileMode(n.args[call.permArg]).Perm()
	}
	mayExist := acceptsExisting(n.thread)
	// The overlay would remember a missing parent, which many programs create next.
	for requested.IsDir() && !mayExist && missingParent != "" && one.examine(missingParent) {
		_, missingParent = one.resolveClaim(n, call)
	}
	if _, exists := one.typeOf(at); exists {
		if !mayExist {
			one.recordAttempt(at, true)
		}
		return
	}
	if !one.creations.recordClaim(at, requested, mayExist && requested.IsDir()) {
		one.abort(at, errTooManyNames)
	}
	if requested.IsDir() && !mayExist && missingParent == "" && !one.holds.hasHold(at) {
		one.reserve(n, at, requested.Perm())
	}
	if _, isTaken := one.creations.claims.takenDir(at); !isTaken && !mayExist {
		if request, isLock := one.nameLockRequest(n, at, requested); isLock {
			one.acquire(n, request)
		}
	}
	if call.flagsArg != noArg && !mayExist {
		one.creations.claims.noteExclusiveFile(at)
	}
}

func (t *claimTracker) noteExclusiveFile(at string) {
	t.exclusiveFiles = append(t.exclusiveFiles[max(0, len(t.exclusiveFiles)-maxClaims):], at)
}

// hasMarker returns Claims.HasMarker once the command has ended.
func (r *runningCommand) hasMarker() bool {
	return slices.ContainsFunc(r.creations.claims.exclusiveFiles, func(at string) bool {
		info, err := os.Lstat(r.appends.upperDir + at)
		return err == nil && info.Mode().IsRegular() && info.Size() <= files.MaxLockFileSize
	})
}

// reserve asks the Arbiter for a directory that a thread is about to create.
func (r *runningCommand) reserve(n *seccompNotification, dir string, requested fs.FileMode) {
	t := &r.creations.claims
	if t.arbiter == nil {
		return
	}
	if !t.reserve(r.ctx, dir, requested&^umaskOf(n.thread)).IsTaken {
		return
	}
	root, err := openRootOf(n)
	if err == nil {
		defer unix.Close(root)
		var shown *os.File
		if shown, err = n.openInRoot(root, r.mountPoint+dir, unix.O_NOFOLLOW); err == nil {
			shown.Close()
			r.recordAttempt(dir, true)
			return
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.takenDirs, dir) // the overlay does not show the directory, so the thread creates its own
}

// reserve asks the Arbiter for a directory, and records its verdict.
func (t *claimTracker) reserve(ctx context.Context, dir string, perm fs.FileMode) Verdict {
	t.turn <- struct{}{}
	defer func() { <-t.turn }()
	verdict := t.arbiter.Reserve(ctx, dir, perm)
	t.noteVerdict(dir, verdict)
	return verdict
}

// examine asks the Arbiter whether another process has taken a name that the command lacks. It asks only once for each
// name, and returns false from then on.
func (r *runningCommand) examine(name string) (isTaken bool) {
	t := &r.creations.claims
	t.mu.Lock()
	isKnown := t.examined[name]
	t.mu.Unlock()
	if t.arbiter == nil || isKnown || !t.arbiter.MayBeDirectory(name) {
		return false
	}
	verdict := t.arbiter.Examine(r.ctx, name)
	t.noteVerdict(name, verdict)
	return verdict.IsTaken
}

// hasReserved reports whether the home node has created a directory on behalf of the command.
func (t *claimTracker) hasReserved(dir string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, isHeld := t.held[dir]
	return isHeld
}

func (t *claimTracker) noteVerdict(dir string, verdict Verdict) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.examined == nil || len(t.examined) >= maxCreations {
		t.examined = make(map[string]bool)
	}
	t.examined[dir] = true
	switch {
	case verdict.IsReserved:
		t.held[dir] = time.Now()
	case verdict.IsTaken && t.takenDirs == nil:
		t.takenDirs = map[string]fs.FileMode{dir: verdict.Perm}
	case verdict.IsTaken:
		t.takenDirs[dir] = verdict.Perm
	}
}

func (t *claimTracker) takenDir(dir string) (perm fs.FileMode, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	perm, ok = t.takenDirs[dir]
	return perm, ok
}

// resolveClaim returns the path among the home node's files that a call creates, or "". If a parent directory seems to
// be missing, it returns the first such path too.
func (r *runningCommand) resolveClaim(n *seccompNotification, call *claimSyscall) (at, missingParent string) {
	given := strings.TrimRight(absolutePathArg(n, call.dirfdArg, call.pathArg), "/")
	rest, isInside := strings.CutPrefix(given, r.mountPoint+"/")
	dir, name := path.Split(rest)
	if name == "" || name == "." || name == ".." {
		return "", ""
	}
	if isInside && r.isPlainUpperDir(dir) {
		return "/" + rest, ""
	}
	at = "/"
	for part := range strings.SplitSeq(dir, "/") {
		if !isInside || part == ".." && at == "/" {
			return r.resolveLinks(n, given), ""
		}
		if at = path.Join(at, part); part == "" || missingParent != "" {
			continue
		}
		kind, exists := r.typeOf(at)
		if !exists {
			missingParent = at
		} else if !kind.IsDir() || r.isKernelDir(at) {
			return r.resolveLinks(n, given), ""
		}
	}
	return path.Join(at, name), missingParent
}

// isKernelDir reports whether another file system is mounted at a path of the home node.
func (r *runningCommand) isKernelDir(at string) bool {
	return r.mountPoint == "" && slices.Contains([]string{"/proc", "/dev", "/sys"}, at)
}

// isPlainUpperDir reports whether a relative path, which ends with a slash, is clean and leads through directories of the
// overlay's upper layer only. It takes one system call, where examining each ancestor would cost the square of the depth.
func (r *runningCommand) isPlainUpperDir(dir string) bool {
	top, _, _ := strings.Cut(dir, "/")
	if path.Clean("/"+dir)+"/" != "/"+dir || r.isKernelDir("/"+top) {
		return false
	}
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(unix.AT_FDCWD, r.appends.upperDir+"/"+dir, &how)
	if err == nil {
		unix.Close(fd)
	}
	return err == nil
}

// resolveLinks is the slow part of resolveClaim, for a path that leads through symbolic links or other mounts.
func (r *runningCommand) resolveLinks(n *seccompNotification, given string) string {
	root, err := openRootOf(n)
	if err != nil {
		return ""
	}
	defer unix.Close(root)
	dir, name := path.Split(given)
	if dir = n.resolveInRoot(root, dir, 0); dir == "" {
		return ""
	}
	if rest, ok := strings.CutPrefix(path.Join(dir, name), r.mountPoint+"/"); ok {
		return "/" + rest
	}
	return ""
}

// typeOf returns the type of the entry that the command sees at a path without symbolic links. It does not use the
// overlay, which would remember a missing name, and it overlooks that a parent directory was moved or replaced.
func (r *runningCommand) typeOf(at string) (kind fs.FileMode, exists bool) {
	if info, err := os.Lstat(r.appends.upperDir + at); err == nil {
		return info.Mode().Type(), info.Mode()&fs.ModeCharDevice == 0 // such a device marks a deleted name
	}
	if _, isTaken := r.creations.claims.takenDir(at); isTaken {
		return fs.ModeDir, true
	}
	if e := r.original(at); e != nil {
		return fileMode(e.Mode).Type(), true
	}
	return 0, false
}

// original returns the entry that a path had when the command started, or nil. If the home node does not answer, the
// command's own lookup fails too, which aborts it.
func (r *runningCommand) original(at string) *tree.Entry {
	e, _ := r.filesAtStart.Find(r.ctx, at)
	return e
}

// hasTouched reports whether the command has created, changed or deleted a path or anything below it.
func (r *runningCommand) hasTouched(at string) bool {
	_, err := os.Lstat(r.appends.upperDir + at)
	return err == nil
}

// TakenDir implements files.ClaimWatcher. The mount holder opens paths for all commands, and must see their directories,
// or their overlays would remember the names as missing.
func (w writeWatcher) TakenDir(thread uint32, at string, isTest func() bool) (perm fs.FileMode, ok bool) {
	if one := w.uniqueCommandOf(thread); one != nil {
		t := &one.creations.claims
		if _, isTaken := t.takenDir(at); !isTaken && one.isWorthExamining(at) && isTest() {
			one.examine(at)
		}
		return t.takenDir(at)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, one := range w.running {
		if perm, ok = one.creations.claims.takenDir(at); ok {
			break
		}
	}
	return perm, ok
}

// isWorthExamining reports whether a name that one layer lacks is missing altogether, and might be a directory.
func (r *runningCommand) isWorthExamining(at string) bool {
	arbiter := r.creations.claims.arbiter
	return arbiter != nil && arbiter.MayBeDirectory(at) && !r.hasTouched(at) && r.original(at) == nil
}

// Misses implements files.ClaimWatcher.
func (w writeWatcher) Misses(thread uint32, at string) {
	one := w.uniqueCommandOf(thread)
	if one == nil {
		return
	}
	t := &one.creations.claims
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.missed == nil {
		t.missed = make(map[string]bool)
	}
	if len(t.missed) >= maxCreations {
		if _, isListing := t.takenDirs[at]; !isListing {
			at = path.Dir(at) // the directory stands for all names in it
		}
	}
	t.missed[at] = true
}

// treeCopiers are programs that create many directories, and accept those that exist.
var treeCopiers = []string{"cp", "install", "rsync", "tar", "unzip"}

// acceptsExisting reports whether a thread runs mkdir -p or one of treeCopiers, and so does not mean to claim a name.
func acceptsExisting(thread uint32) bool {
	if program := programOf(thread); program != "mkdir" {
		return slices.Contains(treeCopiers, program)
	}
	line, _ := os.ReadFile("/proc/" + strconv.Itoa(int(thread)) + "/cmdline")
	return slices.ContainsFunc(strings.Split(string(line), "\x00"), IsParentsOption)
}

// programOf returns the name of the program that a thread runs, or "".
func programOf(thread uint32) string {
	name, _ := os.ReadFile("/proc/" + strconv.Itoa(int(thread)) + "/comm")
	return strings.TrimSuffix(string(name), "\n")
}

// umaskOf returns the umask of a thread, or the strictest one if that is unknown.
func umaskOf(thread uint32) fs.FileMode {
	umask, err := strconv.ParseUint(statusOf(thread)("Umask"), 8, 32)
	if err != nil {
		return 0o077
	}
	return fs.FileMode(umask)
}

// statusOf returns the fieldsOf /proc/TID/status.
func statusOf(thread uint32) (field func(name string) string) {
	return fieldsOf("/proc/" + strconv.Itoa(int(thread)) + "/status")
}

// fieldsOf reads a file of /proc, and returns a function that gives the value of a field after the first, or "".
func fieldsOf(file string) (field func(name string) string) {
	status, _ := os.ReadFile(file)
	return func(name string) string {
		_, rest, _ := strings.Cut(string(status), "\n"+name+":\t")
		value, _, _ := strings.Cut(rest, "\n")
		return value
	}
}
