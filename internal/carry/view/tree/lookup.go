package tree

import (
	"path"
	"slices"
)

// A Question asks the home node for a directory listing or for a single entry.
type Question struct {
	Path   string
	Name   bool // true for a lookup of Path, false for a listing of it
	folder *dirVersion
}

// Listed stores the answer to a question about a directory listing.
func (t *Tree) Listed(q *Question, l Folder) {
	if !q.folder.isListed { // a reported change may have supplied the listing in the meantime
		t.fillFirstListing(q.folder, q.Path, l)
		t.pendingDirAttrs[q.Path] = l.Own
	}
}

// Looked stores the answer to a question about a single entry. e is nil if the path does not exist. changedAt is the time
// at which the entry was last changed or was removed, or 0 if that is unknown.
func (t *Tree) Looked(q *Question, e *Entry, changedAt int64) {
	name := path.Base(q.Path)
	if _, known := q.folder.get(name); known {
		return
	}
	if e != nil {
		one := *e
		one.Name = name
		e = &one
	}
	if e != nil {
		t.updateSubdir(q.folder, e, q.folder)
	}
	q.folder.recordLookup(name, e, q.folder.subdirs[name])
	t.noteLateLookup(q.Path, changedAt)
}

// recordLookup stores the result of a lookup in a directory that the home node does not list completely.
func (f *dirVersion) recordLookup(name string, e *Entry, sub *dirVersion) {
	if f.lookedUp == nil {
		f.lookedUp = make(map[string]*Entry)
	}
	f.lookedUp[name] = e
	if e == nil || sub == nil {
		delete(f.subdirs, name)
	} else {
		f.subdirs[name] = sub
	}
}

// listQuestion returns the question that asks for the listing of f, or nil if f is already listed.
func listQuestion(f *dirVersion, dir string) *Question {
	if f.isListed {
		return nil
	}
	return &Question{Path: dir, folder: f}
}

// findEntry returns the entry with a name in the listed directory f, or nil if there is none. A lookup in the newest
// version of the directory applies to the older versions too, so that they share the same subdirectories.
func (t *Tree) findEntry(f *dirVersion, dir, name string) (*Entry, *Question) {
	e, known := f.get(name)
	if known {
		return e, nil
	}
	now := t.currentRoot.descendant(dir)
	if now == nil || !now.isListed {
		now = f
	}
	if e, known = now.get(name); !known {
		return nil, &Question{Path: path.Join(dir, name), Name: true, folder: now}
	}
	f.recordLookup(name, e, now.subdirs[name])
	if e != nil {
		t.noteLateLookup(path.Join(dir, name), e.CTime)
	}
	return e, nil
}

// layerEntry returns the entry that the layer l shows for a name in the directory f, or nil. A layer of changes (delta)
// shows only entries that differ from its base, and a marker (whiteout) for each deleted entry.
func (t *Tree) layerEntry(l *layer, dir string, f *dirVersion, name string) (*Entry, *Question) {
	e, q := t.findEntry(f, dir, name)
	if l.baseLayer == nil || q != nil {
		return e, q
	}
	below := l.baseLayer.root.descendant(dir)
	if below == nil {
		return e, nil
	}
	b, q := t.findEntry(below, dir, name)
	switch {
	case q != nil:
		return nil, q
	case e == nil && b == nil:
		return nil, nil
	case e == nil:
		return &whiteout, nil
	case b != nil && *e == *b && f.subdirs[name] == below.subdirs[name]:
		return nil, nil
	}
	return e, nil
}

// listedDirOfNode returns the directory with a FUSE node ID, along with its layer and path. It returns a question if this
// directory, or its counterpart in the base layer, is not listed yet.
func (t *Tree) listedDirOfNode(id uint64) (l *layer, dir string, f *dirVersion, q *Question) {
	l, dir, f = t.dirOfNode(id)
	if f == nil {
		return nil, "", nil, nil
	}
	if q = listQuestion(f, dir); q == nil && l.baseLayer != nil {
		if below := l.baseLayer.root.descendant(dir); below != nil {
			q = listQuestion(below, dir)
		}
	}
	return l, dir, f, q
}

// Lookup returns the FUSE node for a name in the directory parent, or nil if there is none. It counts one kernel
// reference to the node, which Forget releases.
func (t *Tree) Lookup(parent uint64, name string) (*Node, *Question) {
	if parent == RootNode {
		if l := t.layers[name]; l != nil {
			return t.acquireNode(nodeKey{layer: l, path: "/", dirID: l.root.id}, rootEntry), nil
		}
		return nil, nil
	}
	l, dir, f, q := t.listedDirOfNode(parent)
	if f == nil || q != nil {
		return nil, q
	}
	e, q := t.layerEntry(l, dir, f, name)
	switch {
	case e == nil || q != nil:
		return nil, q
	case e == &whiteout:
		return &Node{whiteoutNode, "", e}, nil
	}
	k := nodeKey{path: path.Join(dir, name)}
	if sub := f.subdirs[name]; sub != nil {
		k.layer, k.dirID = l, sub.id
	} else {
		k.ino, k.dev, k.ctime, k.size = e.Ino, e.Dev, e.CTime, e.Size
	}
	return t.acquireNode(k, e), nil
}

// List returns the entries of the directory with a FUSE node ID, sorted by name. partial is true if the home node does
// not list all names.
func (t *Tree) List(id uint64) (all []Entry, partial bool, q *Question) {
	l, dir, f, q := t.listedDirOfNode(id)
	if f == nil || q != nil {
		return nil, false, q
	}
	if l.baseLayer == nil {
		return f.entries, f.isPartial, nil
	}
	below := l.baseLayer.root.descendant(dir)
	if below == f {
		return nil, f.isPartial, nil
	}
	names := f.names()
	if below != nil {
		partial = below.isPartial
		names = append(names, below.names()...)
		slices.Sort(names)
		names = slices.Compact(names)
	}
	for _, name := range names {
		e, q := t.layerEntry(l, dir, f, name)
		if q != nil {
			return nil, false, q
		}
		if e != nil {
			one := *e
			one.Name = name
			all = append(all, one)
		}
	}
	return all, partial || f.isPartial, nil
}

// Find returns the entry that a command saw at a path, or nil if the path did not exist.
func (t *Tree) Find(m *Moment, p string) (*Entry, *Question) {
	e, _, q := t.walk(m, path.Clean(p))
	return e, q
}

// Names returns the sorted names that a command may have seen in a directory: the listed names and the names that were
// looked up. Use Find to learn which of them existed.
func (t *Tree) Names(m *Moment, p string) ([]string, *Question) {
	p = path.Clean(p)
	_, f, q := t.walk(m, p)
	if f == nil || q != nil {
		return nil, q
	}
	if q = listQuestion(f, p); q != nil {
		return nil, q
	}
	return f.names(), nil
}

// walk returns the entry at a path and, if it is a directory, its version in the snapshot m.
func (t *Tree) walk(m *Moment, p string) (*Entry, *dirVersion, *Question) {
	if p == "/" {
		return rootEntry, m.root(), nil
	}
	dir, name := path.Dir(p), path.Base(p)
	_, f, q := t.walk(m, dir)
	if f != nil && q == nil {
		q = listQuestion(f, dir)
	}
	if f == nil || q != nil {
		return nil, nil, q
	}
	e, q := t.findEntry(f, dir, name)
	if e == nil || q != nil {
		return nil, nil, q
	}
	return e, f.subdirs[name], nil
}

func (m *Moment) root() *dirVersion {
	if m.delta != nil {
		return m.delta.root
	}
	return m.base.root
}
