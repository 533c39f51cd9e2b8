package carry

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/input"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/internal/settle"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/node/store"
)

// A fileRoot is the directory tree to which results are applied. It is an *os.Root, or the root of a whole machine for
// results that can be anywhere on it.
type fileRoot interface {
	Chmod(name string, mode fs.FileMode) error
	Chtimes(name string, atime, mtime time.Time) error
	Close() error
	Lchown(name string, uid, gid int) error
	Link(from, to string) error
	Lstat(name string) (fs.FileInfo, error)
	Mkdir(name string, perm fs.FileMode) error
	MkdirAll(name string, perm fs.FileMode) error
	Open(name string) (*os.File, error)
	OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error)
	OpenRoot(name string) (*os.Root, error)
	Readlink(name string) (string, error)
	Remove(name string) error
	RemoveAll(name string) error
	Rename(from, to string) error
	Symlink(to, name string) error
}

// A Folder is the home's side of a job with carried commands. It serves the files of a directory to peers, and applies
// the results that come back. Its methods may be called concurrently.
type Folder struct {
	root          fileRoot
	dir           string // the absolute path of root
	unresolvedDir string // dir as the user gave it, with symbolic links unresolved
	tempNameID    string // a random ID that makes temporary names unique

	send, fetch       *selection   // the files that go to peers (send) and come back (fetch); nil selects all
	commandsStartedAt time.Time    // when the commands began; see mayReplace
	sweptDirs         sync.Map     // directories that were already cleared of stale temporary files
	unsentResultPaths sync.Map     // paths that results have written and that are not sent to peers
	pieceHashes       store.Places // the hashes of the pieces of files that peers have requested
	locator           *Locator
	machine           servedMachine // what peers may see of the machine; nil in directory mode
	machineIsBorrowed bool          // other Folders use machine too, so Close leaves it open
	// onSent is told about the files that are sent to peers; see WhenSent.
	onSent     func(string, int, time.Time)
	onReturned func(Return) // is told why a command is sent back; see WhenReturned
	// onInUse, unless it is nil, is told that a command needs a file that is in use; see WhenInUse.
	onInUse       func(*ConflictError)
	machineRoot   *Folder                        // a Folder at the root of machine, to which results are applied
	isMachineRoot bool                           // this Folder is the machineRoot of another Folder
	input         *input.Source                  // the standard input of commands, or nil
	inputCtx      context.Context                // ends when input is no longer needed
	onOutput      func(int, int64, []byte) error // receives the output of running commands; see Show; may be nil
	seeders       seederTable
	recipients    recipientTable
	scan          sharedScan
	consent       atomic.Pointer[Consent]  // see SetConsent; may be nil
	hooks         atomic.Pointer[JobHooks] // see SetHooks; may be nil
	warnings      warningLog

	// onInterrupted is offered the files of interrupted commands; see WhenInterrupted.
	onInterrupted func(uint64, func() (*proc.Capture, error))
}

// maxEntries limits the files in a carried directory. Each costs a few hundred bytes on every peer that runs its
// commands.
const maxEntries = 500_000

// Open returns the Folder for commands that are started in dir, with the files that choice selects. The caller closes
// it.
func Open(dir string, choice Choice) (*Folder, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	given := dir
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real
	}
	top := filepath.VolumeName(dir) + string(filepath.Separator)
	within, above := filepath.ToSlash(strings.TrimPrefix(dir, top)), ""
	leaves, err := choice.reachesOutside(within)
	if err != nil {
		return nil, err
	}
	if !leaves {
		top, within, above = dir, "", within
	} else if choice.More {
		given = top
	} else { // use the common ancestor, which unlike the root of the file system can keep its path on peers
		above = choice.commonDir(within)
		top = filepath.Join(top, filepath.FromSlash(above))
		given, within = top, strings.TrimPrefix(strings.TrimPrefix(within, above), "/")
	}
	f := &Folder{dir: top, unresolvedDir: given, tempNameID: rand.Text(), commandsStartedAt: time.Now()}
	f.locator = newLocator(f)
	if f.send, err = newSelection(above, within, choice.Send); err == nil {
		f.fetch, err = newSelection(above, within, choice.Fetch)
	}
	if err != nil {
		return nil, err
	}
	for _, start := range slices.Concat(f.send.roots(), f.fetch.roots()) {
		if at := filepath.Join(top, filepath.FromSlash(start)); TooMuch(at) {
			return nil, fmt.Errorf("%s: this directory is too broad for --carry: run the command from your project's directory", at)
		}
	}
	removeAbandonedTempFiles()
	f.root, err = os.OpenRoot(top)
	return f, err
}

// TooMuch reports whether a directory is too broad to carry: the root of the file system, or the user's home directory.
func TooMuch(dir string) bool {
	home, _ := os.UserHomeDir()
	if real, err := filepath.EvalSymlinks(home); err == nil {
		home = real
	}
	return dir == home || filepath.Dir(dir) == dir
}

// Root returns the absolute path of the carried directory.
func (f *Folder) Root() string { return f.unresolvedDir }

// Dir returns the working directory of commands, relative to Root. It is "" if they run in Root itself.
func (f *Folder) Dir() string { return filepath.FromSlash(f.send.workDir) }

// Since sets the time at which the Folder's commands began, for a Folder that is reopened. It must be called
// before the Folder is shared with other goroutines.
func (f *Folder) Since(at time.Time) {
	if f.commandsStartedAt = at; f.machineRoot != nil {
		f.machineRoot.commandsStartedAt = at
	}
}

// Close releases the Folder's resources.
func (f *Folder) Close() error {
	f.forgetStaging()
	if f.machineRoot == nil {
		return f.root.Close()
	}
	err := errors.Join(f.root.Close(), f.machineRoot.root.Close())
	if !f.machineIsBorrowed {
		err = errors.Join(err, f.machine.Close())
	}
	return err
}

// Entries lists the files that are sent to peers, with each directory before its contents. It skips entries that cannot
// be read, and entries other than regular files, directories and symbolic links.
func (f *Folder) Entries() ([]view.Entry, error) {
	l, err := f.walk()
	if err != nil {
		return nil, err
	}
	return appendHardLinks(l.entries, l.namesByInode), nil
}

// walk finds all files that are sent to peers.
func (f *Folder) walk() (*listBuilder, error) {
	l := &listBuilder{Folder: f, seen: make(map[string]bool), namesByInode: make(map[store.Inode][]string)}
	starts := []string{""}
	if f.send != nil {
		starts = f.send.roots()
		l.addParents(path.Join(f.send.workDir, "x")) // the working directory must exist
		for _, start := range f.resultWalkRoots() {
			if info, err := f.root.Lstat(path.Dir(start)); err == nil && info.IsDir() { // otherwise the command creates it
				l.addParents(f.fetch.sandboxPath(start))
			}
			starts = append(starts, start)
		}
		slices.Sort(starts)
		starts = slices.Compact(starts)
	}
	l.hasManyRoots = len(starts) > 1
	for _, start := range starts {
		if start == "" {
			l.pendingDirs = append(l.pendingDirs, start)
		} else if info, err := f.root.Lstat(start); err == nil {
			l.add(start, info)
		}
		for len(l.pendingDirs) > 0 && len(l.entries) <= maxEntries {
			at := l.pendingDirs[0]
			l.pendingDirs = l.pendingDirs[1:]
			found, err := f.readDir(at)
			if err != nil && at == "" {
				return nil, err
			}
			for _, d := range found {
				if info, err := d.Info(); err == nil { // otherwise the file was just deleted
					l.add(path.Join(at, d.Name()), info)
				}
			}
		}
	}
	if len(l.entries) > maxEntries {
		return nil, fmt.Errorf("%s has more than %d files: use --carry in a smaller directory", f.dir, maxEntries)
	}
	return l, nil
}

// maxLookupsPerDir is how many named result files in one directory are looked up one by one. If there are more,
// resultWalkRoots reads the directory instead, because every command requests a listing.
const maxLookupsPerDir = 16

// resultWalkRoots returns the paths from which a walk finds all files that may be fetched back as results. If the user has
// named many result files in one directory, it returns only one of these files and any subdirectories, since the list
// of files needs only their parent.
func (f *Folder) resultWalkRoots() (few []string) {
	groups := f.fetch.groupedRoots()
	few = slices.Clone(groups.others)
	for up, all := range groups.byDir {
		if len(all) > maxLookupsPerDir {
			found, _ := f.readDir(up)
			all = all[:1:1]
			for _, d := range found {
				if at := path.Join(up, d.Name()); d.IsDir() && f.fetch.hasName(at) {
					all = append(all, at)
				}
			}
		}
		few = append(few, all...)
	}
	return few
}

// A listBuilder collects the result of Entries.
type listBuilder struct {
	*Folder
	entries      []view.Entry
	pendingDirs  []string        // directories that remain to be read
	seen         map[string]bool // the listed directories and, with hasManyRoots, the listed files
	hasManyRoots bool
	namesByInode map[store.Inode][]string // the listed paths of files that have several hard links
}

// add lists the file at a path, if it is selected. It queues a directory for reading.
func (l *listBuilder) add(at string, info fs.FileInfo) {
	travels, moved := l.send.match(at)
	box := l.send.stripPrefix(at, moved)
	inode, several := store.Inode{}, false
	e := view.Entry{Path: box, Mode: info.Mode() & (fs.ModeType | fs.ModePerm), MTime: info.ModTime().UnixNano()}
	switch {
	case info.IsDir():
		if !travels && !l.send.mayIncludeBelow(at) && !l.fetch.mayIncludeBelow(at) {
			l.addOmitted(at)
			return
		}
		l.pendingDirs = append(l.pendingDirs, at)
	case !travels:
		l.addOmitted(at)
		return
	case info.Mode().IsRegular():
		e.Size, e.Version = info.Size(), localVersion(info)
		inode, several = store.HasNames(info)
	case info.Mode().Type() == fs.ModeSymlink:
		var err error
		if e.Link, err = l.root.Readlink(at); err != nil {
			return
		}
	default:
		return
	}
	if l.seen[box] {
		return
	}
	l.addParents(box)
	l.seen[box] = info.IsDir() || l.hasManyRoots
	l.entries = append(l.entries, e)
	if holes := store.Holes(info); e.Mode.IsRegular() && holes >= store.PieceSize {
		// This extra entry tells the peer the size of the file's holes; see measureSparseFiles.
		l.entries = append(l.entries, view.Entry{Path: box, Mode: modeOmitted, Size: holes})
	}
	if several {
		l.namesByInode[inode] = append(l.namesByInode[inode], box)
	}
}

// modeOmitted is the mode of an entry for a Secret file, which is not sent. Peers get the name so that they can explain
// why a command has failed. An entry with this mode and a Link or a Size is instead a note on the regular entry with
// the same path: it gives the file's first hard link, or the size of its holes.
const modeOmitted = fs.ModeIrregular

func (l *listBuilder) addOmitted(at string) {
	if l.send.isSecret(at) && !machine.IsInternalName(path.Base(at)) {
		l.entries = append(l.entries, view.Entry{Path: at, Mode: modeOmitted})
	}
}

// addParents lists the parent directories of a sandbox path, unless they are already listed. Only their names are sent,
// not their modes and times.
func (l *listBuilder) addParents(box string) {
	if up := path.Dir(box); up != "." && !l.seen[up] {
		l.addParents(up)
		l.seen[up] = true
		l.entries = append(l.entries, view.Entry{Path: up, Mode: fs.ModeDir | 0o755})
	}
}

func (f *Folder) readDir(at string) ([]os.DirEntry, error) {
	if at == "" {
		at = "."
	}
	d, err := f.root.Open(at)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	return d.ReadDir(-1)
}

// errChanged means that a file is no longer the version that a command has seen.
var errChanged = errors.New("the file has changed since the command started")

// openIfUnchanged opens the file that e describes. It fails if peers may not read the file, or if it no longer matches e.
func (f *Folder) openIfUnchanged(e *view.Entry) (*os.File, error) {
	if path.IsAbs(e.Path) && f.machine != nil {
		return f.openMachineFile(e)
	}
	if f.isMachineRoot { // e is the source of a copied or renamed result file
		file, err := f.machine.Open("/"+e.Path, nil)
		if err != nil {
			return nil, err
		}
		if err := f.checkUnchanged(file, e); err != nil {
			file.Close()
			return nil, err
		}
		return file, nil
	}
	at := f.send.homePath(e.Path)
	if !f.send.includes(at) {
		return nil, fs.ErrPermission
	}
	file, err := f.root.Open(at)
	if err != nil {
		return nil, err
	}
	if info, err := file.Stat(); err == nil {
		awaitSettled(filepath.Join(f.dir, at), info)
	}
	if err := f.checkUnchanged(file, e); err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

// awaitSettled waits until any further write would give the file at a path another version than it has in info.
func awaitSettled(path string, info fs.FileInfo) {
	_, ctime := inodeAndCtime(info)
	settle.Wait(path, deviceOf(info), cmp.Or(ctime, info.ModTime().UnixNano()))
}

// checkUnchanged returns an error if an open file no longer matches e.
func (f *Folder) checkUnchanged(file *os.File, e *view.Entry) error {
	if path.IsAbs(e.Path) { // paths are absolute only in machine mode
		if is, err := parseVersion(e); err != nil || !f.machine.IsStill(file, &is) {
			return errors.Join(err, fmt.Errorf("%s: %w", e.Path, errChanged))
		}
		return nil
	}
	info, err := file.Stat()
	if err == nil && (!matchesEntry(info, e) || e.Version != 0 && e.Version != localVersion(info)) {
		err = fmt.Errorf("%s: %w", e.Path, errChanged)
	}
	return err
}

// matchesEntry reports whether info describes a regular file with the size and modification time of e. That time may
// come from a snapshot on a file system with finer timestamps.
func matchesEntry(info fs.FileInfo, e *view.Entry) bool {
	return info.Mode().IsRegular() && info.Size() == e.Size && settle.Matches(info.ModTime().UnixNano(), e.MTime)
}
