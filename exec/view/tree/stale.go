package tree

import "path"

// A Stale is what the kernel must not use any more: a name in a folder, or what it keeps of a node itself if Name is empty.
type Stale struct {
	Node uint64
	Name string
}

// updateBase makes the base follow the home. No command may use it. The kernel keeps what it knows of all that is the same.
func (t *Tree) updateBase() []Stale {
	f := staleCollector{tree: t}
	f.compareDirs("/", t.base.root, t.currentRoot)
	t.base.root, t.delta, t.changedListings = t.currentRoot, nil, 0
	return f.stale
}

type staleCollector struct {
	tree  *Tree
	stale []Stale
}

// compareDirs notes what the kernel may know of a folder and is not so now. What is deeper comes first, because the kernel drops a folder with all that is in it.
func (f *staleCollector) compareDirs(dir string, was, now *dirVersion) {
	if was == now || !was.isListed { // nothing was answered from a folder without a list
		return
	}
	var names []string
	for _, name := range was.names() {
		a, _ := was.get(name)
		b, sure := now.get(name)
		if f.entryDiffers(path.Join(dir, name), a, b, was.subdirs[name], now.subdirs[name]) || !sure {
			names = append(names, name)
		}
	}
	for _, name := range now.names() {
		if e, sure := was.get(name); e == nil && sure {
			names = append(names, name)
		}
	}
	at, known := f.tree.nodeIDs[nodeKey{layer: f.tree.base, path: dir, dirID: was.id}]
	if !known || len(names) == 0 {
		return
	}
	for _, name := range names {
		f.stale = append(f.stale, Stale{at, name})
	}
	f.stale = append(f.stale, Stale{Node: at})
}

// entryDiffers reports whether the kernel has to look a name up again. It compares a folder that is still the same, because the kernel may go on with what
// it knows of that.
func (f *staleCollector) entryDiffers(path string, a, b *Entry, was, now *dirVersion) bool {
	same := was != nil && now != nil && was.id == now.id
	if same {
		f.compareDirs(path, was, now)
	}
	if a == nil || b == nil {
		return a != b
	}
	if !same {
		return *a != *b || was != now
	}
	if a.Mode != b.Mode || a.UID != b.UID || a.GID != b.GID || a.Ino != b.Ino || a.Dev != b.Dev {
		return true // an overlay reads these without asking whether they are current
	}
	if n, known := f.tree.nodeIDs[nodeKey{layer: f.tree.base, path: path, dirID: was.id}]; known && *a != *b {
		f.stale = append(f.stale, Stale{Node: n})
	}
	return false
}
