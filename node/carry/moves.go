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

// planFolder decides how a folder of a result comes into being. New folders are made only when all files are staged and
// checked, so that other processes do not start to use a folder that is then taken back.
func (f *Folder) planFolder(d *delivery, c *result) error {
	if err := f.reach(d, c.Path); err != nil {
		return err
	}
	info, err := d.lstat(c.Path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if c.Was.Path != "" && !f.isCache(c.Path) {
			d.object(c.Path, errRemoved)
		}
	case err != nil:
		return err
	case info.IsDir() || !f.isTop && !f.isStill(&c.Was) && d.isDir(c.Path):
		if !c.Was.Mode.IsDir() && !d.wins || !info.IsDir() { // another command has made it, too
			c.Op = 0
		} else if !d.verbatim && !d.tx.Attributes(c.Path, info).Owned() {
			d.object(c.Path, errForeign)
		}
		return nil
	case !f.isStill(&c.Was):
		d.object(c.Path, replace.ErrChanged)
		return nil
	case info.Mode().IsRegular() || d.dry:
		d.gone[c.Path], d.displaced[c.Path] = true, info // it stays for now: the command may have moved it into the folder
	default: // paths that follow must not lead through the link
		if err := f.remove(d, c.Path, info); err != nil {
			return err
		}
	}
	d.turned[c.Path] = true
	if !d.verbatim {
		perm, sure := d.tx.Inherited(d.above(c.Path)).NewPerm(c.Mode, c.Retouched)
		if c.Mode = c.Mode&^fs.ModePerm | perm; !sure && !d.guesses && !f.isCache(c.Path) {
			d.object(c.Path, errPermissions)
		}
	}
	return nil
}

// reach prepares the directory in which a path is staged. Directories that are missing above the path are made later.
func (f *Folder) reach(d *delivery, at string) error {
	for up := d.above(at); ; up = path.Dir(up) {
		f.unlock(d, path.Join(up, "x"))
		if _, err := d.tx.Dir(up); !errors.Is(err, fs.ErrNotExist) || up == "." {
			return err
		}
		// If the directory comes back and the command had made it, it would be among the changes.
		if d.turned[up] = true; f.fetch.travels(up) && f.send.travels(up) && !f.isCache(up) {
			d.object(up, errRemoved)
		}
	}
}

// makeWay removes what is in the way of new files and folders, and makes the folders.
func (f *Folder) makeWay(d *delivery, t *Taken) error {
	if err := f.delete(d, t, true); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(d.turned)) {
		if info := d.displaced[name]; info != nil {
			if err := f.remove(d, name, info); err != nil {
				return about(name, err)
			}
		}
		if err := d.tx.Mkdir(name); errors.Is(err, fs.ErrExist) && d.isDir(name) {
			d.turned[name] = false // another process was faster
		} else if err != nil {
			return about(name, err)
		}
		d.unsynced[path.Dir(name)] = true
	}
	return nil
}

// delete deletes what the command has deleted, if it succeeded, once: what is in the way of new files, or the rest.
func (f *Folder) delete(d *delivery, t *Taken, inTheWay bool) error {
	for i := range d.deleted {
		c := &d.deleted[i]
		if !d.succeeded || d.isInTheWay(c.Path) != inTheWay {
			continue
		}
		f.unlock(d, c.Path)
		info, err := d.tx.Lstat(c.Path)
		switch {
		case err != nil || !c.wins && !f.isStill(&c.Was):
			err = replace.ErrChanged
		case !info.IsDir():
			if err = f.remove(d, c.Path, info); err == nil {
				t.Old = append(t.Old, c.Path)
			}
		default:
			if err = d.tx.Rmdir(c.Path); err == nil {
				delete(d.locked, c.Path)
			} else if errors.Is(err, fs.ErrExist) { // it is not empty, and stays if that is as it should be
				err = f.checkEmptied(d, c.Path)
			}
		}
		if err == nil {
			t.Changed++
		} else if d.atomic && c.Was.Path != "" && !f.isCache(c.Path) {
			return about(c.Path, err)
		}
	}
	return nil
}

// remove removes a file or link. Until the delivery ends, it has a temporary name in a directory that stays.
func (f *Folder) remove(d *delivery, name string, seen fs.FileInfo) error {
	up := path.Dir(name)
	for d.atomic && up != "." && (d.gone[up] || d.comes[strings.ToLower(up)]) {
		up = path.Dir(up)
	}
	f.unlock(d, path.Join(up, "x"))
	defer d.stepDone()
	return d.tx.Remove(name, f.temporaryIn(d, up), seen, d.use(false))
}

// isInTheWay reports whether a file comes in place of a folder that this path is in, or under a name that the file system may take for this one.
func (d *delivery) isInTheWay(at string) bool {
	if runtime.GOOS == "darwin" || runtime.GOOS == "windows" {
		return true
	}
	for at = strings.ToLower(at); at != "." && at != "/"; at = path.Dir(at) {
		if d.comes[at] {
			return true
		}
	}
	return false
}

// turn is when a file is placed: first what the command has moved to a new name, since a new file may come under the former one (mv log log.1; echo >log); last what
// it has appended, so that readers of a log see no lines that go again because something else has failed.
func (s *staged) turn() int {
	switch {
	case s.appends:
		return 2
	case s.From != "" && s.Was.Path == "":
		return 0
	}
	return 1
}

// isNew reports whether a path is in a folder that does not exist yet.
func (d *delivery) isNew(at string) bool { return d.above(at) != path.Dir(at) }

// lstat describes the file at a path. There is none in a folder that does not exist yet.
func (d *delivery) lstat(at string) (fs.FileInfo, error) {
	if d.isNew(at) {
		return nil, fs.ErrNotExist
	}
	return d.tx.Lstat(at)
}

func (d *delivery) isDir(at string) bool {
	_, err := d.tx.Dir(at)
	return err == nil
}

// above returns the folder in which a file is staged: its own, or the nearest one that exists already.
func (d *delivery) above(at string) string {
	up := path.Dir(at)
	if len(d.turned) > 0 {
		for dir := up; dir != "." && dir != "/"; dir = path.Dir(dir) {
			if d.turned[dir] {
				up = path.Dir(dir)
			}
		}
	}
	return up
}
