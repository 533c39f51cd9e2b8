package tree

import (
	"fmt"
	"maps"
	"path"
	"slices"
)

// A Tree holds what this node knows about the home node's files, and which of them the kernel has looked up. The caller
// answers FUSE requests from it. When a method returns a Question, the caller asks the home node, passes on the answer
// and calls the method again. A Tree is not safe for concurrent use.
type Tree struct {
	currentRoot     *dirVersion      // the root directory as of the last Begin, plus later listings
	pendingDirAttrs map[string]Entry // directories' own entries from listings, by path, for the next Begin
	generation      int
	lateAnswers     []LateAnswer // see TakeLateAnswers

	base                     *layer // the newest complete layer of files, which commands share
	delta                    *layer // the newest layer of changes on top of base; nil if base is up to date
	layers                   map[string]*layer
	layersCreated            int // number of layers created so far, used to name new layers
	listingsChangedSinceBase int // upper bound on the listings that differ between currentRoot and base
	maxChangedListings       int

	nodes      map[uint64]*kernelNode
	nodeIDs    map[nodeKey]uint64
	lastNodeID uint64
	lastDirID  uint64
}

// maxChangedListings is the number of listings that may differ between the layer that all commands share (base) and the
// current tree. Beyond that, a new base is created, in which the kernel has to look up all names again. The limit
// matters only if commands run without a pause, because otherwise the base is updated in place.
const maxChangedListings = 1000

// A layer is a directory in the root of the mount. A command sees an overlay of a complete layer (base) and at most one
// layer of changes (delta).
type layer struct {
	name      string
	root      *dirVersion
	baseLayer *layer // nil for a complete layer; otherwise only root's differences from under are shown
	refCount  int    // number of snapshots (Moment) that use the layer
}

// A Moment is a snapshot of the home node's files, taken when a command started.
type Moment struct {
	base, delta *layer // the complete layer, and the layer of changes on top of it, which may be nil
}

// Layers returns the directories in the root of the mount that make up the Moment, the uppermost first.
func (m *Moment) Layers() []string {
	if m.delta != nil {
		return []string{m.delta.name, m.base.name}
	}
	return []string{m.base.name}
}

// New returns an empty Tree.
func New() *Tree {
	t := &Tree{pendingDirAttrs: make(map[string]Entry), layers: make(map[string]*layer), maxChangedListings: maxChangedListings}
	t.nodes, t.nodeIDs, t.lastNodeID = make(map[uint64]*kernelNode), make(map[nodeKey]uint64), whiteoutNode
	t.currentRoot = t.newDir(&Entry{})
	t.addBase()
	return t
}

func (t *Tree) addBase() {
	t.base, t.delta, t.listingsChangedSinceBase = t.addLayer("base", nil), nil, 0
}

func (t *Tree) addLayer(kind string, under *layer) *layer {
	t.layersCreated++
	l := &layer{name: fmt.Sprint(kind, t.layersCreated), root: t.currentRoot, baseLayer: under}
	t.layers[l.name] = l
	return l
}

// Begin applies the listings that have changed on the home node, given by path, and returns the Moment for a command
// that starts now. The caller invalidates the stale entries in the kernel before the command starts.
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
	case t.listingsChangedSinceBase > t.maxChangedListings:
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

// End releases the layers of a Moment, and returns the entries that the kernel must invalidate.
func (t *Tree) End(m *Moment) []Stale {
	m.base.refCount--
	if m.delta != nil {
		m.delta.refCount--
	}
	return t.dropUnusedLayers()
}

// dropUnusedLayers removes the layers that no current or future command uses.
func (t *Tree) dropUnusedLayers() (stale []Stale) {
	for _, name := range slices.Sorted(maps.Keys(t.layers)) {
		if l := t.layers[name]; l.refCount == 0 && l != t.base && l != t.delta {
			delete(t.layers, name)
			stale = append(stale, Stale{Node: RootNode, Name: name})
		}
	}
	return stale
}

// applyListing replaces the listing of a directory in the current tree.
func (t *Tree) applyListing(dir string, l Folder) {
	f := t.currentRoot.descendant(dir)
	switch {
	case f == nil: // the parent has been replaced, and will be listed when a command accesses it
		return
	case l.Missing: // the parent's listing tells whether the directory has been recreated
		t.replaceDir(dir, t.newDir(&Entry{Ino: f.ino, Dev: f.dev, BirthTime: f.birthTime}))
		return
	case !f.isListed:
		t.fillFirstListing(f, dir, l)
	default:
		one := &dirVersion{id: f.id, ino: f.ino, dev: f.dev, birthTime: f.birthTime, generation: t.generation}
		t.fillListing(one, l, f)
		t.replaceDir(dir, one)
		t.listingsChangedSinceBase++
	}
	t.pendingDirAttrs[dir] = l.Own
}

// replaceDir puts another directory, or another version of the directory, at a path in the current tree.
func (t *Tree) replaceDir(dir string, one *dirVersion) {
	if dir == "/" {
		t.currentRoot = one
	} else {
		t.copyDirForUpdate(path.Dir(dir)).subdirs[path.Base(dir)] = one
	}
}

// copyDirForUpdate returns the version of a directory that the current Begin may modify, and copies the directory if needed.
func (t *Tree) copyDirForUpdate(dir string) *dirVersion {
	f := t.currentRoot.descendant(dir)
	if f.generation != t.generation {
		one := *f
		one.generation, one.hasUnsharedEntries = t.generation, false
		one.lookedUp, one.subdirs = maps.Clone(f.lookedUp), maps.Clone(f.subdirs)
		f = &one
		t.replaceDir(dir, f)
	}
	return f
}

// applyDirAttrs copies the attributes that came with each directory's listing into its entry in the parent. This is
// needed because a change inside a directory is reported for that directory only, and not for its parent.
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
		around = t.copyDirForUpdate(path.Dir(dir))
		if i, ok := Find(around.entries, own.Name); !ok {
			around.lookedUp[own.Name] = &own
		} else {
			if !around.hasUnsharedEntries {
				around.entries, around.hasUnsharedEntries = slices.Clone(around.entries), true
			}
			around.entries[i] = own
		}
	}
	clear(t.pendingDirAttrs)
}
