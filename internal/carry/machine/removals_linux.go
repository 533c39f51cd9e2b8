package machine

import "time"

// removals has the times at which names were removed from a directory that may not be listed. A member that looks up a
// missing name learns from them whether the name may still have existed when one of its commands started. The ctime of the
// directory would do too, but in /tmp it is always recent.
type removals struct {
	byName      map[string]int64 // in nanoseconds since 1970
	forgottenAt int64            // the time at which byName was last cleared
}

// maxRemovals limits the removals that are remembered for each directory.
const maxRemovals = 10_000

// add records that a name has been removed. r may be nil.
func (r *removals) add(name string) {
	if r == nil {
		return
	}
	now := time.Now().UnixNano()
	if len(r.byName) >= maxRemovals {
		clear(r.byName)
		r.forgottenAt = now
	}
	r.byName[name] = now
}

// removalTime returns a time that is no earlier than the removal of a missing name, if that happened after the directory was
// first read. f.mu must be held.
func (m *Machine) removalTime(f *dirState, name string) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.drainEvents()
	if f.removals == nil || f.watches[""] < 0 { // no events arrive for the directory
		return f.listing.Own.CTime
	}
	return max(f.removals.byName[name], f.removals.forgottenAt)
}
