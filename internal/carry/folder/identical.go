package folder

import (
	"io"

	"github.com/filchsched/filch/internal/carry/replace"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file accepts a result file that another process has written too, if the bytes are the same. Had the command run just
// before that process, the outcome would be the same, provided that it did not depend on the file (view.Change.Overwrites).

// mayBeRedundant reports whether a change conflicts with the file at home, unless that file has the same contents.
func (f *Folder) mayBeRedundant(d *delivery, c *wire.FileChange) bool {
	if !d.isAtomic() || !c.Overwrites || !bringsWholeFile(c) || c.Link != "" {
		return false
	}
	if !f.mayConflict(&stagedFile{FileChange: *c}) || f.mayReplace(c) {
		return false
	}
	info, err := d.lstat(c.Path)
	if err != nil || !info.Mode().IsRegular() || info.Size() != c.Size {
		return false
	}
	keepsMode := c.Was.Path != "" && !c.ChangesMode() || c.Was.Path == "" && !c.Retouched
	return keepsMode || info.Mode().Perm() == c.Mode.Perm()
}

// dropIfRedundant reads the contents of a change for which mayBeRedundant is true, and records a conflict if they differ from
// those at home. The change is not applied in either case.
func (f *Folder) dropIfRedundant(d *delivery, c *wire.FileChange, contents io.Reader) {
	if !f.fileMatches(c.Path, contents) {
		d.noteConflict(c.Path, replace.ErrChanged)
	}
}
