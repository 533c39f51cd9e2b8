//go:build amd64 || arm64

package files

import (
	"context"
	"path"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/carry/view/tree"
)

// This file keeps a running command from using files that have changed on the home node. The layers of its overlay
// cannot change, so it cannot get the new versions. Instead, Recheck removes the old ones from the kernel's cache, and
// the command is reported to Needs when it asks for one again. Changes to files that it does not use cost it nothing.

// An access is a set of ways in which a command uses a path.
type access uint8

const (
	accessName     access = 1 << iota // looking the path up
	accessContents                    // using a descriptor of the file
	accessListing                     // listing the directory
)

// A finder is one of the ways in which a change on the home node becomes relevant to a running command.
type finder int

const (
	byRecheck   finder = iota // Moment.Recheck has found it
	byCausality               // the command has seen a later change; see causality_linux.go
	numFinders
)

// marks holds the accesses to a path that are outdated, by finder.
type marks [numFinders]access

// maxRecordedMisses limits each set of missing names, to bound its memory.
const maxRecordedMisses = 1 << 18

// outdatedPaths records what is outdated for the running commands.
type outdatedPaths struct {
	isInUse atomic.Bool // byMoment or ahead is not empty

	mu       sync.Mutex
	byMoment map[*Moment]map[string]marks
	// ahead has the answers that are ahead of each command, until the command sees a later change in them.
	ahead map[*Moment]map[tree.Subject]*answerAhead
	// uncached counts the commands that each answer is ahead of, and the threads that are catching up with it.
	uncached map[tree.Subject]int
	// The overlay never asks again for a name that a command has missed, so the creation of such a name cannot be
	// handled later. cachedMisses has the names that the kernel may know to be missing, which any command may have missed.
	// Moment.misses has the others.
	cachedMisses map[tree.Stale]bool
}

// Recheck asks the home node for changes. From then on, the Moment's command is reported to Needs with ErrOutdated if it
// uses a path that has changed, unless ignore returns true for that path. If the command may already have relied on the
// absence of a path that now exists, Recheck returns that path. Calls may overlap with each other and with End.
func (m *Moment) Recheck(ctx context.Context, ignore func(path string) bool) (created string, err error) {
	m.recheckMu.Lock()
	defer m.recheckMu.Unlock()
	s := m.server
	now, err := s.Begin(ctx)
	if err != nil {
		return "", err
	}
	defer now.End()
	var all []tree.Difference
	s.mu.Lock()
	if now.generation != m.generation {
		all, m.generation = s.tree.Outdated(m.treeMoment, now.treeMoment), now.generation
	}
	s.mu.Unlock()
	var stale []tree.Stale
	for i := range all {
		if d := &all[i]; !ignore(d.Path) {
			if d.Was == nil && m.mayHaveMissed(d) {
				created = d.Path
			}
			stale = append(stale, m.markDifference(d, byRecheck)...)
		}
	}
	s.invalidate(stale)
	return created, nil
}

// IsOutdated asks the home node for changes, and reports whether a path that ignore does not accept has changed since Begin.
// Calls may overlap with each other and with End.
func (m *Moment) IsOutdated(ctx context.Context, ignore func(path string) bool) (bool, error) {
	s := m.server
	now, err := s.Begin(ctx)
	if err != nil {
		return false, err
	}
	defer now.End()
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.tree.Outdated(m.treeMoment, now.treeMoment), func(d tree.Difference) bool { return !ignore(d.Path) }), nil
}

// markDifference marks the accesses that a change has made outdated, and returns what the kernel has to forget.
func (m *Moment) markDifference(d *tree.Difference, by finder) (stale []tree.Stale) {
	isNewName := m.mark(d.Path, accessName, by)
	isNewListing := (d.Was == nil || d.Now == nil) && m.mark(path.Dir(d.Path), accessListing, by)
	for _, dir := range d.Dirs {
		if isNewName {
			stale = append(stale, tree.Stale{Node: dir, Name: path.Base(d.Path)})
		}
		if isNewListing {
			stale = append(stale, tree.Stale{Node: dir})
		}
	}
	// A descriptor of a file that was replaced or deleted would show the old contents on the home node too, unless the file was
	// rewritten first. That cannot be told afterwards, and a dialogue could not restart to be on the safe side.
	isRewritten := d.Was != nil && d.Now != nil && d.Was.Ino == d.Now.Ino && d.Was.MTime != d.Now.MTime
	if (isRewritten || d.Was != nil && by == byCausality) && m.mark(d.Path, accessContents, by) {
		m.server.mu.Lock()
		defer m.server.mu.Unlock()
		if id, ok := m.server.tree.File(d.Path, d.Was); ok {
			stale = append(stale, tree.Stale{Node: id})
		}
	}
	return stale
}

// mark records that an access to a path is outdated, and reports whether that is new.
func (m *Moment) mark(at string, how access, by finder) bool {
	o := &m.server.outdated
	o.mu.Lock()
	defer o.mu.Unlock()
	marked := o.byMoment[m][at]
	if m.hasEnded || marked[by]&how != 0 {
		return false
	}
	if o.byMoment[m] == nil {
		o.byMoment[m] = make(map[string]marks)
	}
	marked[by] |= how
	o.byMoment[m][at] = marked
	o.isInUse.Store(true)
	return true
}

// forget drops the marks of a Moment that has ended.
func (o *outdatedPaths) forget(m *Moment) {
	o.mu.Lock()
	defer o.mu.Unlock()
	m.hasEnded = true
	delete(o.byMoment, m)
	for at := range o.ahead[m] {
		o.releaseUncached(at)
	}
	delete(o.ahead, m)
	o.isInUse.Store(len(o.byMoment)+len(o.ahead) > 0)
}

// has reports whether an access to a path is outdated for any Moment.
func (o *outdatedPaths) has(at string, how access) bool {
	if !o.isInUse.Load() {
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, paths := range o.byMoment {
		if (paths[at][byRecheck]|paths[at][byCausality])&how != 0 {
			return true
		}
	}
	return false
}

// mayCacheName reports whether the kernel may cache the result of a lookup, as far as outdated paths are concerned.
func (o *outdatedPaths) mayCacheName(dir, at string) bool {
	return !o.has(at, accessName) && !o.isUncached(listingOf(dir)) && !o.isUncached(tree.Subject{Path: at})
}

// forbids reports whether a thread of the Moment's command must not access a path in some way.
func (m *Moment) forbids(w Watcher, thread uint32, at string, how access) bool {
	o := &m.server.outdated
	o.mu.Lock()
	marked := o.byMoment[m][at]
	o.mu.Unlock()
	if marked[byCausality]&how != 0 && !w.HasOwnVersion(m, at) {
		return true
	}
	return marked[byRecheck]&how != 0 && !w.MayUseOutdated(thread, at)
}

// checkOutdated reports a thread to Needs if its access to a path is outdated, and returns the status for its request.
// Appending is allowed, because only the new text is sent to the home node.
func (s *Server) checkOutdated(c caller, at string, how access) fuse.Status {
	w := s.watcher.Load()
	if w == nil || !s.outdated.has(at, how) {
		return fuse.OK
	}
	if m := (*w).MomentOf(c.threadID); m == nil || !m.forbids(*w, c.threadID, at, how) {
		return fuse.OK
	}
	if c.currentPathSyscall().flags&(unix.O_APPEND|unix.O_TRUNC|unix.O_ACCMODE) == unix.O_APPEND|unix.O_WRONLY {
		return fuse.OK
	}
	return s.reportFailure(c, at, ErrOutdated)
}

// recordMiss records that a thread has looked up a name that a directory lacks. cached tells whether the kernel may cache
// that answer.
func (s *Server) recordMiss(c caller, dir *tree.Node, name string, cached bool) {
	if dir.Entry == nil || !s.owner.mayWrite(dir.Entry) {
		return
	}
	var m *Moment
	if w := s.watcher.Load(); w != nil && !cached {
		m = (*w).MomentOf(c.threadID)
	}
	o, key := &s.outdated, tree.Stale{Node: dir.ID, Name: name}
	o.mu.Lock()
	defer o.mu.Unlock()
	misses := o.cachedMisses
	if m != nil {
		misses = m.misses
	} else if !cached {
		return
	}
	if len(misses) >= maxRecordedMisses {
		clear(misses)
	}
	misses[key] = true
}

// forgetMisses removes the names that the kernel is about to forget from cachedMisses.
func (o *outdatedPaths) forgetMisses(stale []tree.Stale) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, key := range stale {
		delete(o.cachedMisses, key)
	}
}

// mayHaveMissed reports whether the Moment's command may have looked up a name in vain.
func (m *Moment) mayHaveMissed(d *tree.Difference) bool {
	o := &m.server.outdated
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, dir := range d.Dirs {
		if key := (tree.Stale{Node: dir, Name: path.Base(d.Path)}); o.cachedMisses[key] || m.misses[key] {
			return true
		}
	}
	return false
}
