package tree

import (
	"math/rand/v2"
	"path"
	"testing"
)

// A kernel keeps each name that it was told until it is told that it is stale, as Linux does with FUSE.
type kernel struct {
	t      testing.TB
	rand   *rand.Rand
	tree   *Tree
	home   *home
	inodes map[uint64]*inode
}

type inode struct {
	entry *Entry            // nil: to be asked for
	names map[string]uint64 // of a folder; 0: there is none
	told  uint64
	links int
}

func newKernel(t testing.TB, r *rand.Rand) *kernel {
	return &kernel{t, r, New(), newHome(r), map[uint64]*inode{RootNode: {names: make(map[string]uint64), links: 1}, whiteoutNode: {links: 1}}}
}

func (k *kernel) answer(q *Question) {
	if q.Name {
		k.tree.Looked(q, k.home.look(q.Path), 0)
		return
	}
	k.home.lists++
	k.tree.Listed(q, k.home.list(q.Path))
}

func (k *kernel) lookup(in uint64, name string) uint64 {
	if id, cached := k.inodes[in].names[name]; cached {
		return id
	}
	return k.request(in, name)
}

// request looks a name up whether it is cached or not, as READDIRPLUS does.
func (k *kernel) request(in uint64, name string) uint64 {
	n, q := k.tree.Lookup(in, name)
	for ; q != nil; n, q = k.tree.Lookup(in, name) {
		k.answer(q)
	}
	dir := k.inodes[in]
	if n == nil {
		dir.names[name] = 0
		return 0
	}
	i := k.inodes[n.ID]
	if i == nil {
		i = &inode{names: make(map[string]uint64)}
		k.inodes[n.ID] = i
	}
	i.entry = n.Entry
	i.told++
	if id, cached := dir.names[name]; !cached || id != n.ID {
		k.drop(dir, name)
		i.links++
		dir.names[name] = n.ID
	}
	return n.ID
}

func (k *kernel) list(in uint64) ([]Entry, bool) {
	l, partial, q := k.tree.List(in)
	for ; q != nil; l, partial, q = k.tree.List(in) {
		k.answer(q)
	}
	for _, e := range l {
		if k.rand.IntN(2) == 0 {
			k.request(in, e.Name)
		}
	}
	return l, partial
}

func (k *kernel) entry(id uint64) *Entry {
	i := k.inodes[id]
	if i.entry == nil {
		n, ok := k.tree.Node(id)
		if !ok {
			k.t.Fatal("the kernel knows a node that the tree does not: ", id)
		}
		i.entry = n.Entry
	}
	return i.entry
}

func (k *kernel) stale(all []Stale) {
	for _, s := range all {
		i := k.inodes[s.Node]
		switch {
		case i == nil:
		case s.Name == "":
			i.entry = nil
		default:
			k.drop(i, s.Name)
		}
	}
}

// drop forgets a name, and what is below it where no process uses that. What is used stays, and comes back if a name leads to the same folder again.
func (k *kernel) drop(in *inode, name string) {
	id, cached := in.names[name]
	delete(in.names, name)
	i := k.inodes[id]
	if !cached || i == nil || id == whiteoutNode {
		return
	}
	if i.links--; i.links > 0 || k.rand.IntN(4) == 0 {
		return
	}
	for _, n := range sorted(i.names) {
		k.drop(i, n)
	}
	if len(i.names) == 0 {
		delete(k.inodes, id)
		k.tree.Forget(id, i.told)
	}
}

// shrink forgets names as a kernel does that lacks memory.
func (k *kernel) shrink() {
	for _, at := range sorted(k.inodes) {
		i := k.inodes[at]
		if i == nil {
			continue
		}
		for _, n := range sorted(i.names) {
			id := i.names[n]
			if in := k.inodes[id]; k.rand.IntN(20) == 0 && (id == 0 || len(in.names) == 0) {
				k.drop(i, n)
			}
		}
	}
}

// forgetAll is what a kernel does when the file system is unmounted.
func (k *kernel) forgetAll() {
	for id, i := range k.inodes {
		k.tree.Forget(id, i.told)
	}
}

// A command sees a moment as an overlay shows its layers.
type command struct {
	*Moment
	k      *kernel
	layers []uint64
	begun  int             // the snapshot of the home
	known  map[string]bool // folders that had been listed
	part   map[string]bool // those that are not listed in full
	saw    map[string]Entry
}

func (k *kernel) begin(now int) *command {
	m, stale := k.tree.Begin(k.home.changed())
	k.stale(stale)
	c := &command{Moment: m, k: k, begun: now, known: make(map[string]bool), part: make(map[string]bool)}
	for _, name := range m.Layers() {
		id := k.lookup(RootNode, name)
		if id == 0 {
			k.t.Fatal("there is no layer ", name)
		}
		c.layers = append(c.layers, id)
	}
	var add func(string, *dirVersion)
	add = func(dir string, f *dirVersion) {
		if f.isPartial { // names are looked up one by one
			return
		}
		c.known[dir] = f.isListed
		for n, in := range f.subdirs {
			add(path.Join(dir, n), in)
		}
	}
	add("/", m.root())
	return c
}

// lookup returns the nodes that a name is in the layers of a folder. It is no folder if there is but one that is none.
func (c *command) lookup(layers []uint64, name string) (all []uint64) {
	for _, dir := range layers {
		id := c.k.lookup(dir, name)
		if id == 0 {
			continue
		}
		if folder := c.k.entry(id).Type() == TypeFolder; !folder {
			if len(all) == 0 && id != whiteoutNode {
				return []uint64{id}
			}
			return all
		}
		all = append(all, id)
	}
	return all
}

// list returns the names in a folder, and whether there may be others.
func (c *command) list(layers []uint64) (all map[string]bool, partial bool) {
	all = make(map[string]bool)
	for _, l := range layers {
		some, part := c.k.list(l)
		partial = partial || part
		for _, e := range some {
			if _, above := all[e.Name]; !above {
				all[e.Name] = e.Type() != TypeDevice
			}
		}
	}
	return all, partial
}

// look returns all that a command sees below a folder. skip leaves out some folders.
func (c *command) look(skip func() bool) map[string]Entry {
	all := make(map[string]Entry)
	var walk func(string, []uint64)
	walk = func(dir string, layers []uint64) {
		listed, partial := c.list(layers)
		c.part[dir] = c.part[dir] || partial
		for _, name := range names {
			in := c.lookup(layers, name)
			if found := len(in) > 0; !partial && found != listed[name] {
				c.k.t.Fatalf("%s: %s is found: %t, and in the list: %t", dir, name, found, listed[name])
			}
			if len(in) == 0 {
				continue
			}
			e := *c.k.entry(in[0])
			e.Name = name
			p := path.Join(dir, name)
			all[p] = e
			if e.Type() == TypeFolder && !skip() {
				walk(p, in)
			}
		}
	}
	walk("/", c.layers)
	return all
}
