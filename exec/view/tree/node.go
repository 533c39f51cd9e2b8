package tree

import "path"

// RootNode is the number of the folder that has the layers.
const RootNode = 1

// whiteoutNode is all devices that hide a name of the layer below.
const whiteoutNode = 2

var (
	rootEntry = &Entry{Mode: TypeFolder | 0o755, Nlink: 2, Ino: RootNode}
	whiteout  = Entry{Mode: TypeDevice, Nlink: 1, Ino: whiteoutNode}
)

// A Node is what the kernel knows by a number.
type Node struct {
	ID    uint64
	Path  string // at home
	Entry *Entry // not to be changed
}

type kernelNode struct {
	nodeKey
	entry       *Entry
	lookupCount uint64 // how often the kernel was told of it
}

// A key tells nodes apart. Folders belong to a layer. Of a file each version is a node, in whichever layers it is: so the kernel reads it once.
type nodeKey struct {
	layer       *layer
	path        string
	dirID       uint64 // of a folder
	ino, dev    uint64
	ctime, size int64
}

// referenceNode returns the node with this key, and counts that the kernel is told of it.
func (t *Tree) referenceNode(k nodeKey, e *Entry) *Node {
	id, ok := t.nodeIDs[k]
	if !ok {
		t.lastNodeID++
		id = t.lastNodeID
		t.nodeIDs[k], t.nodes[id] = id, &kernelNode{nodeKey: k}
	}
	n := t.nodes[id]
	n.entry = e
	n.lookupCount++
	return &Node{id, k.path, e}
}

// File returns the number by which the kernel knows a version of a file, and false if it does not.
func (t *Tree) File(path string, e *Entry) (id uint64, ok bool) {
	id, ok = t.nodeIDs[nodeKey{path: path, ino: e.Ino, dev: e.Dev, ctime: e.CTime, size: e.Size}]
	return id, ok
}

// Forget takes back that the kernel was told of a node so many times.
func (t *Tree) Forget(id, count uint64) {
	n := t.nodes[id]
	if n == nil {
		return
	}
	n.lookupCount -= min(count, n.lookupCount)
	if n.lookupCount == 0 {
		delete(t.nodes, id)
		delete(t.nodeIDs, n.nodeKey)
	}
}

// Node returns what a number stands for, and false if the kernel should not know it any more.
func (t *Tree) Node(id uint64) (Node, bool) {
	switch id {
	case RootNode:
		return Node{id, "", rootEntry}, true
	case whiteoutNode:
		return Node{id, "", &whiteout}, true
	}
	n := t.nodes[id]
	if n == nil {
		return Node{}, false
	}
	if n.layer != nil && n.path != "/" { // its attributes follow those of the layer
		if around := n.layer.root.descendant(path.Dir(n.path)); around != nil {
			name := path.Base(n.path)
			if e, _ := around.get(name); e != nil && around.subdirs[name] != nil && around.subdirs[name].id == n.dirID {
				n.entry = e
			}
		}
	}
	return Node{id, n.path, n.entry}, true
}

// folder returns the folder that a node is, and its layer; nil if it is none, or another one by now.
func (t *Tree) dirOfNode(id uint64) (*layer, string, *dirVersion) {
	n := t.nodes[id]
	if n == nil || n.layer == nil {
		return nil, "", nil
	}
	f := n.layer.root.descendant(n.path)
	if f == nil || f.id != n.dirID {
		return nil, "", nil
	}
	return n.layer, n.path, f
}
