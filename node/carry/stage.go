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
	"github.com/filchsched/filch/node/store"
)

// A stagedFile is a result file that is stored under a temporary name until all results of its command have arrived.
type stagedFile struct {
	fileChange
	tempPath     string // the temporary name
	appends      bool   // it holds only the text to append to the destination
	onlyForLinks bool   // it is not placed itself, but other hard links to it may be
	firstLink    string // for a further hard link, the temporary name of the first one

	old           fs.FileInfo         // the file at the destination when this one was staged, or nil
	perm          fs.FileMode         // the permissions that it gets
	attributes    *replace.Attributes // the attributes that it gets, or nil for those of a new file
	cannotReplace error               // why replacing old would lose attributes, or nil

	sizeBefore, sizeAfter int64 // the size of the destination before and after appending
}

// A delivery holds the options and the state for applying the results of one command to a folder.
type delivery struct {
	succeeded     bool      // the command has succeeded
	atomic        bool      // all changes are applied or none; see Apply
	dryRun        bool      // nothing is written; see Check
	mayGuess      bool      // the command cannot run at home, so guessed attributes are better than a conflict
	afterConflict bool      // an earlier delivery found a conflict, and the file in question must not change
	keepExisting  bool      // a premise no longer holds, so no existing file is replaced
	absent        []string  // paths that must not exist; see premises.Absent
	suffix        string    // is added to the names of conflicting files
	appending     Appending // nil if no earlier delivery can have appended anything
	overrides     bool      // the changes replace any existing file; see observedResults
	intoSnapshot  bool      // the files go into a snapshot, which no process uses and which has no attributes
	workDir       string    // the directory in which the command ran

	tx           *replace.Tx
	conflict     error // the first reason why the results cannot be committed
	settled      bool  // the changes can no longer be undone
	deletes      bool  // the command's deletions are applied; see appliesDeletions
	numTempNames int   // how many temporary names have been used

	sentLinks map[store.Inode][]string // the names that peers get of each hard-linked file; see hasUnsentLinks

	files                           []stagedFile
	deleted, dirs, attributeChanges []fileChange
	isDeleted                       map[string]bool        // paths that the command has deleted, or replaced by a directory
	replaced                        map[string]bool        // the existing files that staged files have replaced
	newDirs                         map[string]bool        // directories to create once all files are staged
	displaced                       map[string]fs.FileInfo // the files that new directories replace
	incoming                        map[string]bool        // the paths of the staged files, in lower case
	stagedByLink                    map[string]string      // temporary names of first hard links, by sandbox path
	stagedBySource                  map[string]string      // temporary names of renamed or linked files, by From
	savedDirTimes                   map[string]time.Time   // the times of directories before the delivery changed them
	savedDirModes                   map[string]fs.FileMode // the modes to restore; see makeParentWritable
	unsyncedDirs                    map[string]bool        // directories with new entries that are not synced yet

	syncing   sync.WaitGroup
	syncSlots chan struct{}         // a semaphore that limits concurrent syncs
	syncErr   atomic.Pointer[error] // the first error of a sync
}

func (d *delivery) begin(root fileRoot) {
	d.tx, d.syncSlots = replace.Begin(root), make(chan struct{}, maxConcurrentSyncs)
	d.isDeleted, d.newDirs, d.incoming, d.unsyncedDirs = make(map[string]bool), make(map[string]bool), make(map[string]bool), make(map[string]bool)
	d.stagedByLink, d.stagedBySource, d.replaced = make(map[string]string), make(map[string]string), make(map[string]bool)
	d.displaced, d.savedDirTimes, d.savedDirModes = make(map[string]fs.FileInfo), make(map[string]time.Time), make(map[string]fs.FileMode)
}

// stepDone makes the last step final at once, unless the delivery is atomic and may have to undo it.
func (d *delivery) stepDone() {
	if !d.atomic {
		d.tx.Keep()
	}
}

// maxConcurrentSyncs is how many files are synced at a time. Concurrent syncs share one write of the file system's
// journal.
const maxConcurrentSyncs = 64

// startSync syncs and closes a staged file in the background. waitSynced waits for all such syncs.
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

// writeError returns the error for a result file that could not be written. It names the file's final path instead of
// the temporary one.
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

// syncDirs syncs the directories that have new entries, so that these survive a power failure. Windows cannot sync
// directories.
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

// stage writes a file or symbolic link under a temporary name.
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
		s.Source = s.Entry // an earlier delivery has already moved the file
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
	if errors.Is(err, fs.ErrExist) && dir.Remove(name) == nil { // left over from an earlier delivery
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
		err = file.Truncate(s.Size) // the file may end with a hole
	}
	if err != nil {
		return writeError(filepath.Join(f.dir, s.Path), errors.Join(err, file.Close()))
	}
	err = errors.Join(dir.Chtimes(name, time.Time{}, time.Unix(0, s.MTime)), f.setPermissions(d, s, file))
	d.startSync(file, filepath.Join(f.dir, s.Path))
	return err
}
