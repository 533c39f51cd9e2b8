package tree

import "path"

// A Difference is a name that has changed on the home node since a Moment began.
type Difference struct {
	Path     string
	Was, Now *Entry // nil if the name did not exist, or does not exist any more
	// Dirs holds the FUSE nodes of the name's directory in the Moment's layers, as far as the kernel knows them.
	Dirs []uint64

	IsInPartialDir bool // the name's directory cannot be listed completely
	WasListed      bool // the name was a directory whose entries a command may have seen
}

// Outdated returns the names that differ between m and the later Moment now. It leaves out directories in which only
// the times or the contents have changed, and directories that no command has accessed.
func (t *Tree) Outdated(m, now *Moment) (all []Difference) {
	var compare func(dir string, was, is *dirVersion)
	compare = func(dir string, was, is *dirVersion) {
		if was == is || !was.isListed {
			return
		}
		add := func(name string, a, b *Entry) {
			below := was.subdirs[name]
			all = append(all, Difference{path.Join(dir, name), a, b, t.nodesOfDir(m, dir), was.isPartial, below != nil && below.isListed})
		}
		for _, name := range was.names() {
			a, _ := was.get(name)
			b, known := is.get(name)
			switch from, to := was.subdirs[name], is.subdirs[name]; {
			case from != nil && to != nil && from.id == to.id:
				compare(path.Join(dir, name), from, to)
				if a != nil && b != nil && a.Mode != b.Mode {
					add(name, a, b)
				}
			case known && a != nil && (b == nil || *a != *b):
				add(name, a, b)
			}
		}
		for _, name := range is.names() {
			a, known := was.get(name)
			if b, _ := is.get(name); a == nil && known && b != nil {
				add(name, nil, b)
			}
		}
	}
	compare("/", m.root(), now.root())
	return all
}

// nodesOfDir returns the FUSE nodes that the kernel knows for a directory in the layers of m.
func (t *Tree) nodesOfDir(m *Moment, dir string) (ids []uint64) {
	for _, l := range []*layer{m.delta, m.base} {
		if l == nil {
			continue
		}
		if f := l.root.descendant(dir); f != nil {
			if id, ok := t.nodeIDs[nodeKey{layer: l, path: dir, dirID: f.id}]; ok {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

// Generation returns a number that changes whenever a Begin has applied a change from the home node.
func (t *Tree) Generation() int { return t.currentRoot.generation }
