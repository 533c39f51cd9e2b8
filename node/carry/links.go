package carry

import (
	"io/fs"
	"slices"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/carry/internal/replace"
	"github.com/filchsched/filch/node/store"
)

// This file preserves hard links, both in the files that are sent to a peer and in the results.

// appendHardLinks adds to a listing which paths are hard links to the same file. Every path but the first gets an extra
// entry with modeOmitted, and with the first path as its Link. Peers of earlier releases ignore these entries, and
// create a separate file for each path. The entries are left out if the listing would exceed maxEntries.
func appendHardLinks(all []view.Entry, names map[store.Inode][]string) []view.Entry {
	more := 0
	for _, paths := range names {
		more += len(paths) - 1
	}
	if len(all)+more > maxEntries {
		return all
	}
	for _, paths := range names {
		slices.Sort(paths)
		for _, path := range paths[1:] {
			all = append(all, view.Entry{Path: path, Mode: modeOmitted, Link: paths[0]})
		}
	}
	return all
}

// resolveHardLinks returns a copy of list without the extra entries that describe hard links and holes. Instead, each
// further hard link has the file's first path as its Link.
func resolveHardLinks(list []view.Entry) []view.Entry {
	first := make(map[string]string)
	all := slices.DeleteFunc(slices.Clone(list), func(e view.Entry) bool {
		if e.Mode == modeOmitted && e.Link != "" {
			first[e.Path] = e.Link
		}
		return e.Mode == modeOmitted && (e.Link != "" || e.Size > 0)
	})
	for i := range all {
		if e := &all[i]; e.Mode.IsRegular() {
			e.Link = first[e.Path]
		}
	}
	return all
}

// entryAt returns the entry of a path in the sandbox. For a hard link, it returns the entry of the first path.
func (b *pooledSandbox) entryAt(path string) (view.Entry, bool) {
	e, ok := b.filesByPath[path]
	if first, linked := b.filesByPath[e.Link]; ok && linked && e.Mode.IsRegular() {
		return first, true
	}
	return e, ok
}

// hasUnsentLinks reports whether a file has hard links that a command in directory mode cannot have seen, because they
// are outside the carried directory or are not sent. The carried directory is walked at most once for the results of
// each command.
func (f *Folder) hasUnsentLinks(d *delivery, info fs.FileInfo) bool {
	inode, several := store.HasNames(info)
	if !several || f.isMachineRoot || !info.Mode().IsRegular() {
		return false
	}
	if d.sentPathsByInode == nil {
		l, err := f.walk()
		if err != nil {
			return true
		}
		d.sentPathsByInode = l.namesByInode
	}
	return len(d.sentPathsByInode[inode]) < replace.Links(info)
}

// isExtraLink reports whether a change is a further hard link to a file that occurs earlier in the results.
func (c *fileChange) isExtraLink() bool {
	return c.Mode.IsRegular() && c.Link != "" && c.Link != c.sandboxPath
}

// isFirstLink reports whether a change carries the contents of a file to which further hard links may follow.
func (c *fileChange) isFirstLink() bool { return c.hasContents() && c.Link != "" }

// markHardLinks converts the Link fields of regular files from the convention of resolveHardLinks to that of
// view.Change. There, Link names the path that carries the contents, and From names a file that the home already has.
func markHardLinks(changes []view.Change) {
	first := make(map[string]*view.Change)
	for i := range changes {
		c := &changes[i]
		switch {
		case !c.Mode.IsRegular():
		case c.Op == view.Attributes:
			c.Link = ""
		case c.Link == "":
			first[c.Path] = c
		case first[c.Link] != nil:
			first[c.Link].Link = c.Link
		default:
			c.From, c.Link = c.Link, ""
		}
	}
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
	_ = f.root.Remove(s.tempPath)
	return f.root.Link(at, s.tempPath) == nil
}

// linkTarget returns the file at home to which the result file s can be hard-linked, or "" if it has to be a copy.
func (f *Folder) linkTarget(d *delivery, s *stagedFile) string {
	at := s.Source.Path
	info, err := f.root.Lstat(at)
	if err != nil || s.Size != s.Source.Size || !f.send.includes(at) || !f.isUnchanged(&s.Source) {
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
func (f *Folder) copyStaged(w sparseFile, hidden string, size int64) (int64, error) {
	from, err := f.root.Open(hidden)
	if err != nil {
		return 0, err
	}
	defer from.Close()
	return copySparse(w, from, size)
}
