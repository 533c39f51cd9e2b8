package files

import (
	"path"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/view/tree"
)

// foreignNodes lists the nodes that are shown with their true mode and an owner that the user namespace lacks, so that their
// copies get the same permissions as at home. Other entries of other users seem to be the user's own: see Owner.seen.
//
// An overlay can neither copy up nor remove an entry with such an owner. So only entries in directories that the user
// may not change are foreign, and a directory stops being foreign when a writable entry is found below it.
type foreignNodes struct {
	mu          sync.Mutex
	pathByNode  map[uint64]string          // the paths of foreign nodes
	nodesByDir  map[string]map[uint64]bool // the nodes of foreign directories, one for each layer
	hasWritable map[string]bool            // directories with a writable entry somewhere below them
}

// isSystemPath reports whether a path is below a directory of the system. Other directories are never foreign, because
// most of those that commands pass lead to the user's files.
func isSystemPath(path string) bool {
	return strings.HasPrefix(path, "/usr/") || strings.HasPrefix(path, "/etc/") || strings.HasPrefix(path, "/opt/")
}

// classifyOwner decides how a node in a directory is shown, before the kernel learns of it.
func (s *Server) classifyOwner(dir, n *tree.Node) {
	if s.owner.All || s.owner.UID == 0 || n.Path == "" || dir.Entry == nil {
		return
	}
	f, isDir := &s.foreign, n.Entry.Type() == tree.TypeFolder
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.pathByNode == nil {
		f.pathByNode, f.nodesByDir, f.hasWritable = make(map[uint64]string), make(map[string]map[uint64]bool), make(map[string]bool)
	}
	switch mine := n.Entry.UID == s.owner.UID || s.owner.mayWrite(n.Entry) && n.Entry.Type() != tree.TypeLink; {
	case mine:
		for up := path.Dir(n.Path); isSystemPath(up) && !f.hasWritable[up]; up = path.Dir(up) {
			f.hasWritable[up] = true
			for id := range f.nodesByDir[up] {
				delete(f.pathByNode, id)
				_ = s.fuseServer.InodeNotify(id, -1, 0) // only the attributes, for which the kernel takes no lock that a request holds
			}
			delete(f.nodesByDir, up)
		}
	case !s.owner.mayShowOwner(n.Entry), s.owner.mayWrite(dir.Entry), dir.Entry.UID == s.owner.UID, dir.Path == "/":
	case !isDir:
		f.pathByNode[n.ID] = n.Path
	case isSystemPath(n.Path) && !f.hasWritable[n.Path]:
		if f.nodesByDir[n.Path] == nil {
			f.nodesByDir[n.Path] = make(map[uint64]bool)
		}
		f.pathByNode[n.ID], f.nodesByDir[n.Path][n.ID] = n.Path, true
	}
}

// isForeign reports whether a node is shown with its true owner.
func (s *Server) isForeign(n *tree.Node) bool {
	if !s.owner.mayShowOwner(n.Entry) {
		return false
	}
	s.foreign.mu.Lock()
	defer s.foreign.mu.Unlock()
	return s.foreign.pathByNode[n.ID] != ""
}

func (f *foreignNodes) forget(id uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	at := f.pathByNode[id]
	delete(f.pathByNode, id)
	if delete(f.nodesByDir[at], id); len(f.nodesByDir[at]) == 0 {
		delete(f.nodesByDir, at)
	}
}
