//go:build amd64 || arm64

package files

import (
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/internal/carry/view/tree"
)

// This file finds out whether a command has looked at a file to which it appends. Text that depends on the size or the
// contents of the file, such as a header for an empty table, must not be merged with the text of other commands.
//
// The kernel answers stat(2) and open(2) from its cache, so the name of a file that commands might append to is not
// cached at first. Each use of the name then arrives as a lookup, and the thread's system call shows whether it is a
// look. That costs a request, so a file that commands keep looking at is cached after all, as are programs and their
// sources. Any command may have looked at a cached file, so an append to it counts as an ordinary change.

// maxUncachedLooks is how often commands may look at one version of a file, without appending to it, before the kernel
// caches its name.
const maxUncachedLooks = 8

// Files with these prefixes or extensions are read by most commands and hardly ever appended to.
var (
	systemPrefixes = []string{"/usr/", "/etc/", "/lib", "/bin/", "/sbin/", "/nix/"}
	codeExtensions = []string{".a", ".c", ".cc", ".class", ".cpp", ".go", ".h", ".hpp", ".jar", ".js", ".o", ".pm", ".py", ".pyc", ".rb", ".rlib", ".rs", ".sh", ".so"}
)

// A lookCounter counts the looks at each version of a file, until a command appends to it.
type lookCounter struct {
	mu     sync.Mutex
	byNode map[uint64]int
}

// neverCached is the value in lookCounter.byNode for a file to which a command has appended.
const neverCached = -1

// isCached reports whether the kernel may have cached the name of a file.
func (l *lookCounter) isCached(id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byNode[id] > maxUncachedLooks
}

func (l *lookCounter) recordLook(id uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byNode == nil {
		l.byNode = make(map[uint64]int)
	}
	if l.byNode[id] != neverCached {
		l.byNode[id]++
	}
}

// forbidCaching keeps the name of a file out of the kernel's cache, so that a rewrite after an append is noticed. It
// returns false if the name may be cached already.
func (l *lookCounter) forbidCaching(id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byNode[id] > maxUncachedLooks {
		return false
	}
	if l.byNode == nil {
		l.byNode = make(map[uint64]int)
	}
	l.byNode[id] = neverCached
	return true
}

// forget forgets the looks at a file, unless its name may be cached already.
func (l *lookCounter) forget(id uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byNode[id] <= maxUncachedLooks {
		delete(l.byNode, id)
	}
}

// observesLooks reports whether the kernel has always had to ask for the name of a file, and must go on doing so.
func (s *Server) observesLooks(n *tree.Node) bool {
	if n.Entry.Type() != tree.TypeFile || !s.owner.mayWrite(n.Entry) || slices.Contains(codeExtensions, path.Ext(n.Path)) {
		return false
	}
	return !isSystemFile(n.Path) && !s.looks.isCached(n.ID)
}

func isSystemFile(at string) bool {
	return slices.ContainsFunc(systemPrefixes, func(prefix string) bool { return strings.HasPrefix(at, prefix) })
}

// reportLook notifies the Watcher if a thread that looks up a file is about to learn its size or its contents, or
// may rewrite it.
func (s *Server) reportLook(c caller, n *tree.Node) {
	w := s.watcher.Load()
	if w == nil || !s.observesLooks(n) {
		return
	}
	call := s.observeCall(c, n.Path)
	s.reportUse(c, call, n.Path, true)
	switch {
	case call.looks:
		s.looks.recordLook(n.ID)
		(*w).Looks(c.threadID, n.Path)
	case call.mayRewrite():
		withRewrites(*w).Rewrites(c.threadID, n.Path)
	case !call.onlyAppends():
		if hollow := watcherOfHollowCopies(*w); hollow != nil {
			hollow.MayRead(c.threadID, n.Path)
		}
	}
}

// reportAppendTo is like reportAppendOpen for a file that exists.
func (s *Server) reportAppendTo(c caller, n *tree.Node) {
	if call := s.reportAppendOpen(c, n.Path); !call.appends() {
		if !s.observesLooks(n) {
			s.reportUnobservedUse(c, call, n)
		}
		return
	}
	if !s.observesLooks(n) || !s.looks.forbidCaching(n.ID) {
		(*s.watcher.Load()).Looks(c.threadID, n.Path)
	}
}
