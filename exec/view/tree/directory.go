package tree

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// A folder is one version of a folder of the home. Versions share the folders in them that are the same. So two versions of a tree differ only
// where their pointers do, and a list that is filled in is filled in for all versions that have the folder.
type dirVersion struct {
	id          uint64 // the same in all versions, until another folder takes the path
	ino, dev    uint64
	generation  int  // the Begin that made this version. Only that one changes it
	ownsEntries bool // no other version has the same array of entries

	isListed  bool // the rest is known, and does not change any more, but for names that are looked up
	isMissing bool // it was missing when the list was asked for
	isPartial bool
	entries   []Entry                // sorted by name
	lookedUp  map[string]*Entry      // of a partial folder, names that are not in entries; nil: there is none
	subdirs   map[string]*dirVersion // the folders in it
}

// get returns the entry of a name, nil if there is none. known is false if only the home can tell.
func (f *dirVersion) get(name string) (e *Entry, known bool) {
	if i, ok := Find(f.entries, name); ok {
		return &f.entries[i], true
	}
	if f.isPartial {
		e, known = f.lookedUp[name]
		return e, known
	}
	return nil, true
}

// names yields the names that are known to be there, or were looked up, in order.
func (f *dirVersion) names() []string {
	all := make([]string, 0, len(f.entries)+len(f.lookedUp))
	for i := range f.entries {
		all = append(all, f.entries[i].Name)
	}
	if len(f.lookedUp) > 0 {
		all = slices.AppendSeq(all, maps.Keys(f.lookedUp))
		slices.Sort(all)
	}
	return all
}

// descendant returns the folder at a path below this one, nil if none is known. The path begins with a slash.
func (f *dirVersion) descendant(path string) *dirVersion {
	for path = strings.Trim(path, "/"); f != nil && path != ""; {
		var name string
		name, path, _ = strings.Cut(path, "/")
		f = f.subdirs[name]
	}
	return f
}

// newDir returns a folder that nothing is known of but its entry.
func (t *Tree) newDir(e *Entry) *dirVersion {
	t.lastDirID++
	return &dirVersion{id: t.lastDirID, ino: e.Ino, dev: e.Dev}
}

// fillListing gives a folder the list that the home returned. was is the former version, or nil.
func (t *Tree) fillListing(f *dirVersion, l Folder, was *dirVersion) {
	f.isListed, f.isMissing, f.isPartial, f.entries, f.ownsEntries = true, l.Missing, l.Partial, normalizeEntries(l.Entries), true
	f.lookedUp, f.subdirs = nil, make(map[string]*dirVersion)
	if was != nil && l.Partial {
		maps.Copy(f.subdirs, was.subdirs) // whether they are still there is asked by name
	}
	for i := range f.entries {
		t.linkSubdir(f, &f.entries[i], was)
	}
}

// linkSubdir makes the folder that an entry of f names: the one that was there, if it still is.
func (t *Tree) linkSubdir(f *dirVersion, e *Entry, was *dirVersion) {
	var old *dirVersion
	if was != nil {
		old = was.subdirs[e.Name]
	}
	if e.Type() != TypeFolder {
		delete(f.subdirs, e.Name)
		return
	}
	switch {
	case old == nil || old.isMissing || old.isListed && (old.ino != e.Ino || old.dev != e.Dev):
		old = t.newDir(e)
	case !old.isListed: // no command has seen what is in it
		old.ino, old.dev = e.Ino, e.Dev
	}
	f.subdirs[e.Name] = old
}

// normalizeEntries returns entries sorted and without names that no folder can have.
func normalizeEntries(all []Entry) []Entry {
	order := func(a, b Entry) int { return cmp.Compare(a.Name, b.Name) }
	valid := func(e Entry) bool {
		return e.Name != "" && e.Name != "." && e.Name != ".." && !strings.ContainsAny(e.Name, "/\x00")
	}
	for i := range all {
		if !valid(all[i]) || i > 0 && all[i-1].Name >= all[i].Name {
			all = slices.DeleteFunc(slices.Clone(all), func(e Entry) bool { return !valid(e) })
			slices.SortStableFunc(all, order)
			return slices.CompactFunc(all, func(a, b Entry) bool { return a.Name == b.Name })
		}
	}
	return all
}
