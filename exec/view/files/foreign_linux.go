package files

import (
	"path"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/view/tree"
)

// foreign lists the nodes that are shown with their true mode and an owner that the user namespace lacks, so that their
// copies get the same permissions as at home. Other entries of other users seem to be the user's own: see Owner.seen.
//
// An overlay can neither copy up nor remove an entry with such an owner. So only entries in directories that the user
// may not change are foreign, and a directory stops being foreign when a writable entry is found below it.
type foreign struct {
	mu    sync.Mutex
	nodes map[uint64]string          // the paths of foreign nodes
	dirs  map[string]map[uint64]bool // the nodes of foreign directories, one for each layer
	open  map[string]bool            // directories with a writable entry somewhere below them
}

// isSystem reports whether a path is below a directory of the system. Other directories are never foreign, because
// most of those that commands pass lead to the user's files.
func isSystem(path string) bool {
	return strings.HasPrefix(path, "/usr/") || strings.HasPrefix(path, "/etc/") || strings.HasPrefix(path, "/opt/")
}

// classify decides how a node in a directory is shown, before the kernel learns of it.
func (s *Server) classify(dir, n *tree.Node) {
	if s.owner.All || s.owner.UID == 0 || n.Path == "" || dir.Entry == nil {
		return
	}
	f, isDir := &s.foreign, n.Entry.Type() == tree.TypeFolder
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.nodes == nil {
		f.nodes, f.dirs, f.open = make(map[uint64]string), make(map[string]map[uint64]bool), make(map[string]bool)
	}
	switch mine := n.Entry.UID == s.owner.UID || s.owner.mayWrite(n.Entry) && n.Entry.Type() != tree.TypeLink; {
	case mine:
		for up := path.Dir(n.Path); isSystem(up) && !f.open[up]; up = path.Dir(up) {
			f.open[up] = true
			for id := range f.dirs[up] {
				delete(f.nodes, id)
				_ = s.raw.InodeNotify(id, -1, 0) // only the attributes, for which the kernel takes no lock that a request holds
			}
			delete(f.dirs, up)
		}
	case !s.owner.mayShowOwner(n.Entry), s.owner.mayWrite(dir.Entry), dir.Entry.UID == s.owner.UID, dir.Path == "/":
	case !isDir:
		f.nodes[n.ID] = n.Path
	case isSystem(n.Path) && !f.open[n.Path]:
		if f.dirs[n.Path] == nil {
			f.dirs[n.Path] = make(map[uint64]bool)
		}
		f.nodes[n.ID], f.dirs[n.Path][n.ID] = n.Path, true
	}
}

// isForeign reports whether a node is shown with its true owner.
func (s *Server) isForeign(n *tree.Node) bool {
	if !s.owner.mayShowOwner(n.Entry) {
		return false
	}
	s.foreign.mu.Lock()
	defer s.foreign.mu.Unlock()
	return s.foreign.nodes[n.ID] != ""
}

func (f *foreign) forget(id uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	at := f.nodes[id]
	delete(f.nodes, id)
	if delete(f.dirs[at], id); len(f.dirs[at]) == 0 {
		delete(f.dirs, at)
	}
}
