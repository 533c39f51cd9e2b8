package carry

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/node/carry/internal/replace"
)

// A staged file waits under another name until all of a result is here.
type stagedFile struct {
	fileChange
	tempPath     string // the other name
	appends      bool   // only what the command has appended, for the end of the file
	onlyForLinks bool   // it does not come back, but other names of it may
	firstLink    string // where another name of it is staged

	old           fs.FileInfo         // the file that had its name when it was staged; nil: none
	perm          fs.FileMode         // the permissions that it gets
	attributes    *replace.Attributes // the attributes that it gets; nil: those of a new file
	cannotReplace error               // why it cannot take the place of the old file; nil: it can

	sizeBefore, sizeAfter int64 // the size of that file, before and after it was appended
}

// A delivery is the result of a command on its way into the folder.
type delivery struct {
	succeeded     bool      // the command
	atomic        bool      // all changes are applied or none: see Apply
	dryRun        bool      // nothing is written: see Check
	mayGuess      bool      // the command cannot run at home, so the likeliest attributes are better than a conflict
	afterConflict bool      // Apply has reported a conflict, and the file in question must stay as it is
	keepExisting  bool      // Validate has reported a conflict, so no existing file is replaced
	suffix        string    // ends the names of files that conflict
	appending     Appending // nil: no earlier try has appended anything
	overrides     bool      // as of each result
	intoSnapshot  bool      // the files go into a snapshot, which no process uses and which keeps no attributes
	workDir       string    // where the command has run

	tx           *replace.Tx
	conflict     error // the first reason why the result cannot be committed
	settled      bool  // the changes cannot be undone any more
	numTempNames int   // how many temporary names were given out

	files                           []stagedFile
	deleted, dirs, attributeChanges []fileChange
	isDeleted                       map[string]bool        // what the command has deleted, or replaced by a folder
	newDirs                         map[string]bool        // folders that are made when all is staged
	displaced                       map[string]fs.FileInfo // files that such folders replace
	incoming                        map[string]bool        // paths of files that come, in small letters
	stagedByLink                    map[string]string      // where files are staged of which other names follow, by their path in the sandbox
	stagedBySource                  map[string]string      // where files are staged that the command has renamed or linked, by From
	savedDirTimes                   map[string]time.Time   // of folders, before the delivery has changed them
	savedDirModes                   map[string]fs.FileMode // folders that get these permissions back: the command has written to them for a while
	unsyncedDirs                    map[string]bool        // folders with new names

	syncing   sync.WaitGroup
	syncSlots chan struct{}         // for a file that is being synced
	syncErr   atomic.Pointer[error] // the first error of these
}

func (d *delivery) begin(root fileRoot) {
	d.tx, d.syncSlots = replace.Begin(root), make(chan struct{}, maxConcurrentSyncs)
	d.isDeleted, d.newDirs, d.incoming, d.unsyncedDirs = make(map[string]bool), make(map[string]bool), make(map[string]bool), make(map[string]bool)
	d.stagedByLink, d.stagedBySource = make(map[string]string), make(map[string]string)
	d.displaced, d.savedDirTimes, d.savedDirModes = make(map[string]fs.FileInfo), make(map[string]time.Time), make(map[string]fs.FileMode)
}

// stepDone makes a step final at once, unless the delivery may have to undo it.
func (d *delivery) stepDone() {
	if !d.atomic {
		d.tx.Keep()
	}
}

// maxConcurrentSyncs is how many files are synced at a time: a file system has its journal written once for all of them.
const maxConcurrentSyncs = 64

// startSync has a staged file survive a power failure, and closes it. synced waits for that.
func (d *delivery) startSync(file *os.File, path string) {
	d.syncSlots <- struct{}{}
	d.syncing.Go(func() {
		defer func() { <-d.syncSlots }()
		if err := errors.Join(file.Sync(), file.Close()); err != nil {
			err = writeError(path, err)
			d.syncErr.CompareAndSwap(nil, &err)
		}
	})
}

// writeError is the error of a file of a result. It names that, and not the temporary one.
func writeError(path string, err error) error {
	if hidden := new(fs.PathError); errors.As(err, &hidden) {
		err = hidden.Err
	}
	return fmt.Errorf("%s: %w", path, err)
}

func (d *delivery) waitSynced() error {
	d.syncing.Wait()
	if err := d.syncErr.Load(); err != nil {
		return *err
	}
	return nil
}

// syncDirs has the new names in folders survive a power failure, where folders can be synced.
func (f *Folder) syncDirs(d *delivery) (err error) {
	defer clear(d.unsyncedDirs)
	if runtime.GOOS == "windows" {
		return nil
	}
	for path := range d.unsyncedDirs {
		dir, bad := f.root.Open(path)
		if bad == nil {
			bad = errors.Join(dir.Sync(), dir.Close())
		}
		err = errors.Join(err, bad)
	}
	return err
}

// stage writes a file or link under a temporary name.
func (f *Folder) stage(d *delivery, next stagedFile, contents io.Reader) error {
	if err := f.prepareStagingDir(d, next.Path); err != nil {
		return err
	}
	d.files = append(d.files, next)
	s, up := &d.files[len(d.files)-1], d.stagingDir(next.Path)
	if !s.onlyForLinks {
		d.incoming[strings.ToLower(s.Path)] = true
		s.old, _ = d.lstat(s.Path)
	}
	if s.Mode.IsRegular() {
		f.planPermissions(d, s, up)
	}
	if d.dryRun || d.atomic && d.conflict != nil {
		d.stagedBySource[s.From] = s.From
		return nil
	}
	s.tempPath = f.newTempPath(d, up)
	d.tx.Stage(s.tempPath)
	if s.isFirstLink() {
		d.stagedByLink[s.sandboxPath] = s.tempPath
	}
	if s.From != "" && !d.atomic && !f.isUnchanged(&s.Source) && f.isUnchanged(&s.Entry) {
		s.Source = s.Entry // an earlier try has placed it
	}
	dir, err := d.tx.Dir(up)
	switch {
	case err != nil:
		return err
	case s.Mode.Type() == fs.ModeSymlink:
		return f.stageLink(d, s, dir)
	case f.tryLink(d, s):
		return nil
	}
	return f.stageFile(d, s, dir, contents)
}

func (f *Folder) stageLink(d *delivery, s *stagedFile, dir *os.Root) error {
	name := path.Base(s.tempPath)
	_ = dir.Remove(name)
	if err := dir.Symlink(s.Link, name); err != nil {
		return err
	}
	if s.MTime != 0 {
		d.tx.SetLinkTime(s.tempPath, time.Unix(0, s.MTime))
	}
	if f.machine == nil {
		return nil
	}
	info, err := dir.Lstat(name)
	if err == nil {
		err = f.machine.MadeLink("/"+s.Path, info, s.Link)
	}
	return err
}

func (f *Folder) stageFile(d *delivery, s *stagedFile, dir *os.Root, contents io.Reader) error {
	name := path.Base(s.tempPath)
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
		n, err = f.copyUnchanged(sparseFile{file}, &s.Source)
	case s.isExtraLink():
		n, err = f.copyStaged(sparseFile{file}, s.firstLink, s.Size)
	default:
		n, err = io.Copy(sparseFile{file}, contents)
	}
	if err == nil && n != s.Size {
		err = io.ErrUnexpectedEOF
	}
	if err == nil {
		err = file.Truncate(s.Size) // there may be a hole at its end
	}
	if err != nil {
		return writeError(filepath.Join(f.dir, s.Path), errors.Join(err, file.Close()))
	}
	err = errors.Join(dir.Chtimes(name, time.Time{}, time.Unix(0, s.MTime)), f.setPermissions(d, s, file))
	d.startSync(file, filepath.Join(f.dir, s.Path))
	return err
}
