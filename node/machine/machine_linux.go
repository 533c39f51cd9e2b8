package machine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/view/tree"
)

// A Machine is what members may see of this one. Its methods may be called concurrently. The caller closes it.
type Machine struct {
	scopeMu     sync.RWMutex
	scope       scope
	linksOnce   sync.Once
	linkTargets []string // what the links of the project name; written once, with links

	changesMu  sync.Mutex // held while a question for changes is answered
	mu         sync.Mutex
	dirs       map[string]*dirState // of which members have asked, and those around them
	numLookups int                  // names in all of them for which members have asked
	watcher

	dirsWithReads []*dirState   // the folders with files that members have cached; guarded by mu, and only appended to
	checkMu       sync.Mutex    // held by CheckReads
	numChecks     atomic.Uint64 // the number of checks that have begun
}

// Open returns the machine as the commands of a project see it. The error wraps errors.ErrUnsupported if this system cannot protect its files.
func Open(p Project) (*Machine, error) {
	if _, err := openPath("/", unix.O_PATH); err != nil {
		return nil, fmt.Errorf("sharing this machine's files with other machines requires Linux 5.6 and /proc: %w (%w)", errors.ErrUnsupported, err)
	}
	s, err := p.scope()
	if err != nil {
		return nil, err
	}
	m := &Machine{scope: s, dirs: make(map[string]*dirState)}
	m.watcher.open()
	m.Name(p.Args)
	return m, nil
}

// Name lets members read and change the paths that the words of a command line name, until drop.
func (m *Machine) Name(args []string) (drop func()) {
	m.scopeMu.RLock()
	all, venvs := m.scope.namedPaths(args)
	m.scopeMu.RUnlock()
	m.addVenvs(venvs)
	if len(all) == 0 {
		return func() {}
	}
	count := func(by int) {
		m.scopeMu.Lock()
		defer m.scopeMu.Unlock()
		for _, at := range all {
			if m.scope.named[at] += by; m.scope.named[at] == 0 {
				delete(m.scope.named, at)
			}
		}
	}
	count(1)
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, at := range all {
		m.markStale(path.Dir(at), path.Base(at))
		m.markTreeStale(at)
	}
	return sync.OnceFunc(func() { // lists may still say that other paths travel: Open and MayChange have the last word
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

// addVenvs lets members read Python virtual environments from now on.
func (m *Machine) addVenvs(venvs []string) {
	for _, venv := range venvs {
		m.scopeMu.Lock()
		added := m.scope.addVenv(venv)
		m.scopeMu.Unlock()
		m.mu.Lock()
		for _, at := range added {
			m.markStale(path.Dir(at), path.Base(at))
			m.markTreeStale(at)
		}
		m.mu.Unlock()
	}
}

// Advise returns the paths to pass to --show so that commands with these needs can run on other machines. It leaves out needs that are private.
func (m *Machine) Advise(needs []Need) []string {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.advise(needs)
}

// ID tells this Machine from all others of the home.
func (m *Machine) ID() uint64 { return m.firstSeq }

// Project returns the folder that belongs to the commands: the work tree of git, or where they run. "" if that would be too much.
func (m *Machine) Project() string { return m.scope.projectRoot }

// accessTo returns what a member may do with a path.
func (m *Machine) accessTo(at string, mode uint32) access {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.accessTo(at, mode)
}

// IsInstalled reports whether a path is of the system or of a program, rather than of the user's work: members may change it only where it is named.
func (m *Machine) IsInstalled(at string) bool {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.isInstalled(at)
}

// Kept returns what another machine needs to keep a snapshot of this one.
func (m *Machine) Kept() *Kept {
	m.allowLinkTargets()
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.exportRules(m.linkTargets)
}

// IsPrivate reports whether a path is a secret, or a folder such as HOME: no one should be advised to give it out.
func (m *Machine) IsPrivate(at string) bool {
	m.scopeMu.RLock()
	defer m.scopeMu.RUnlock()
	return m.scope.isSecret(at) || m.scope.isTooBroad(at)
}

// allowLinkTargets lets members read what the links of the project name. It comes before the first result: results do not add to what members may read.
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

// Names returns the hashes of all names in a folder that may not be listed. With them a snapshot can tell that a name is not there, as this Machine would.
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
		if !isInternalName(name) {
			hashes = append(hashes, HashName(name))
		}
	}
	return hashes, err
}

// MayChange returns an error if a result may not take the place of a path, or be made there. mode is that of the result, as stat(2) has it, and 0 if
// the path is deleted. The caller asks for each path in a folder that is deleted or moved.
func (m *Machine) MayChange(at string, mode uint32) error { return m.ForResult()(at, mode) }

// ForResult returns MayChange for the paths of one result, folders before their contents. A folder may take the place of a file or link, which is still there when the
// caller asks for what is in the folder. Each folder is looked at once, and not for each file in it.
func (m *Machine) ForResult() func(at string, mode uint32) error {
	reached := make(map[string]bool)
	return func(at string, mode uint32) error {
		err := m.mayChange(at, mode)
		if dir := path.Dir(at); err == nil && mode != 0 && !reached[dir] { // what cannot be reached need not be deleted
			err = checkReachable(dir, at)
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
		return fmt.Errorf("%s: commands on other machines may not change this file: allow it with --show, or run the command on this machine", at)
	}
	return nil
}

// checkReachable returns an error if the folder of a path cannot be reached without links.
func checkReachable(dir, at string) error {
	for up := range ancestors(dir) {
		fd, err := openPath(up, unix.O_PATH|unix.O_DIRECTORY)
		if err == nil {
			return unix.Close(fd)
		}
		if !errors.Is(err, fs.ErrNotExist) { // else another result makes this folder
			return &fs.PathError{Op: "change", Path: at, Err: fmt.Errorf("%s is a symbolic link or not a directory: %w", up, err)}
		}
	}
	return nil
}

// Parent opens the folder of a path that MayChange allows, to make, replace or delete the path in it. No part of the way is a link, even if another
// result makes one after MayChange. The error wraps fs.ErrNotExist if there is no such folder yet. The caller closes the folder.
func (m *Machine) Parent(at string) (*os.Root, error) {
	if err := validatePath(at); err != nil {
		return nil, err
	}
	fd, err := openPath(path.Dir(at), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return nil, &fs.PathError{Op: "change", Path: at, Err: err}
	}
	defer unix.Close(fd)
	return os.OpenRoot(procFDPath(fd))
}

// IsCache reports whether new files of a path stay on the node that made them, and never make a conflict.
func (m *Machine) IsCache(at string) bool { return m.scope.isCache(at) }

// validatePath returns an error for a path that is not absolute, or not in its shortest form.
func validatePath(at string) error {
	if !path.IsAbs(at) || path.Clean(at) != at || strings.ContainsRune(at, 0) {
		return &fs.PathError{Op: "find", Path: at, Err: syscall.EINVAL}
	}
	return nil
}

// errRenamed says that a file was renamed while it was opened.
var errRenamed = errors.New("the file was renamed while it was being opened")

// openPath opens a path in which no part is a link. What it returns has exactly this path, so the rules for the path are those for the file.
func openPath(at string, flags uint64) (int, error) {
	how := unix.OpenHow{Flags: flags | unix.O_CLOEXEC | unix.O_NOFOLLOW, Resolve: unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_MAGICLINKS}
	for {
		fd, err := unix.Openat2(unix.AT_FDCWD, at, &how)
		if err == unix.EINTR || err == unix.EAGAIN { // something was renamed meanwhile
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

// procFDPath is a path by which this process opens again what a descriptor is of.
func procFDPath(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

// isGone reports whether openPath has not found what it should open.
func isGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ELOOP) || errors.Is(err, errRenamed)
}

// Open returns a file for reading if it is still the one that e describes; nil: as it is now, of which a result is to be a copy. The caller closes
// it, and asks IsStill when it has read the contents. The error wraps ErrWithheld, ErrChanged, or that of the system.
func (m *Machine) Open(at string, e *tree.Entry) (*os.File, error) {
	if err := validatePath(at); err != nil {
		return nil, err
	}
	f, err := m.open(at, e)
	if errors.Is(err, ErrChanged) {
		m.mu.Lock()
		m.markStale(path.Dir(at), "") // the list was wrong, though no event said so
		m.mu.Unlock()
	}
	if err != nil {
		return nil, &fs.PathError{Op: "read", Path: at, Err: err}
	}
	return f, nil
}

func (m *Machine) open(at string, e *tree.Entry) (*os.File, error) {
	place, err := openPath(at, unix.O_PATH) // which neither waits for a pipe nor wakes a device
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
		return sealedFile(nil, at, &st)
	}
	if !m.canSend(at, &st) {
		return nil, ErrWithheld
	}
	if e != nil && !matchesEntry(&st, e) {
		return nil, ErrChanged
	}
	fd, err := unix.Open(procFDPath(place), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return m.screenFile(os.NewFile(uintptr(fd), at), at, &st)
}

// canSend reports whether the contents of a path may travel.
func (m *Machine) canSend(at string, st *unix.Stat_t) bool {
	if st.Mode&tree.TypeMask != tree.TypeFile {
		return false
	}
	rights := m.accessTo(at, st.Mode)
	if rights&(mayRead|mayReadSettings) == 0 {
		m.allowLinkTargets()
		rights = m.accessTo(at, st.Mode)
	}
	return rights&(mayRead|mayReadSettings) != 0 && (rights&publicOnly == 0 || isWorldSearchable(path.Dir(at)))
}

// isWorldSearchable reports whether every user of this machine may find names in a folder.
func isWorldSearchable(dir string) bool {
	for up := range ancestors(dir) {
		var st unix.Stat_t
		if unix.Lstat(up, &st) != nil || st.Mode&everyoneSearch == 0 {
			return false
		}
	}
	return true
}

// screenFile closes a file and returns ErrWithheld if it holds a secret, or is a program with rights of its own. Of what it has looked at it returns a
// copy that cannot change, with the same time.
func (m *Machine) screenFile(f *os.File, at string, st *unix.Stat_t) (*os.File, error) {
	m.scopeMu.RLock()
	looks := m.scope.needsSecretScan(at)
	m.scopeMu.RUnlock()
	n, err := unix.Fgetxattr(int(f.Fd()), "security.capability", nil)
	hasRights := err == nil && n > 0
	if !looks && !hasRights {
		return f, nil
	}
	defer f.Close()
	if hasRights || st.Size > maxSettingsSize {
		return nil, ErrWithheld
	}
	text := make([]byte, st.Size+1)
	if n, err = f.ReadAt(text, 0); err == nil {
		return nil, ErrChanged // it grows
	}
	if HasSecret(text[:n]) {
		return nil, ErrWithheld
	}
	return sealedFile(text[:n], at, st)
}

// sealedFile returns a file in memory that cannot change, with the time of another one.
func sealedFile(text []byte, at string, st *unix.Stat_t) (*os.File, error) {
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

// IsStill is the function of this name.
func (*Machine) IsStill(f *os.File, e *tree.Entry) bool { return IsStill(f, e) }

// IsStill reports whether a file that Open has returned still has the contents of e. Without that the caller drops what it has read.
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
