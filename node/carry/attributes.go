package carry

import (
	"bufio"
	"io/fs"
	"os"
	"path"
	"syscall"
	"time"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/carry/internal/replace"
)

// chmodBits returns the bits of a mode that chmod(2) sets. Special ones are those of folders that a group shares: a file with them could run with the rights
// of others.
func chmodBits(m fs.FileMode) fs.FileMode {
	if m.IsDir() {
		return m & (fs.ModePerm | fs.ModeSetgid | fs.ModeSticky)
	}
	return m.Perm()
}

// makeParentWritable lets this user write to the folder of a path, and records the folder's time before the delivery changes it.
func (f *Folder) makeParentWritable(d *delivery, at string) {
	up := path.Dir(at)
	if _, known := d.savedDirTimes[up]; known {
		return
	}
	info, err := f.root.Lstat(up)
	if err != nil || !info.IsDir() {
		return
	}
	d.savedDirTimes[up] = info.ModTime()
	if info.Mode()&0o700 != 0o700 && f.root.Chmod(up, chmodBits(info.Mode())|0o700) == nil {
		d.savedDirModes[up] = chmodBits(info.Mode())
	}
}

// restoreDirModes ends what unlock has begun.
func (f *Folder) restoreDirModes(d *delivery) {
	for path, mode := range d.savedDirModes {
		_ = f.root.Chmod(path, mode)
	}
	clear(d.savedDirModes)
}

// changesMode reports whether a command has left a file with other permissions than it has seen.
func (c *fileChange) changesMode() bool { return chmodBits(c.Mode) != chmodBits(c.Was.Mode) }

// writtenInPlace reports whether a command has written into the file that is at home, as far as that is known. If the file was
// not sent, the command cannot have removed it first.
func (s *stagedFile) writtenInPlace() bool {
	return s.old != nil && s.old.Mode().IsRegular() && s.hasContents() && (!s.Fresh || s.Was.Path == "")
}

// planPermissions decides which permissions and attributes a staged regular file gets in the directory dir.
func (f *Folder) planPermissions(d *delivery, s *stagedFile, dir string) {
	s.perm = s.Mode.Perm()
	if d.intoSnapshot || s.onlyForLinks || !s.hasContents() || s.appends && s.old != nil {
		return
	}
	doubt := func(why error) {
		if !f.isCache(s.Path) {
			d.noteConflict(s.Path, why)
		}
		if d.afterConflict && s.old != nil {
			s.cannotReplace = why
		}
	}
	inherited := d.tx.Inherited(dir)
	if !s.writtenInPlace() {
		sure := false
		if s.perm, sure = inherited.NewPerm(s.Mode, s.Retouched); !sure && !d.mayGuess {
			doubt(errPermissions)
		}
	}
	if s.old == nil || !s.old.Mode().IsRegular() {
		return
	}
	attributes := d.tx.Attributes(s.Path, s.old)
	if !s.writtenInPlace() {
		// Tools such as sed -i copy the attributes to their new file, and others do not. The better guess is to keep
		// them, because the mask of a lost ACL would become the rights of the group.
		if !attributes.AreInherited(inherited, false) {
			if attributes.Copyable(inherited) {
				s.attributes = &attributes
			}
			if !d.mayGuess {
				doubt(errAttributes)
			}
		}
		return
	}
	if s.attributes = &attributes; !attributes.Copyable(inherited) {
		s.attributes, s.cannotReplace = nil, errForeignOwner
	}
	switch {
	case s.Was.Path == "" && !s.Retouched, s.Was.Path != "" && !s.changesMode():
		s.perm = s.old.Mode().Perm()
	case s.Was.Path != "" && s.old.Mode().Perm() != s.Was.Mode.Perm():
		doubt(replace.ErrChanged)
	}
	if replace.Links(s.old) > 1 && s.Link == "" && f.isMachineRoot { // in directory mode, the other names may be outside
		doubt(errLinked)
	}
}

// setPermissions gives a staged file its attributes and permissions. Until then, only its owner may read it.
func (f *Folder) setPermissions(d *delivery, s *stagedFile, file *os.File) error {
	if s.From != "" && !d.intoSnapshot { // a copy of a renamed file
		if info, err := d.tx.Lstat(s.Source.Path); err == nil {
			s.attributes = new(d.tx.Attributes(s.Source.Path, info))
		}
	}
	if s.attributes != nil && s.attributes.CopyTo(file) != nil {
		s.cannotReplace = errForeignOwner
	}
	return file.Chmod(s.perm)
}

// finishDir gives a folder its permissions and its time when everything is in it: it may be read-only.
func (f *Folder) finishDir(d *delivery, c *fileChange) error {
	if c.Op == 0 {
		return nil
	}
	info, err := f.root.Lstat(c.Path)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return &fs.PathError{Op: "mkdir", Path: c.Path, Err: syscall.ENOTDIR}
	}
	has, mode, made := chmodBits(info.Mode()), chmodBits(c.Mode), d.newDirs[c.Path]
	// The times of other folders follow the changes. Earlier releases send only those that a command has set back.
	if at := time.Unix(0, c.MTime); made || at.Before(f.since) && c.MTime != c.Was.MTime {
		if err := f.root.Chtimes(c.Path, time.Time{}, at); err != nil {
			return err
		}
	}
	switch {
	case d.intoSnapshot:
	case made && !c.Retouched: // the node may not have known that the parent passes on its setgid bit
		mode |= has & fs.ModeSetgid
	case !made && c.Was.Mode.IsDir(): // the node may not have seen all bits, so only those that the command has changed are set
		changed := mode ^ chmodBits(c.Was.Mode)
		if changed.Perm() != 0 {
			changed |= fs.ModePerm
		}
		mode = has&^changed | mode&changed
	}
	if mode == has { // chmod(2) would clear the setgid bit of a group that the user is not in
		return nil
	}
	return f.root.Chmod(c.Path, mode)
}

// applyAttributes applies a change of a file's permissions or time.
func (f *Folder) applyAttributes(d *delivery, c *fileChange) error {
	info, err := d.tx.Lstat(c.Path)
	if err != nil || !f.isUnchanged(&c.Was) && !matchesEntry(info, &c.Entry) { // another name of the file may have got the time already
		if d.atomic && c.Was.Path != "" && !f.isCache(c.Path) {
			return withPath(c.Path, replace.ErrChanged)
		}
		return nil
	}
	if !info.Mode().IsRegular() {
		return nil
	}
	mode, mtime := info.Mode(), time.Time{}
	if c.changesMode() {
		mode = chmodBits(c.Mode)
	}
	if c.MTime != c.Was.MTime {
		mtime = time.Unix(0, c.MTime)
	}
	return withPath(c.Path, d.tx.Touch(c.Path, info, mode, mtime))
}

// applyTimes reads the times of directories and links that follow the changes, and sets them where that is allowed. Without them a
// directory would be newer than a stamp file that the command has written last. A directory that others have changed
// later than the command keeps its time.
func (f *Folder) applyTimes(r *bufio.Reader, d *delivery) {
	atHome := f.resultFilter()
	for {
		c, err := readResult(r)
		if err != nil || c.Op != view.Attributes {
			return
		}
		if !atHome(&c) || !f.isUnchanged(&c.Was) {
			continue
		}
		if c.Was.Mode.Type() == fs.ModeSymlink {
			d.tx.SetLinkTime(c.Path, time.Unix(0, c.MTime))
		}
		info, err := f.root.Lstat(c.Path)
		if err != nil || !info.IsDir() {
			continue
		}
		before, known := d.savedDirTimes[c.Path]
		if !known {
			before = info.ModTime()
		}
		if before.UnixNano() == c.Was.MTime || before.UnixNano() < c.MTime {
			_ = f.root.Chtimes(c.Path, time.Time{}, time.Unix(0, c.MTime))
		}
	}
}

// restoreDirTimes gives the directories in which a delivery has staged files their earlier times. Otherwise make could
// take them for up to date when the command runs again.
func (f *Folder) restoreDirTimes(d *delivery) {
	for dir, before := range d.savedDirTimes {
		_ = f.root.Chtimes(dir, time.Time{}, before)
	}
}
