package carry

import (
	"errors"
	"io/fs"
	"maps"
	"path"
	"runtime"
	"slices"
	"strings"

	"github.com/filchsched/filch/node/carry/internal/replace"
)

// This file has files that a command has moved keep one of their names, the former or the new one, while a result is placed: the home may be killed, and a try may fail. So what
// the command has deleted goes when the new files are there, unless it is in their way.

// planDir decides how a folder of a result comes into being. New folders are made only when all files are staged and
// checked, so that other processes do not start to use a folder that is then taken back.
func (f *Folder) planDir(d *delivery, c *fileChange) error {
	if err := f.prepareStagingDir(d, c.Path); err != nil {
		return err
	}
	info, err := d.lstat(c.Path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if c.Was.Path != "" && !f.isCache(c.Path) {
			d.noteConflict(c.Path, errRemoved)
		}
	case err != nil:
		return err
	case info.IsDir() || !f.isMachineRoot && !f.isUnchanged(&c.Was) && d.isDir(c.Path):
		if !c.Was.Mode.IsDir() && !d.overrides || !info.IsDir() { // another command has made it, too
			c.Op = 0
		} else if !d.intoSnapshot && !d.tx.Attributes(c.Path, info).Owned() {
			d.noteConflict(c.Path, errForeignOwner)
		}
		return nil
	case !f.isUnchanged(&c.Was):
		d.noteConflict(c.Path, replace.ErrChanged)
		return nil
	case info.Mode().IsRegular() || d.dryRun:
		d.isDeleted[c.Path], d.displaced[c.Path] = true, info // it stays for now: the command may have moved it into the folder
	default: // paths that follow must not lead through the link
		if err := f.removeFile(d, c.Path, info); err != nil {
			return err
		}
	}
	d.newDirs[c.Path] = true
	if !d.intoSnapshot {
		perm, sure := d.tx.Inherited(d.stagingDir(c.Path)).NewPerm(c.Mode, c.Retouched)
		if c.Mode = c.Mode&^fs.ModePerm | perm; !sure && !d.mayGuess && !f.isCache(c.Path) {
			d.noteConflict(c.Path, errPermissions)
		}
	}
	return nil
}

// prepareStagingDir prepares the directory in which a path is staged. Directories that are missing above the path are made later.
func (f *Folder) prepareStagingDir(d *delivery, at string) error {
	for up := d.stagingDir(at); ; up = path.Dir(up) {
		f.makeParentWritable(d, path.Join(up, "x"))
		if _, err := d.tx.Dir(up); !errors.Is(err, fs.ErrNotExist) || up == "." {
			return err
		}
		// If the directory comes back and the command had made it, it would be among the changes.
		if d.newDirs[up] = true; f.fetch.includes(up) && f.send.includes(up) && !f.isCache(up) {
			d.noteConflict(up, errRemoved)
		}
	}
}

// prepareDirs removes what is in the way of new files and folders, and makes the folders.
func (f *Folder) prepareDirs(d *delivery, t *Taken) error {
	if err := f.applyDeletions(d, t, true); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(d.newDirs)) {
		if info := d.displaced[name]; info != nil {
			if err := f.removeFile(d, name, info); err != nil {
				return withPath(name, err)
			}
		}
		if err := d.tx.Mkdir(name); errors.Is(err, fs.ErrExist) && d.isDir(name) {
			d.newDirs[name] = false // another process was faster
		} else if err != nil {
			return withPath(name, err)
		}
		d.unsyncedDirs[path.Dir(name)] = true
	}
	return nil
}

// applyDeletions deletes what the command has deleted, if it succeeded, once: what is in the way of new files, or the rest.
func (f *Folder) applyDeletions(d *delivery, t *Taken, inTheWay bool) error {
	for i := range d.deleted {
		c := &d.deleted[i]
		if !d.succeeded || d.isInTheWay(c.Path) != inTheWay {
			continue
		}
		f.makeParentWritable(d, c.Path)
		info, err := d.tx.Lstat(c.Path)
		switch {
		case err != nil || !c.overrides && !f.isUnchanged(&c.Was):
			err = replace.ErrChanged
		case !info.IsDir():
			if err = f.removeFile(d, c.Path, info); err == nil {
				t.Old = append(t.Old, c.Path)
			}
		default:
			if err = d.tx.Rmdir(c.Path); err == nil {
				delete(d.savedDirModes, c.Path)
			} else if errors.Is(err, fs.ErrExist) { // it is not empty, and stays if that is as it should be
				err = f.checkEmptied(d, c.Path)
			}
		}
		if err == nil {
			t.Changed++
		} else if d.atomic && c.Was.Path != "" && !f.isCache(c.Path) {
			return withPath(c.Path, err)
		}
	}
	return nil
}

// removeFile removes a file or link. Until the delivery ends, it has a temporary name in a directory that stays.
func (f *Folder) removeFile(d *delivery, name string, seen fs.FileInfo) error {
	up := path.Dir(name)
	for d.atomic && up != "." && (d.isDeleted[up] || d.incoming[strings.ToLower(up)]) {
		up = path.Dir(up)
	}
	f.makeParentWritable(d, path.Join(up, "x"))
	defer d.stepDone()
	return d.tx.Remove(name, f.newTempPath(d, up), seen, d.blockingUse(false))
}

// isInTheWay reports whether a file comes in place of a folder that this path is in, or under a name that the file system may take for this one.
func (d *delivery) isInTheWay(at string) bool {
	if runtime.GOOS == "darwin" || runtime.GOOS == "windows" {
		return true
	}
	for at = strings.ToLower(at); at != "." && at != "/"; at = path.Dir(at) {
		if d.incoming[at] {
			return true
		}
	}
	return false
}

// placementOrder is when a file is placed: first what the command has moved to a new name, since a new file may come under the former one (mv log log.1; echo >log); last what
// it has appended, so that readers of a log see no lines that go again because something else has failed.
func (s *stagedFile) placementOrder() int {
	switch {
	case s.appends:
		return 2
	case s.From != "" && s.Was.Path == "":
		return 0
	}
	return 1
}

// isInNewDir reports whether a path is in a folder that does not exist yet.
func (d *delivery) isInNewDir(at string) bool { return d.stagingDir(at) != path.Dir(at) }

// lstat describes the file at a path. There is none in a folder that does not exist yet.
func (d *delivery) lstat(at string) (fs.FileInfo, error) {
	if d.isInNewDir(at) {
		return nil, fs.ErrNotExist
	}
	return d.tx.Lstat(at)
}

func (d *delivery) isDir(at string) bool {
	_, err := d.tx.Dir(at)
	return err == nil
}

// stagingDir returns the folder in which a file is staged: its own, or the nearest one that exists already.
func (d *delivery) stagingDir(at string) string {
	up := path.Dir(at)
	if len(d.newDirs) > 0 {
		for dir := up; dir != "." && dir != "/"; dir = path.Dir(dir) {
			if d.newDirs[dir] {
				up = path.Dir(dir)
			}
		}
	}
	return up
}
