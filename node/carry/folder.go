package carry

import (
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
	"time"

	"github.com/filchsched/filch/exec/input"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
)

// A fileRoot is an *os.Root, or that of results which belong anywhere on a machine.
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

// A Folder is what is carried. Its methods may be called concurrently.
type Folder struct {
	root     fileRoot
	dir      string
	givenDir string // dir as its user has said it
	id       string // that no other Folder has, for temporary names

	send, fetch   *selection // what travels to peers, and what comes back; nil: everything
	since         time.Time
	sweptDirs     sync.Map     // folders in which results were staged: see newTempPath
	placedUnsent  sync.Map     // paths that Take has written, of those that peers have not seen
	pieceHashes   store.Places // what is in the files that peers have asked for
	locator       *Locator
	machine       servedMachine                  // what peers may see of this machine; nil: only the folder
	sharesMachine bool                           // machine is not for this folder alone
	onSent        func(string, int, time.Time)   // see WhenSent
	onReturned    func(Return)                   // see WhenReturned
	onInUse       func(*ConflictError)           // see WhenInUse; may be nil
	machineRoot   *Folder                        // with machine: the root of its file system, for results
	isMachineRoot bool                           // this one is such a root
	input         *input.Source                  // what commands read as their standard input; nil: nothing
	inputCtx      context.Context                // ends when it is needed no more
	onOutput      func(int, int64, []byte) error // see Show; nil: nothing is shown
	seeders       seederTable
	scan          sharedScan

	onInterrupted func(uint64, func() (*proc.Capture, error)) // see WhenInterrupted
}

// maxEntries bounds the files of a folder. Each costs some hundred bytes on every node that runs commands there.
const maxEntries = 500_000

// Open returns the folder in which commands run that are started in dir, with what a choice names. The caller closes it.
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
	} else { // a folder that is not the root of the file system can have its path on other nodes, too
		above = choice.commonDir(within)
		top = filepath.Join(top, filepath.FromSlash(above))
		given, within = top, strings.TrimPrefix(strings.TrimPrefix(within, above), "/")
	}
	f := &Folder{dir: top, givenDir: given, id: rand.Text(), since: time.Now()}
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
	sweepAbandoned()
	f.root, err = os.OpenRoot(top)
	return f, err
}

// TooMuch reports whether a folder is the root of the file system or this user's home directory, which no command means as a whole.
func TooMuch(dir string) bool {
	home, _ := os.UserHomeDir()
	if real, err := filepath.EvalSymlinks(home); err == nil {
		home = real
	}
	return dir == home || filepath.Dir(dir) == dir
}

// Root is the absolute path of the folder.
func (f *Folder) Root() string { return f.givenDir }

// Dir is where commands run, relative to the folder; "" is the folder.
func (f *Folder) Dir() string { return filepath.FromSlash(f.send.workDir) }

// Since is for a folder that is opened again: its commands began at a time before. The caller has told no other goroutine of the folder yet.
func (f *Folder) Since(at time.Time) {
	if f.since = at; f.machineRoot != nil {
		f.machineRoot.since = at
	}
}

// Close frees what the folder holds.
func (f *Folder) Close() error {
	f.forgetStaging()
	if f.machineRoot == nil {
		return f.root.Close()
	}
	err := errors.Join(f.root.Close(), f.machineRoot.root.Close())
	if !f.sharesMachine {
		err = errors.Join(err, f.machine.Close())
	}
	return err
}

// Entries returns what of the folder travels, each folder before its contents. What cannot be read, or is neither file, folder nor link, is left out.
func (f *Folder) Entries() ([]view.Entry, error) {
	l := listBuilder{Folder: f, seen: make(map[string]bool), namesByInode: make(map[store.Inode][]string)}
	starts := []string{""}
	if f.send != nil {
		starts = f.send.roots()
		l.addParents(path.Join(f.send.workDir, "x")) // the command runs there
		for _, start := range f.fetchRoots() {
			if info, err := f.root.Lstat(path.Dir(start)); err == nil && info.IsDir() { // else the command makes it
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
				if info, err := d.Info(); err == nil { // else it has just gone
					l.add(path.Join(at, d.Name()), info)
				}
			}
		}
	}
	if len(l.entries) > maxEntries {
		return nil, fmt.Errorf("%s has more than %d files: use --carry in a smaller directory", f.dir, maxEntries)
	}
	return appendHardLinks(l.entries, l.namesByInode), nil
}

// maxLookupsPerDir is from how many results of a folder on that its list tells which of them are there: each command asks.
const maxLookupsPerDir = 16

// fetchRoots are the starts of what comes back, without files that are one of many in a folder: only the folders that they are in matter.
func (f *Folder) fetchRoots() (few []string) {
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

// A list is made by Entries.
type listBuilder struct {
	*Folder
	entries      []view.Entry
	pendingDirs  []string        // to read
	seen         map[string]bool // folders that are in the list; if there are many starts, files too
	hasManyRoots bool
	namesByInode map[store.Inode][]string // of files that may have several in the list
}

// add lists what is at a path, if it travels.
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
		l.entries = append(l.entries, view.Entry{Path: box, Mode: modeOmitted, Size: holes}) // see measure
	}
	if several {
		l.namesByInode[inode] = append(l.namesByInode[inode], box)
	}
}

// modeOmitted is the mode of entries that do not travel because they are Secret. Peers get their names to explain why a command has failed.
const modeOmitted = fs.ModeIrregular

func (l *listBuilder) addOmitted(at string) {
	if l.send.isSecret(at) && !isFilchFile(path.Base(at)) {
		l.entries = append(l.entries, view.Entry{Path: at, Mode: modeOmitted})
	}
}

// addParents lists the folders that a path in the sandbox is in, if they are not there yet. Of those only the names travel.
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

// errChanged says that a file is not the one any more that a command has seen.
var errChanged = errors.New("the file has changed since the command started")

// openUnchanged returns a file if it is still as e says.
func (f *Folder) openUnchanged(e *view.Entry) (*os.File, error) {
	if path.IsAbs(e.Path) && f.machine != nil {
		return f.openMachineFile(e)
	}
	if f.isMachineRoot { // a result that is a copy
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
	if err := f.checkUnchanged(file, e); err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

// checkUnchanged returns an error if an open file is not as e says.
func (f *Folder) checkUnchanged(file *os.File, e *view.Entry) error {
	if path.IsAbs(e.Path) { // of the home's machine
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

func matchesEntry(info fs.FileInfo, e *view.Entry) bool {
	return info.Mode().IsRegular() && info.Size() == e.Size && info.ModTime().UnixNano() == e.MTime
}
