package carry

import (
	"slices"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
)

// This file has files with several names (hard links) stay what they are, on both sides.

// appendHardLinks adds to the list of a folder which names are those of one file: for each but the first an entry with the mode modeOmitted and the first name as its Link. Peers
// of earlier releases ignore it, and get a file for each name. So do all peers if the list became longer than they read.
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

// resolveHardLinks returns the entries of a list without those that say more of a file. Files have the first of their names as Link instead.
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

// plantedEntry returns the file that was planted with a name, under its first one.
func (b *pooledSandbox) plantedEntry(path string) (view.Entry, bool) {
	e, ok := b.planted[path]
	if first, linked := b.planted[e.Link]; ok && linked && e.Mode.IsRegular() {
		return first, true
	}
	return e, ok
}

// isExtraLink reports whether a result is another name of a file that comes before it.
func (c *fileChange) isExtraLink() bool {
	return c.Mode.IsRegular() && c.Link != "" && c.Link != c.sandboxPath
}

// isFirstLink reports whether other names of the file may follow.
func (c *fileChange) isFirstLink() bool { return c.hasContents() && c.Link != "" }

// markHardLinks says of files that a command left with several names, as resolveHardLinks has them, what view.Change says.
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

// tryLink has a staged file be one that is here: at home, if the command has given that another name, or another staged one; false: it has to be a copy.
func (f *Folder) tryLink(d *delivery, s *stagedFile) bool {
	at := s.firstLink
	if s.From != "" {
		if at = d.stagedBySource[s.From]; at == "" {
			d.stagedBySource[s.From] = s.tempPath
			at = f.linkTarget(d, s)
		}
	}
	if at == "" {
		return false
	}
	_ = f.root.Remove(s.tempPath)
	return f.root.Link(at, s.tempPath) == nil
}

// linkTarget returns the file at home that a staged one is; "": it has to be a copy.
func (f *Folder) linkTarget(d *delivery, s *stagedFile) string {
	at := s.Source.Path
	info, err := f.root.Lstat(at)
	if err != nil || s.Size != s.Source.Size || !f.send.includes(at) || !f.isUnchanged(&s.Source) {
		return "" // copyUnchanged says why
	}
	if file, err := f.openUnchanged(&s.Source); err != nil { // a name gives out the contents
		return ""
	} else {
		file.Close()
	}
	if d.isDeleted[at] && (!d.succeeded || info.Mode().Perm() != s.Mode.Perm() || info.ModTime().UnixNano() != s.MTime) {
		return "" // the former name stays after all, or the file would change before all results are here
	}
	return at
}

// copyStaged copies what is staged under another name, where the file system has no links.
func (f *Folder) copyStaged(w sparseFile, hidden string, size int64) (int64, error) {
	from, err := f.root.Open(hidden)
	if err != nil {
		return 0, err
	}
	defer from.Close()
	return copySparse(w, from, size)
}
