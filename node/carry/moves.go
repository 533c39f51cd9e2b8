package carry

import (
	"path"
	"runtime"
	"slices"
	"strings"
)

// This file has files that a command has moved keep one of their names, the former or the new one, while a result is placed: the home may be killed, and a try may fail. So what
// the command has deleted goes when the new files are there, unless it is in their way.

// makeWay removes what is in the way of new files and folders, and makes the folders.
func (f *Folder) makeWay(d *delivery, t *Taken) error {
	f.delete(d, t, true)
	for i := range d.folders {
		if c := &d.folders[i]; d.turned[c.Path] {
			if err := f.takeFolder(c); err != nil {
				return err
			}
		}
	}
	return nil
}

// delete deletes what the command has deleted, if it succeeded, once: what is in the way of new files, or the rest.
func (f *Folder) delete(d *delivery, t *Taken, inTheWay bool) {
	d.deleted = slices.DeleteFunc(d.deleted, func(c result) bool {
		if d.isInTheWay(c.Path) != inTheWay {
			return false
		}
		if d.succeeded && (c.wins || f.isStill(&c.Was)) {
			f.unlock(d, c.Path)
			_ = f.root.Remove(c.Path) // a folder in which something is left stays
			if t.Changed++; !c.Mode.IsDir() {
				t.Old = append(t.Old, c.Path)
			}
		}
		return true
	})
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

// turns reports whether a folder comes in place of a file, or in such a folder. Then the file stays until all is staged: the command may have moved it into the folder.
func (f *Folder) turns(d *delivery, c *result) bool {
	info, err := f.root.Lstat(c.Path)
	if err == nil && info.Mode().IsRegular() && f.isStill(&c.Was) {
		d.gone[c.Path], d.turned[c.Path] = true, true
	} else if d.above(c.Path) != path.Dir(c.Path) {
		d.turned[c.Path] = true
	}
	return d.turned[c.Path]
}

// above returns the folder in which a file is staged: its own, or the one above a file that becomes a folder.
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
