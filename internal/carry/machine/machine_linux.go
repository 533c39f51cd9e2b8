package machine

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/base/settle"
	"github.com/filchsched/filch/internal/carry/view/tree"
)

// A Machine is the view of this machine's files that members get. Its methods may be called concurrently. The caller
// must close it.
type Machine struct {
	scopeMu     sync.RWMutex
	scope       projectRules
	linksOnce   sync.Once
	linkTargets []string // targets of the project's symbolic links; written once, under linksOnce
	stateCopies stateCopies
	searches    searchCache
	ownResults  sync.Map // a resultVersion for each path that ExpectResult has got

	changesMu  sync.Mutex // serializes the calls of Changed
	mu         sync.Mutex
	dirs       map[string]*dirState // the requested directories and their ancestors
	numLookups int                  // how many names members have looked up or cached, in all directories
	watcher

	dirsWithCachedFiles  []*dirState   // directories with files that members have cached; append-only, guarded by mu
	checkMu              sync.Mutex    // serializes the calls of CheckReads
	numReadChecksStarted atomic.Uint64 // how many checks of cached files CheckReads has begun
}

// Open returns the view of this machine for the commands of a project. The error wraps errors.ErrUnsupported if this
// system lacks the features that are needed to protect its files.
func Open(p Project) (*Machine, error) {
	root, err := openPath("/", unix.O_PATH)
	if err != nil {
		return nil, fmt.Errorf("sharing this machine's files with other machines requires Linux 5.6 and /proc: %w (%w)", errors.ErrUnsupported, err)
	}
	unix.Close(root)
	s, err := p.scope()
	if err != nil {
		return nil, err
	}
	m := &Machine{scope: s, dirs: make(map[string]*dirState)}
	m.watcher.open()
	m.Name(p.Args)
	return m, nil
}

// Name lets members read and change the paths that appear in a command line, until drop is called.
func (m *Machine) Name(args []string) (drop func()) {
	m.scopeMu.RLock()
	all, environments := m.scope.namedPaths(args), m.scope.newEnvironments(args)
	m.scopeMu.RUnlock()
	m.addEnvironments(environments)
	return m.addNamed(all)
}

// Show adds absolute paths to Project.Show. They must be free of symbolic links.
func (m *Machine) Show(paths []string) { m.addNamed(paths) }

// addNamed gives members all rights to some paths, until drop is called.
func (m *Machine) addNamed(all []string) (drop func()) {
	if len(all) == 0 {
		return func() {}
	}
	count := func(by int) {
		m.scopeMu.Lock()
		defer m.scopeMu.Unlock()
		for _, at := range all {
			if m.scope.namedPathCounts[at] += by; m.scope.namedPathCounts[at] == 0 {
				delete(m.scope.namedPathCounts, at)
			}
		}
	}
	count(1)
	for _, at := range all {
		m.markIndexesStale(at)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, at := range all {
		at = cmp.Or(enclosingDir(m.scope.kernelCacheDirs, at), enclosingDir(m.scope.statePaths, at), at) // such a directory is no longer shown as empty
		m.markStale(path.Dir(at), path.Base(at))
		m.markTreeStale(at)
	}
	// Cached listings may still offer these paths afterwards, but Open and MayChange refuse them.
	return sync.OnceFunc(func() {
		count(-1)
		for _, at := range all {
			if m.IsPrivate(at) {
				m.mu.Lock()
				m.markStale(path.Dir(at), path.Base(at))
				m.markTreeStale(at)
				m.mu.Unlock()
			}
		}
	})
}

// markIndexesStale makes members see the new rights to those indexes of a path that they have looked up.
func (m *Machine) markIndexesStale(at string) {
	entries := m.knownEntries(path.Dir(at))
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := 0; i < len(indexSuffixes) && len(entries) > 0; i++ {
		name := path.Base(at) + indexSuffixes[i]
		if entryOf(entries, name).Withheld {
			m.markStale(path.Dir(at), name)
		}
	}
}

// Reuse prepares m for another job, whose commands have the environment env. It shares what has been installed in the Python
// environments since m was opened. It returns false if env could lead to other rules, so that the job needs a new Machine.
func (m *Machine) Reuse(env []string) bool {
	if !m.scope.vars.replace(env) {
		return false
	}
	m.scopeMu.RLock()
	all := slices.AppendSeq(m.scope.pythonReader().Ambient(), maps.Keys(m.scope.environments))
	m.scopeMu.RUnlock()
	slices.Sort(all)
	m.addEnvironments(slices.Compact(all))
	return true
}

// PythonPaths returns what the Python environments add to the project and to the system's directories.
func (m *Machine) PythonPaths() PythonPaths {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.pythonPaths()
}

// addEnvironments lets members read Python environments from now on.
func (m *Machine) addEnvironments(prefixes []string) {
	for _, prefix := range prefixes {
		m.scopeMu.Lock()
		added := m.scope.addEnvironment(prefix)
		m.scopeMu.Unlock()
		m.mu.Lock()
		for _, at := range added {
			m.markStale(path.Dir(at), path.Base(at))
			m.markTreeStale(at)
		}
		m.mu.Unlock()
	}
}

// Advise returns the paths to pass to --allow-write so that commands which need these paths can run on other machines. It
// leaves out private paths (see IsPrivate).
func (m *Machine) Advise(needs []Need) []string {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.newSecretSearch(&m.searches).pathsToShow(needs)
}

// AdviseState returns the paths to pass to --allow-state for those needs that concern a program's own state, and the
// remaining needs, which are for Advise.
func (m *Machine) AdviseState(needs []Need) (state []string, unmet []Need) {
	var visited []string
	for _, parent := range m.scope.stateParents() {
		for _, e := range m.knownEntries(parent) {
			visited = append(visited, path.Join(parent, e.Name))
		}
	}
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.newSecretSearch(&m.searches).stateToShare(needs, visited)
}

// Unsearched returns the first of the advised paths that was too large to be searched for credentials, or "". Pass it to
// SearchCaution.
func (m *Machine) Unsearched(advised []string) string {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	search := m.scope.newSecretSearch(&m.searches)
	for _, at := range advised {
		if !hasSecretName(at, true) && search.search(at).isIncomplete {
			return at
		}
	}
	return ""
}

// ID returns a number that distinguishes this Machine from all others on the home node.
func (m *Machine) ID() uint64 { return m.firstSeq }

// Project returns the project's root: the git work tree, or else the commands' working directory. It returns "" if that
// directory is too broad to share, such as HOME.
func (m *Machine) Project() string { return m.scope.projectRoot }

// accessTo returns the rights that members have to a path with the given mode.
func (m *Machine) accessTo(at string, mode uint32) access {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.accessTo(at, mode)
}

// IsInstalled reports whether a path belongs to the system or to an installed program, rather than to the user's work.
// Members may change such a path only if the user has named it.
func (m *Machine) IsInstalled(at string) bool {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.isInstalled(at)
}

// MayShare reports whether members could read an ordinary file at a path. It does not look at the file system, so it neither
// follows links nor waits for a mount.
func (m *Machine) MayShare(at string) bool { return m.accessTo(at, tree.TypeFile|0o644)&mayRead != 0 }

// IsReadOnly reports whether the user has shared a path for reading only.
func (m *Machine) IsReadOnly(at string) bool {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.isReadOnly(at) && !m.scope.mayChange(at, tree.TypeFile)
}

// Kept returns the access rules that another machine needs in order to serve a snapshot of this one.
func (m *Machine) Kept() *Kept {
	m.allowLinkTargets()
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	k := m.scope.exportRules(m.linkTargets)
	k.times = m.scope.buildTimes()
	return k
}

// IsPrivate reports whether a path is a secret or a broad directory such as HOME. The user should never be advised to
// share such a path.
func (m *Machine) IsPrivate(at string) bool {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.isSecret(at) || m.scope.isTooBroad(at)
}

// IsShareableSecret reports whether a file is withheld only because it seems to hold a secret, so that --allow-read would share
// it. The files of a node's data directory do not count.
func (m *Machine) IsShareableSecret(at string) bool {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	s := m.scope
	if !path.IsAbs(at) || isDirectory(at) || s.isExcluded(at) || enclosingDir(s.dataDirs, at) != "" {
		return false
	}
	return (s.isSecret(at) || s.fileHasSecret(at)) && s.newSecretSearch(&m.searches).satisfies(at, Need{Path: at})
}

// allowLinkTargets lets members read the targets of the project's symbolic links. It does its work once, and must be
// called before the first result is applied, so that results cannot extend the readable files.
func (m *Machine) allowLinkTargets() {
	m.linksOnce.Do(func() {
		m.scopeMu.RLock()
		all := m.scope.findLinks(loadResultLinks())
		m.scopeMu.RUnlock()
		m.scopeMu.Lock()
		defer m.scopeMu.Unlock()
		for _, at := range all {
			m.scope.allow(at, mayList|mayRead)
		}
		m.linkTargets = all
	})
}

// Names returns the hashes of all names in a directory that may not be listed. With them a snapshot can tell that a
// name does not exist, as this Machine would.
func (m *Machine) Names(dir string) (hashes []uint64, err error) {
	if err := validatePath(dir); err != nil {
		return nil, err
	}
	fd, err := openPath(dir, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return nil, &fs.PathError{Op: "list", Path: dir, Err: err}
	}
	f := os.NewFile(uintptr(fd), dir)
	defer f.Close()
	names, err := f.Readdirnames(-1)
	for _, name := range names {
		if !IsInternalName(name) {
			hashes = append(hashes, HashName(name))
		}
	}
	return hashes, err
}

// MayChange returns an error if a command's results may not create, replace or delete a path. mode is the stat(2) mode
// of the new file, or 0 for a deletion. For a directory that is deleted or moved, the caller must check each path in
// it.
func (m *Machine) MayChange(at string, mode uint32) error { return m.ForResult()(at, mode) }

// ForResult returns a function like MayChange for the paths in the results of one command. Directories must be checked
// before their contents. A new directory may replace a file or link, which still exists when its contents are checked.
// The function examines each directory on disk only once.
func (m *Machine) ForResult() func(at string, mode uint32) error {
	reached := make(map[string]bool)
	return func(at string, mode uint32) error {
		err := m.mayChange(at, mode)
		if dir := path.Dir(at); err == nil && mode != 0 && !reached[dir] { // an unreachable path needs no deletion
			err = checkNoSymlinkInDir(dir, at)
			reached[dir] = err == nil
		}
		if err == nil && mode&tree.TypeMask == tree.TypeFolder {
			reached[at] = true
		}
		return err
	}
}

func (m *Machine) mayChange(at string, mode uint32) error {
	if err := validatePath(at); err != nil {
		return err
	}
	m.allowLinkTargets()
	m.scopeMu.RLock()
	ok := m.scope.mayChange(at, mode)
	m.scopeMu.RUnlock()
	if !ok {
		return fmt.Errorf("%s: commands on other machines may not change this file: allow it with --allow-write, or run the command on this machine", at)
	}
	return nil
}

// checkNoSymlinkInDir returns an error if dir, the parent of at, cannot be reached without following a symbolic link.
func checkNoSymlinkInDir(dir, at string) error {
	for up := range ancestors(dir) {
		fd, err := openPath(up, unix.O_PATH|unix.O_DIRECTORY)
		if err == nil {
			return unix.Close(fd)
		}
		if !errors.Is(err, fs.ErrNotExist) { // a missing directory is created by another entry of the results
			return &fs.PathError{Op: "change", Path: at, Err: fmt.Errorf("%s is a symbolic link or not a directory: %w", up, err)}
		}
	}
	return nil
}

// Parent opens the parent directory of a path that MayChange allows, so that the caller can create, replace or delete
// the path. It follows no symbolic link, even one that another result has created since MayChange. The error wraps
// fs.ErrNotExist if the directory does not exist yet. The caller must close the directory.
func (m *Machine) Parent(at string) (*os.Root, error) {
	fd, err := openParent(at)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	return os.OpenRoot(procFDPath(fd))
}

// openParent is like Parent, but returns a descriptor with O_PATH.
func openParent(at string) (fd int, err error) {
	if err := validatePath(at); err != nil {
		return -1, err
	}
	if fd, err = openPath(path.Dir(at), unix.O_PATH|unix.O_DIRECTORY); err != nil {
		return -1, &fs.PathError{Op: "change", Path: at, Err: err}
	}
	return fd, nil
}

// IsCache reports whether a path is in a cache. New files in a cache stay on the node that created them, and never
// cause a conflict.
func (m *Machine) IsCache(at string) bool {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.isCache(at)
}

// IsDiscarded reports whether changes to a path are dropped because of --allow-state. IsCache is then true as well.
func (m *Machine) IsDiscarded(at string) bool {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.isDiscarded(at)
}

// MayBeTemporary reports whether a new file lies beside a path that commands may replace, so that a running command may
// still rename it to that path.
func (m *Machine) MayBeTemporary(at string) bool {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.mayBeTemporary(at, isDirectory)
}

// hidesSocket reports whether members are told that a socket with the given owner does not exist.
func (m *Machine) hidesSocket(at string, owner uint32) bool {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return len(m.scope.statePaths) > 0 && m.scope.isSessionSocket(at, int(owner) == os.Geteuid())
}

// IsPrivateCache reports whether a path is in a cache such as ~/.cache, for which the rules of IsCache apply only to files
// that a command creates. A project below such a directory is no part of the cache.
func (m *Machine) IsPrivateCache(at string) bool {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.isPrivateCache(at)
}

// validatePath returns an error unless a path is absolute, clean and free of NUL bytes.
func validatePath(at string) error {
	if !path.IsAbs(at) || path.Clean(at) != at || strings.ContainsRune(at, 0) {
		return &fs.PathError{Op: "find", Path: at, Err: syscall.EINVAL}
	}
	return nil
}

// errRenamed reports that a file was renamed while it was being opened.
var errRenamed = errors.New("the file was renamed while it was being opened")

// openPath opens a path without following any symbolic link. It verifies that the opened file has exactly this path, so
// the rules for the path apply to the file.
func openPath(at string, flags uint64) (int, error) {
	how := unix.OpenHow{Flags: flags | unix.O_CLOEXEC | unix.O_NOFOLLOW, Resolve: unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_MAGICLINKS}
	for {
		fd, err := unix.Openat2(unix.AT_FDCWD, at, &how)
		if err == unix.EINTR || err == unix.EAGAIN { // a signal or a concurrent rename
			continue
		}
		if err != nil {
			return -1, err
		}
		got, err := os.Readlink(procFDPath(fd))
		if err == nil && got != at {
			err = errRenamed
		}
		if err != nil {
			unix.Close(fd)
			return -1, err
		}
		return fd, nil
	}
}

// procFDPath returns the path through which this process can reopen the file behind a descriptor.
func procFDPath(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

// isGone reports whether an error from openPath means that the expected file is not at its path.
func isGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ELOOP) || errors.Is(err, errRenamed)
}

// Open opens a file for reading if it still matches e. If e is nil, it opens the current version, which is for results
// that copy the file. If the file has just changed, Open waits until e identifies its contents (see package settle).
// After reading, the caller must call IsStill and close the file. The error wraps ErrWithheld,
// ErrChanged or a system error.
func (m *Machine) Open(at string, e *tree.Entry) (*os.File, error) {
	if err := validatePath(at); err != nil {
		return nil, err
	}
	if f := m.stateCopies.open(at, e); f != nil {
		return f, nil
	}
	f, err := m.open(at, e)
	if errors.Is(err, ErrChanged) {
		m.mu.Lock()
		m.markStale(path.Dir(at), "") // the listing is stale, although no event reported that
		m.mu.Unlock()
	}
	if err != nil {
		return nil, &fs.PathError{Op: "read", Path: at, Err: err}
	}
	return f, nil
}

func (m *Machine) open(at string, e *tree.Entry) (*os.File, error) {
	place, err := openPath(at, unix.O_PATH) // O_PATH neither blocks on a pipe nor activates a device
	if isGone(err) {
		return nil, ErrChanged
	}
	if err != nil {
		return nil, err
	}
	defer unix.Close(place)
	var st unix.Stat_t
	if err := unix.Fstat(place, &st); err != nil {
		return nil, err
	}
	if m.accessTo(at, st.Mode)&perMachine != 0 {
		return newSealedMemFile(nil, at, &st)
	}
	if !m.canSend(at, &st) {
		return nil, ErrWithheld
	}
	if e != nil && !matchesEntry(&st, e) {
		return nil, ErrChanged
	}
	if e != nil {
		settle.Wait(procFDPath(place), st.Dev, st.Ctim.Nano())
	}
	fd, err := unix.Open(procFDPath(place), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return m.screenFile(os.NewFile(uintptr(fd), at), at, &st)
}

// canSend reports whether the access rules allow sending a file's contents to members.
func (m *Machine) canSend(at string, st *unix.Stat_t) bool {
	if st.Mode&tree.TypeMask != tree.TypeFile {
		return false
	}
	rights := m.accessToFile(at, st)
	if rights&(mayRead|mayReadSettings) == 0 {
		m.allowLinkTargets()
		rights = m.accessTo(at, st.Mode)
	}
	return rights&(mayRead|mayReadSettings) != 0 && (rights&publicOnly == 0 || isWorldSearchable(path.Dir(at)))
}

// isWorldSearchable reports whether every user of this machine may search a directory and its ancestors.
func isWorldSearchable(dir string) bool {
	for up := range ancestors(dir) {
		var st unix.Stat_t
		if unix.Lstat(up, &st) != nil || st.Mode&everyoneSearch == 0 {
			return false
		}
	}
	return true
}

// screenFile returns ErrWithheld if a file contains a secret, belongs to a node, or is a program with capabilities. If it had
// to scan the contents, it returns an immutable copy of the scanned text, with the same modification time. It closes f unless it
// returns f.
func (m *Machine) screenFile(f *os.File, at string, st *unix.Stat_t) (*os.File, error) {
	m.scopeMu.RLock()
	looks, isInDataDir := m.scope.needsSecretScan(at), m.scope.isInOtherDataDir(at)
	m.scopeMu.RUnlock()
	if isInDataDir {
		f.Close()
		return nil, ErrWithheld
	}
	n, err := unix.Fgetxattr(int(f.Fd()), "security.capability", nil)
	hasRights := err == nil && n > 0
	if !looks && !hasRights {
		return f, nil
	}
	defer f.Close()
	if hasRights || st.Size > maxSettingsFileSize {
		return nil, ErrWithheld
	}
	text := make([]byte, st.Size+1)
	if n, err = f.ReadAt(text, 0); err == nil {
		return nil, ErrChanged // the file has grown
	}
	if textHoldsSecret(at, text[:n]) {
		return nil, ErrWithheld
	}
	return newSealedMemFile(text[:n], at, st)
}

// newSealedMemFile returns an immutable in-memory file with the given contents and the modification time in st.
func newSealedMemFile(text []byte, at string, st *unix.Stat_t) (*os.File, error) {
	fd, err := unix.MemfdCreate("settings", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), at)
	_, err = f.WriteAt(text, 0)
	_, end := unix.FcntlInt(f.Fd(), unix.F_ADD_SEALS, allSeals)
	if err = errors.Join(err, end, unix.UtimesNanoAt(unix.AT_FDCWD, procFDPath(fd), []unix.Timespec{st.Mtim, st.Mtim}, 0)); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

const allSeals = unix.F_SEAL_WRITE | unix.F_SEAL_GROW | unix.F_SEAL_SHRINK | unix.F_SEAL_SEAL

// IsStill calls the package-level function IsStill.
func (*Machine) IsStill(f *os.File, e *tree.Entry) bool { return IsStill(f, e) }

// IsStill reports whether a file that Open returned still has the contents of e. If not, the caller must discard the
// data that it has read.
func IsStill(f *os.File, e *tree.Entry) bool {
	var st unix.Stat_t
	if unix.Fstat(int(f.Fd()), &st) != nil {
		return false
	}
	if matchesEntry(&st, e) {
		return true
	}
	got, err := unix.FcntlInt(f.Fd(), unix.F_GET_SEALS, 0)
	return err == nil && got == allSeals && st.Size == e.Size
}

func matchesEntry(st *unix.Stat_t, e *tree.Entry) bool {
	return st.Ino == e.Ino && st.Dev == e.Dev && st.Size == e.Size && st.Ctim.Nano() == e.CTime
}

func isOwnedByUser(info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(st.Uid) == os.Geteuid()
}
