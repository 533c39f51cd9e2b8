package tree

import (
	"fmt"
	"maps"
	"path"
	"slices"
)

// A Tree holds what a node knows of a home, and what it has told the kernel of that. The caller answers the kernel from it. Where the Tree returns a
// Question, the caller asks the home, passes on the answer and calls again. A Tree may not be used concurrently.
type Tree struct {
	currentRoot     *dirVersion      // the root, as the home had it at the last Begin, and what was listed since
	pendingDirAttrs map[string]Entry // by path: folders whose lists came with attributes of their own, for the next Begin
	generation      int

	base               *layer // the newest
	delta              *layer // the newest over base; nil if base has all that now has
	layers             map[string]*layer
	layerCount         int // layers that have got a name
	changedListings    int // how many lists differ between now and the base, at most
	maxChangedListings int

	nodes      map[uint64]*kernelNode
	nodeIDs    map[nodeKey]uint64
	lastNodeID uint64 // node
	lastDirID  uint64 // how many there were
}

// maxChangedListings is how many lists may differ between a base and now. Beyond that there is a new base, in which the kernel looks up all names anew. It matters only
// where some command runs at any time: else the base follows the home.
const maxChangedListings = 1000

// A layer is a folder in the root of the mount. A command sees the home as an overlay of one or two.
type layer struct {
	name     string
	root     *dirVersion
	under    *layer // nil for a base. Else the layer shows only what root has otherwise than the one under it
	refCount int    // moments
}

// A Moment is what the home had when a command began.
type Moment struct {
	base, delta *layer // delta may be nil
}

// Layers returns the names in the root of the mount that show the moment together, the uppermost first.
func (m *Moment) Layers() []string {
	if m.delta != nil {
		return []string{m.delta.name, m.base.name}
	}
	return []string{m.base.name}
}

// New returns a Tree that knows nothing.
func New() *Tree {
	t := &Tree{pendingDirAttrs: make(map[string]Entry), layers: make(map[string]*layer), maxChangedListings: maxChangedListings}
	t.nodes, t.nodeIDs, t.lastNodeID = make(map[uint64]*kernelNode), make(map[nodeKey]uint64), whiteoutNode
	t.currentRoot = t.newDir(&Entry{})
	t.addBase()
	return t
}

func (t *Tree) addBase() {
	t.base, t.delta, t.changedListings = t.addLayer("base", nil), nil, 0
}

func (t *Tree) addLayer(kind string, under *layer) *layer {
	t.layerCount++
	l := &layer{name: fmt.Sprint(kind, t.layerCount), root: t.currentRoot, under: under}
	t.layers[l.name] = l
	return l
}

// Begin takes what the home has changed, by path, and returns the moment for a command that begins now. The caller tells the kernel of what is stale
// before the command starts.
func (t *Tree) Begin(changed map[string]Folder) (*Moment, []Stale) {
	t.generation++
	for _, dir := range slices.Sorted(maps.Keys(changed)) { // parents first
		t.applyListing(dir, changed[dir])
	}
	t.applyDirAttrs()
	var stale []Stale
	switch {
	case t.currentRoot == t.base.root:
	case t.base.refCount == 0:
		stale = t.updateBase()
	case t.changedListings > t.maxChangedListings:
		t.addBase()
	case t.delta == nil || t.delta.root != t.currentRoot:
		t.delta = t.addLayer("g", t.base)
	}
	m := &Moment{base: t.base, delta: t.delta}
	m.base.refCount++
	if m.delta != nil {
		m.delta.refCount++
	}
	return m, append(stale, t.dropUnusedLayers()...)
}

// End releases the layers of a moment. What the kernel knows of them is stale.
func (t *Tree) End(m *Moment) []Stale {
	m.base.refCount--
	if m.delta != nil {
		m.delta.refCount--
	}
	return t.dropUnusedLayers()
}

// dropUnusedLayers removes the layers that no command has or will get.
func (t *Tree) dropUnusedLayers() (stale []Stale) {
	for _, name := range slices.Sorted(maps.Keys(t.layers)) {
		if l := t.layers[name]; l.refCount == 0 && l != t.base && l != t.delta {
			delete(t.layers, name)
			stale = append(stale, Stale{Node: RootNode, Name: name})
		}
	}
	return stale
}

// applyListing gives a folder another list.
func (t *Tree) applyListing(dir string, l Folder) {
	f := t.currentRoot.descendant(dir)
	switch {
	case f == nil: // the folder around it is another one, and is asked for when a command looks there
		return
	case l.Missing: // the folder around it tells whether there is one again
		t.replaceDir(dir, t.newDir(&Entry{Ino: f.ino, Dev: f.dev}))
		return
	case !f.isListed:
		t.fillListing(f, l, nil)
	default:
		one := &dirVersion{id: f.id, ino: f.ino, dev: f.dev, generation: t.generation}
		t.fillListing(one, l, f)
		t.replaceDir(dir, one)
		t.changedListings++
	}
	t.pendingDirAttrs[dir] = l.Own
}

// replaceDir makes another folder, or another version of it, that at a path.
func (t *Tree) replaceDir(dir string, one *dirVersion) {
	if dir == "/" {
		t.currentRoot = one
	} else {
		t.writableDir(path.Dir(dir)).subdirs[path.Base(dir)] = one
	}
}

// writableDir returns the version of a folder that this Begin makes.
func (t *Tree) writableDir(dir string) *dirVersion {
	f := t.currentRoot.descendant(dir)
	if f.generation != t.generation {
		one := *f
		one.generation, one.ownsEntries = t.generation, false
		one.lookedUp, one.subdirs = maps.Clone(f.lookedUp), maps.Clone(f.subdirs)
		f = &one
		t.replaceDir(dir, f)
	}
	return f
}

// applyDirAttrs gives the entries of folders the attributes that came with their lists: a folder's list tells of new names in it, and the one around it does not.
func (t *Tree) applyDirAttrs() {
	for _, dir := range slices.Sorted(maps.Keys(t.pendingDirAttrs)) {
		own := t.pendingDirAttrs[dir]
		f, around := t.currentRoot.descendant(dir), t.currentRoot.descendant(path.Dir(dir))
		if dir == "/" || f == nil || f.ino != own.Ino || f.dev != own.Dev {
			continue
		}
		own.Name = path.Base(dir)
		if e, _ := around.get(own.Name); e == nil || *e == own || e.CTime > own.CTime {
			continue
		}
		around = t.writableDir(path.Dir(dir))
		if i, ok := Find(around.entries, own.Name); !ok {
			around.lookedUp[own.Name] = &own
		} else {
			if !around.ownsEntries {
				around.entries, around.ownsEntries = slices.Clone(around.entries), true
			}
			around.entries[i] = own
		}
	}
	clear(t.pendingDirAttrs)
}
