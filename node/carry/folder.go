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
	root fileRoot
	dir  string
	name string // dir as its user has said it
	id   string // that no other Folder has, for temporary names

	send, fetch *way // what travels to peers, and what comes back; nil: everything
	since       time.Time
	swept       sync.Map     // folders in which results were staged: see temporaryIn
	placed      sync.Map     // paths that Take has written, of those that peers have not seen
	places      store.Places // what is in the files that peers have asked for
	locator     *Locator
	machine     shownMachine                   // what peers may see of this machine; nil: only the folder
	shared      bool                           // machine is not for this folder alone
	sent        func(string, int, time.Time)   // see WhenSent
	returned    func(Return)                   // see WhenReturned
	inUse       func(*ConflictError)           // see WhenInUse; may be nil
	top         *Folder                        // with machine: the root of its file system, for results
	isTop       bool                           // this one is such a root
	input       *input.Source                  // what commands read as their standard input; nil: nothing
	given       context.Context                // ends when it is needed no more
	show        func(int, int64, []byte) error // see Show; nil: nothing is shown
	holders     holders
	scan        sharedScan

	interrupted func(uint64, func() (*proc.Capture, error)) // see WhenInterrupted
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
	leaves, err := choice.leaves(within)
	if err != nil {
		return nil, err
	}
	if !leaves {
		top, within, above = dir, "", within
	} else if choice.More {
		given = top
	} else { // a folder that is not the root of the file system can have its path on other nodes, too
		above = choice.shared(within)
		top = filepath.Join(top, filepath.FromSlash(above))
		given, within = top, strings.TrimPrefix(strings.TrimPrefix(within, above), "/")
	}
	f := &Folder{dir: top, name: given, id: rand.Text(), since: time.Now()}
	f.locator = newLocator(f)
	if f.send, err = newWay(above, within, choice.Send); err == nil {
		f.fetch, err = newWay(above, within, choice.Fetch)
	}
	if err != nil {
		return nil, err
	}
	for _, start := range slices.Concat(f.send.starts(), f.fetch.starts()) {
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
func (f *Folder) Root() string { return f.name }

// Dir is where commands run, relative to the folder; "" is the folder.
func (f *Folder) Dir() string { return filepath.FromSlash(f.send.dir) }

// Since is for a folder that is opened again: its commands began at a time before. The caller has told no other goroutine of the folder yet.
func (f *Folder) Since(at time.Time) {
	if f.since = at; f.top != nil {
		f.top.since = at
	}
}

// Close frees what the folder holds.
func (f *Folder) Close() error {
	f.forgetStaging()
	if f.top == nil {
		return f.root.Close()
	}
	err := errors.Join(f.root.Close(), f.top.root.Close())
	if !f.shared {
		err = errors.Join(err, f.machine.Close())
	}
	return err
}

// Entries returns what of the folder travels, each folder before its contents. What cannot be read, or is neither file, folder nor link, is left out.
func (f *Folder) Entries() ([]view.Entry, error) {
	l := list{Folder: f, seen: make(map[string]bool), names: make(map[store.Inode][]string)}
	starts := []string{""}
	if f.send != nil {
		starts = f.send.starts()
		l.above(path.Join(f.send.dir, "x")) // the command runs there
		for _, start := range f.results() {
			if info, err := f.root.Lstat(path.Dir(start)); err == nil && info.IsDir() { // else the command makes it
				l.above(f.fetch.box(start))
			}
			starts = append(starts, start)
		}
		slices.Sort(starts)
		starts = slices.Compact(starts)
	}
	l.many = len(starts) > 1
	for _, start := range starts {
		if start == "" {
			l.folders = append(l.folders, start)
		} else if info, err := f.root.Lstat(start); err == nil {
			l.add(start, info)
		}
		for len(l.folders) > 0 && len(l.all) <= maxEntries {
			at := l.folders[0]
			l.folders = l.folders[1:]
			found, err := f.read(at)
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
	if len(l.all) > maxEntries {
		return nil, fmt.Errorf("%s has more than %d files: use --carry in a smaller directory", f.dir, maxEntries)
	}
	return appendNames(l.all, l.names), nil
}

// manyNames is from how many results of a folder on that its list tells which of them are there: each command asks.
const manyNames = 16

// results are the starts of what comes back, without files that are one of many in a folder: only the folders that they are in matter.
func (f *Folder) results() (few []string) {
	groups := f.fetch.grouped()
	few = slices.Clone(groups.others)
	for up, all := range groups.in {
		if len(all) > manyNames {
			found, _ := f.read(up)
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
type list struct {
	*Folder
	all     []view.Entry
	folders []string        // to read
	seen    map[string]bool // folders that are in the list; if there are many starts, files too
	many    bool
	names   map[store.Inode][]string // of files that may have several in the list
}

// add lists what is at a path, if it travels.
func (l *list) add(at string, info fs.FileInfo) {
	travels, moved := l.send.judge(at)
	box := l.send.inBox(at, moved)
	inode, several := store.Inode{}, false
	e := view.Entry{Path: box, Mode: info.Mode() & (fs.ModeType | fs.ModePerm), MTime: info.ModTime().UnixNano()}
	switch {
	case info.IsDir():
		if !travels && !l.send.enters(at) && !l.fetch.enters(at) {
			l.leave(at)
			return
		}
		l.folders = append(l.folders, at)
	case !travels:
		l.leave(at)
		return
	case info.Mode().IsRegular():
		e.Size, e.Version = info.Size(), versionAt(info)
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
	l.above(box)
	l.seen[box] = info.IsDir() || l.many
	l.all = append(l.all, e)
	if holes := store.Holes(info); e.Mode.IsRegular() && holes >= store.PieceSize {
		l.all = append(l.all, view.Entry{Path: box, Mode: leftOut, Size: holes}) // see measure
	}
	if several {
		l.names[inode] = append(l.names[inode], box)
	}
}

// leftOut is the mode of entries that do not travel because they are Secret. Peers get their names to explain why a command has failed.
const leftOut = fs.ModeIrregular

func (l *list) leave(at string) {
	if l.send.isSecret(at) && !ours(path.Base(at)) {
		l.all = append(l.all, view.Entry{Path: at, Mode: leftOut})
	}
}

// above lists the folders that a path in the sandbox is in, if they are not there yet. Of those only the names travel.
func (l *list) above(box string) {
	if up := path.Dir(box); up != "." && !l.seen[up] {
		l.above(up)
		l.seen[up] = true
		l.all = append(l.all, view.Entry{Path: up, Mode: fs.ModeDir | 0o755})
	}
}

func (f *Folder) read(at string) ([]os.DirEntry, error) {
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

// open returns a file if it is still as e says.
func (f *Folder) open(e *view.Entry) (*os.File, error) {
	if path.IsAbs(e.Path) && f.machine != nil {
		return f.openSeen(e)
	}
	if f.isTop { // a result that is a copy
		file, err := f.machine.Open("/"+e.Path, nil)
		if err != nil {
			return nil, err
		}
		if err := f.isUnchanged(file, e); err != nil {
			file.Close()
			return nil, err
		}
		return file, nil
	}
	at := f.send.home(e.Path)
	if !f.send.travels(at) {
		return nil, fs.ErrPermission
	}
	file, err := f.root.Open(at)
	if err != nil {
		return nil, err
	}
	if err := f.isUnchanged(file, e); err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

// isUnchanged returns an error if an open file is not as e says.
func (f *Folder) isUnchanged(file *os.File, e *view.Entry) error {
	if path.IsAbs(e.Path) { // of the home's machine
		if is, err := describedBy(e); err != nil || !f.machine.IsStill(file, &is) {
			return errors.Join(err, fmt.Errorf("%s: %w", e.Path, errChanged))
		}
		return nil
	}
	info, err := file.Stat()
	if err == nil && (!same(info, e) || e.Version != 0 && e.Version != versionAt(info)) {
		err = fmt.Errorf("%s: %w", e.Path, errChanged)
	}
	return err
}

func same(info fs.FileInfo, e *view.Entry) bool {
	return info.Mode().IsRegular() && info.Size() == e.Size && info.ModTime().UnixNano() == e.MTime
}
