package carry

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// temporary begins the names of files that are on their way. Behind it stands when they began, in seconds since 1970: they have the times of what they become. A process that is
// killed leaves some, which later results in the same folder delete.
const temporary = ".filch-new-"

// isStale reports whether a name is that of a temporary file which no process can need.
func isStale(name string) bool {
	rest, ok := strings.CutPrefix(name, temporary)
	at, _, _ := strings.Cut(rest, "-")
	began, err := strconv.ParseInt(at, 10, 64)
	return ok && err == nil && time.Since(time.Unix(began, 0)) > staleAfter
}

// A staged file waits under another name until all of a result is here.
type staged struct {
	result
	hidden  string // the other name; "": it has its own
	appends bool   // only what the command has appended, for the end of the file
	nowhere bool   // it does not come back, but other names of it may
	first   string // where another name of it is staged

	before, after int64 // the size of that file, before and after it was appended
}

// A delivery is the result of a command on its way into the folder.
type delivery struct {
	files     []staged
	succeeded bool      // the command
	wins      bool      // as of each result
	appending Appending // nil: no earlier try has appended anything

	deleted, folders, attributes []result
	gone                         map[string]bool        // what the command has deleted, or replaced by a folder
	turned                       map[string]bool        // folders that come in place of a file, and those in them: they are made when all is staged
	comes                        map[string]bool        // paths of files that come, in small letters
	names                        map[string]string      // where files are staged of which other names follow, by their path in the sandbox
	copies                       map[string]string      // where files are staged that the command has renamed or linked, by From
	open                         string                 // the folder that unlock has looked at last
	locked                       map[string]fs.FileMode // folders that get these permissions back: the command has written to them for a while

	up  *os.Root // the folder of the last staged file: to find it from the top each time takes most of the time of a small one
	its string   // path

	syncing sync.WaitGroup
	room    chan struct{}         // for a file that is being synced
	failed  atomic.Pointer[error] // the first error of these
}

// syncAtOnce is how many files are synced at a time: a file system has its journal written once for all of them.
const syncAtOnce = 64

// sync has a staged file survive a power failure, and closes it. synced waits for that.
func (d *delivery) sync(file *os.File, path string) {
	d.room <- struct{}{}
	d.syncing.Go(func() {
		defer func() { <-d.room }()
		if err := errors.Join(file.Sync(), file.Close()); err != nil {
			err = notWritten(path, err)
			d.failed.CompareAndSwap(nil, &err)
		}
	})
}

// notWritten is the error of a file of a result. It names that, and not the temporary one.
func notWritten(path string, err error) error {
	if hidden := new(fs.PathError); errors.As(err, &hidden) {
		err = hidden.Err
	}
	return fmt.Errorf("%s: %w", path, err)
}

// folder returns a folder for staged files, and makes it: perhaps only its files come back.
func (f *Folder) folder(d *delivery, path string) (*os.Root, error) {
	if d.up != nil && d.its == path {
		return d.up, nil
	}
	err := f.root.MkdirAll(path, 0o777)
	if err != nil {
		return nil, err
	}
	if d.up != nil {
		d.up.Close()
	}
	d.its = path
	if d.up, err = f.root.OpenRoot(path); err != nil {
		return nil, err
	}
	if _, known := f.swept.LoadOrStore(path, true); !known {
		sweep(d.up)
	}
	return d.up, nil
}

// sweep deletes temporary files that no process needs.
func sweep(dir *os.Root) {
	d, err := dir.Open(".")
	if err != nil {
		return
	}
	defer d.Close()
	names, _ := d.Readdirnames(-1)
	for _, name := range names {
		if isStale(name) {
			_ = dir.Remove(name)
		}
	}
}

func (d *delivery) synced() error {
	if d.up != nil {
		d.up.Close()
		d.up = nil
	}
	d.syncing.Wait()
	if err := d.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// sync has the new names in folders survive a power failure, where folders can be synced.
func (f *Folder) sync(folders map[string]bool) (err error) {
	if runtime.GOOS == "windows" {
		return nil
	}
	for path := range folders {
		d, bad := f.root.Open(path)
		if bad == nil {
			bad = errors.Join(d.Sync(), d.Close())
		}
		err = errors.Join(err, bad)
	}
	return err
}

// stage writes a file or link under a temporary name.
func (f *Folder) stage(d *delivery, s staged, contents io.Reader) error {
	up := d.above(s.Path)
	s.hidden = filepath.Join(up, fmt.Sprintf("%s%d-%s-%d", temporary, time.Now().Unix(), f.id, len(d.files)))
	d.files = append(d.files, s)
	if s.isFirst() {
		d.names[s.box] = s.hidden
	}
	if !s.nowhere {
		d.comes[strings.ToLower(s.Path)] = true
	}
	if s.From != "" && !f.isStill(&s.Source) && f.isStill(&s.Entry) {
		s.Source = s.Entry // an earlier try has placed it
	}
	dir, err := f.folder(d, up)
	if err != nil {
		return err
	}
	name := filepath.Base(s.hidden)
	if s.Mode.Type() == fs.ModeSymlink {
		_ = dir.Remove(name)
		if err := dir.Symlink(s.Link, name); err != nil || f.machine == nil {
			return err
		}
		info, err := dir.Lstat(name)
		if err == nil {
			err = f.machine.MadeLink("/"+s.Path, info, s.Link)
		}
		return err
	}
	if f.link(d, &s) {
		return nil
	}
	file, err := dir.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) && dir.Remove(name) == nil { // a former try has left it
		file, err = dir.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	}
	if err != nil {
		return err
	}
	var n int64
	switch {
	case s.From != "":
		n, err = f.copyStill(sparse{file}, &s.Source)
	case s.isName():
		n, err = f.copyStaged(sparse{file}, s.first, s.Size)
	default:
		n, err = io.Copy(sparse{file}, contents)
	}
	if err == nil && n != s.Size {
		err = io.ErrUnexpectedEOF
	}
	if err == nil {
		err = file.Truncate(s.Size) // there may be a hole at its end
	}
	if err != nil {
		return notWritten(filepath.Join(f.dir, s.Path), errors.Join(err, file.Close()))
	}
	err = errors.Join(file.Chmod(s.Mode.Perm()), dir.Chtimes(name, time.Time{}, time.Unix(0, s.MTime)))
	d.sync(file, filepath.Join(f.dir, s.Path))
	return err
}
