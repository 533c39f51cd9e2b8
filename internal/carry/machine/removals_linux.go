package machine

import (
	"path"
	"time"
)

// This file records when names were removed. From that, a member learns whether a name that it finds missing may still have
// existed when one of its commands started. The ctime of the directory would do too, but every new file changes it. A
// directory that is moved in counts as a removal, because its own times do not tell that from a change inside it. All times
// are in nanoseconds since 1970.

// removals holds the times of a directory's removals. Machine.mu guards it.
type removals struct {
	// bySubdir has, for each watched subdirectory, the time since which it has lost no name.
	bySubdir map[string]int64
	// byName is nil unless the directory may not be listed. It is complete since forgottenAt.
	byName      map[string]int64
	forgottenAt int64
}

// maxRemovals limits the names in removals.byName.
const maxRemovals = 10_000

// note records that a name was removed from the directory, or from one of its subdirectories if subdir is not "".
func (r *removals) note(subdir, name string) {
	now := time.Now().UnixNano()
	switch {
	case IsInternalName(name):
	case subdir != "":
		if r.bySubdir == nil {
			r.bySubdir = make(map[string]int64)
		}
		r.bySubdir[subdir] = now
	case len(r.byName) >= maxRemovals:
		clear(r.byName)
		r.forgottenAt = now
	case r.byName != nil:
		r.byName[name] = now
	}
}

// removalTime returns a time that is no earlier than the removal of a missing name, if that happened after the directory was
// first read. f.mu must be held.
func (m *Machine) removalTime(f *dirState, name string) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.drainEvents()
	if f.removals.byName == nil || f.watches[""] < 0 { // no events arrive for the directory
		return f.listing.Own.CTime
	}
	return max(f.removals.byName[name], f.removals.forgottenAt, m.eventsLostAt)
}

// NoRemovalSince returns tree.Folder.NoRemovalSince for a directory that List has just returned.
func (m *Machine) NoRemovalSince(dir string) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.drainEvents()
	parent, name := m.dirs[path.Dir(dir)], path.Base(dir)
	since, isKnown := parent.removals.bySubdir[name]
	if id, isWatched := m.dirs[dir].watches[""]; !isKnown || !isWatched || id < 0 || parent.watches[name] != id {
		return 0
	}
	return max(since, m.eventsLostAt)
}
