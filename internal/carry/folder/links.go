package folder

import (
	"errors"
	"io/fs"

	"github.com/filchsched/filch/internal/blob/store"
	"github.com/filchsched/filch/internal/carry/replace"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file preserves hard links, both in the files that are sent to a peer and in the results.

// hasUnsentLinks reports whether a file has hard links that a command in directory mode cannot have seen, because they
// are outside the carried directory or are not sent. The carried directory is walked at most once for the results of
// each command.
func (f *Folder) hasUnsentLinks(d *delivery, info fs.FileInfo) bool {
	inode, several := store.HasNames(info)
	if !several || f.isMachineRoot || !info.Mode().IsRegular() {
		return false
	}
	if d.sentPathsByInode == nil {
		namesByInode, err := f.files().HardLinks()
		if err != nil {
			return true
		}
		d.sentPathsByInode = namesByInode
	}
	return len(d.sentPathsByInode[inode]) < replace.Links(info)
}

// tryLink creates a result file, under its temporary name, as a hard link: either to a file at home that the command
// has renamed or linked, or to another result file. It returns false if the contents have to be copied instead.
func (f *Folder) tryLink(d *delivery, s *stagedFile) bool {
	at := s.firstLink
	if s.From != "" {
		if at = d.tempPathByOldPath[s.From]; at == "" {
			d.tempPathByOldPath[s.From] = s.tempPath
			at = f.linkTarget(d, s)
		}
	}
	if at == "" {
		return false
	}
	err := f.root.Link(at, s.tempPath)
	if errors.Is(err, fs.ErrExist) && f.root.Remove(s.tempPath) == nil { // an earlier attempt has left this name behind
		err = f.root.Link(at, s.tempPath)
	}
	return err == nil
}

// linkTarget returns the file at home to which the result file s can be hard-linked, or "" if it has to be a copy.
func (f *Folder) linkTarget(d *delivery, s *stagedFile) string {
	at := s.Source.Path
	info, err := f.root.Lstat(at)
	if err != nil || s.Size != s.Source.Size || !f.send.Includes(at) || !f.files().IsUnchanged(&s.Source) {
		return "" // copyIfUnchanged reports the error
	}
	if file, err := f.openIfUnchanged(&s.Source); err != nil { // a link must not expose a file that peers may not read
		return ""
	} else {
		file.Close()
	}
	if d.isDeleted[at] && (!d.policy.Succeeded || info.Mode().Perm() != s.Mode.Perm() || info.ModTime().UnixNano() != s.MTime) {
		return "" // the old name may not be deleted after all, or the file would change before the commit
	}
	return at
}

// copyStaged copies a result file from its temporary name to w. It is the fallback for file systems without hard links.
func (f *Folder) copyStaged(w wire.SparseFile, hidden string, size int64) (int64, error) {
	from, err := f.root.Open(hidden)
	if err != nil {
		return 0, err
	}
	defer from.Close()
	return copySparse(w, from, size)
}
