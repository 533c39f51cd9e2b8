package machine

import (
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/base/fstype"
	"github.com/filchsched/filch/internal/carry/view/tree"
)

// A watcher uses inotify to find out which directories have changed. It is guarded by Machine.mu.
type watcher struct {
	inotifyFD    int                     // the inotify descriptor, or -1 if inotify is unavailable
	targets      map[int32][]watchTarget // the watched directories and files, by inotify watch descriptor
	maxWatches   int                     // limits numWatches
	quiet        quietFiles
	buffer       []byte
	stale        map[*dirState]bool // directories with names that may have changed
	polledDirs   map[*dirState]bool // directories with entries that inotify does not watch, and that are polled
	mounts       mountTable
	newlyLinked  map[inode]bool // files with a new hard link; entries for their other names may be stale
	eventsLostAt int64          // when the queue of events last overflowed, in nanoseconds since 1970

	firstSeq, lastSeq uint64 // the initial sequence number for changes, and that of the latest change
}

type inode struct{ dev, number uint64 }

// A watchTarget is the directory, or the entry of a directory, that an inotify watch reports on.
type watchTarget struct {
	dir  *dirState
	name string // the entry's name, or "" for the directory itself
}

// linkEvents is the inotify mask that reports when a file gets another hard link. The watch on the file's directory
// reports all other changes.
const linkEvents = unix.IN_ATTRIB

const allEvents = unix.IN_ATTRIB | unix.IN_CREATE | unix.IN_DELETE | unix.IN_MODIFY | unix.IN_CLOSE_WRITE | unix.IN_MOVE | unix.IN_DELETE_SELF | unix.IN_MOVE_SELF

func (w *watcher) open() {
	w.firstSeq = rand.Uint64()>>2 | 1<<40 // random, so that sequence numbers from another Machine are not valid
	w.lastSeq = w.firstSeq
	w.targets, w.buffer = make(map[int32][]watchTarget), make([]byte, 1<<16)
	w.stale, w.polledDirs, w.newlyLinked = make(map[*dirState]bool), make(map[*dirState]bool), make(map[inode]bool)
	var err error
	if w.inotifyFD, err = unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC); err != nil {
		w.inotifyFD = -1
	}
	w.mounts.open()
	text, _ := os.ReadFile("/proc/sys/fs/inotify/max_user_watches")
	most, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	w.maxWatches = most / 2 // leave half of the inotify watches for the user's editors
}

// numWatches returns the number of watches on both inotify descriptors, which count against the same limit of the user.
func (w *watcher) numWatches() int { return len(w.targets) + len(w.quiet.targets) }

// Close releases the machine's file descriptors. Its other methods still work afterwards, but more slowly.
func (m *Machine) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mounts.close()
	m.quiet.reset()
	m.quiet.isClosedOrFailed = true
	if m.inotifyFD < 0 {
		return nil
	}
	fd := m.inotifyFD
	m.inotifyFD = -1
	return unix.Close(fd)
}

// watch starts watching a directory (if name is "") or one of its entries, which is reachable at the path at. If no
// watch is available, it falls back to polling. It reports whether the watch is new.
func (w *watcher) watch(f *dirState, name, at string, what uint32) (isNew bool) {
	id, isOverBudget := -1, w.numWatches() >= w.maxWatches
	if name != "" { // for a directory, at may be a link in /proc/self/fd
		what |= unix.IN_DONT_FOLLOW
	}
	if what&unix.IN_MODIFY == 0 && len(w.targets) >= w.maxWatches/2 {
		isOverBudget = true // save watches for directories, which cost more to poll than files
	}
	if w.inotifyFD >= 0 && (name != "" || isLocalFS(at)) {
		var err error
		// Another name of the same file may need more events.
		if id, err = unix.InotifyAddWatch(w.inotifyFD, at, what|unix.IN_MASK_ADD); err != nil {
			id = -1
		} else if _, has := w.targets[int32(id)]; !has && isOverBudget {
			_, _ = unix.InotifyRmWatch(w.inotifyFD, uint32(id))
			id = -1
		}
	}
	was, had := f.watches[name]
	if had && was == int32(id) {
		return false
	}
	w.unwatch(f, name)
	if f.watches == nil {
		f.watches = make(map[string]int32)
	}
	f.watches[name] = int32(id)
	if id < 0 {
		w.polledDirs[f] = true
	} else {
		w.targets[int32(id)] = append(w.targets[int32(id)], watchTarget{f, name})
	}
	return true
}

// unwatch stops watching or polling a directory (if name is "") or one of its entries.
func (w *watcher) unwatch(f *dirState, name string) {
	id, had := f.watches[name]
	delete(f.watches, name)
	if !had || id < 0 {
		return
	}
	w.targets[id] = slices.DeleteFunc(w.targets[id], func(m watchTarget) bool { return m == watchTarget{f, name} })
	if len(w.targets[id]) == 0 {
		delete(w.targets, id)
		if w.inotifyFD >= 0 {
			_, _ = unix.InotifyRmWatch(w.inotifyFD, uint32(id))
		}
	}
}

// isLocalFS reports whether a path is on a file system that reports every change, because only this machine writes to it.
func isLocalFS(at string) bool {
	var st unix.Statfs_t
	return unix.Statfs(at, &st) == nil && fstype.IsLocal(st.Type)
}

// markStale records that a name in a directory may have changed. The name "" stands for all names.
func (m *Machine) markStale(dir, name string) {
	if f := m.dirs[dir]; f != nil {
		m.watcher.markStale(f, name)
	}
}

func (w *watcher) markStale(f *dirState, name string) {
	if f.stale == nil {
		f.stale = make(map[string]bool)
	}
	f.stale[name] = true
	w.stale[f] = true
}

// markTreeStale records that a directory and everything below it may have changed.
func (m *Machine) markTreeStale(dir string) {
	if m.dirs[dir] == nil { // members have requested nothing below this directory
		return
	}
	for at, f := range m.dirs {
		if isWithin(dir, at) {
			m.watcher.markStale(f, "")
		}
	}
}

// drainEvents handles all pending mount and inotify events. m.mu must be held.
func (m *Machine) drainEvents() {
	for _, at := range m.mounts.takeChangedMountPoints() {
		m.markStale(path.Dir(at), path.Base(at))
		m.markTreeStale(at)
	}
	for m.inotifyFD >= 0 {
		n, err := unix.Read(m.inotifyFD, m.buffer)
		if err == unix.EINTR {
			continue
		}
		if err != nil || n <= 0 {
			return
		}
		for b := m.buffer[:n]; len(b) >= unix.SizeofInotifyEvent; {
			id, mask, size := int32(binary.NativeEndian.Uint32(b)), binary.NativeEndian.Uint32(b[4:]), binary.NativeEndian.Uint32(b[12:])
			name := b[unix.SizeofInotifyEvent:][:size]
			b = b[unix.SizeofInotifyEvent+size:]
			m.handleEvent(id, mask, strings.TrimRight(string(name), "\x00"))
		}
	}
}

// ownEntryName is the stale name that makes update read only a directory's own attributes.
const ownEntryName = "."

// handleEvent marks the names that an inotify event affects as stale.
func (m *Machine) handleEvent(id int32, mask uint32, name string) {
	if mask&unix.IN_Q_OVERFLOW != 0 { // events were lost
		m.eventsLostAt = time.Now().UnixNano()
		m.markTreeStale("/")
	}
	for _, k := range m.targets[id] {
		if mask&unix.IN_CLOSE_WRITE != 0 {
			k.dir.noteClosedByWriter(name)
		}
		if mask&(unix.IN_DELETE|unix.IN_MOVED_FROM) != 0 || mask == unix.IN_MOVED_TO|unix.IN_ISDIR {
			k.dir.removals.note(k.name, name)
		}
		switch {
		case k.name != "":
			m.watcher.markStale(k.dir, k.name)
		case name == "" && mask&^unix.IN_ISDIR == unix.IN_MODIFY: // only the directory's mtime was set, as after each result
			m.watcher.markStale(k.dir, ownEntryName)
		case name == "", mask&unix.IN_ISDIR != 0 && mask&(unix.IN_CREATE|unix.IN_DELETE|unix.IN_MOVE) != 0:
			m.markTreeStale(path.Join(k.dir.path, name))
			fallthrough
		default:
			m.watcher.markStale(k.dir, name)
		}
		if mask&unix.IN_IGNORED != 0 {
			delete(k.dir.watches, k.name)
		}
	}
	if mask&unix.IN_IGNORED != 0 {
		delete(m.targets, id)
	}
}

// takeStaleNames returns the directory entries to read again, by directory, and clears their stale marks. The name ""
// stands for all names. If first is set, it also drains pending events and includes the polled names.
func (m *Machine) takeStaleNames(first bool) map[*dirState]map[string]bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := make(map[*dirState]map[string]bool, len(m.stale)+len(m.polledDirs))
	if first {
		m.drainEvents()
		for f := range m.polledDirs {
			if all[f] = m.staleNames(f); len(all[f]) == 0 {
				delete(all, f)
				delete(m.polledDirs, f)
			}
		}
	}
	for f := range m.stale {
		all[f] = m.staleNames(f)
		f.stale = nil
	}
	clear(m.stale)
	return all
}

// staleNamesOf returns the names in one directory that have to be read again. They stay marked, so that a concurrent
// call of Changed finds them too.
func (m *Machine) staleNamesOf(f *dirState) map[string]bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.drainEvents()
	all := m.staleNames(f)
	if _, watched := f.watches[""]; !watched { // the directory is new, or was missing
		all[""] = true
	}
	return all
}

// staleNames returns the names in a directory that may have changed, including all names that inotify does not watch.
func (w *watcher) staleNames(f *dirState) map[string]bool {
	all := make(map[string]bool, len(f.stale))
	maps.Copy(all, f.stale)
	if !w.polledDirs[f] {
		return all
	}
	for name, id := range f.watches {
		if id < 0 {
			all[name] = true
		}
	}
	return all
}

// Changed returns the directories that have changed. since is the Next of the previous answer; a client first calls
// Changed(0), before it lists anything. The answer includes every change that was made before the call. If an answer is
// lost, the client can safely repeat the call.
func (m *Machine) Changed(since uint64) (Changes, error) {
	m.changesMu.Lock() // a concurrent call waits for the changes that this one finds
	defer m.changesMu.Unlock()
	for doubts := m.takeStaleNames(true); len(doubts) > 0; doubts = m.takeStaleNames(false) {
		// Rereading a directory can make other names stale, hence the loop.
		if err := m.reread(doubts); err != nil {
			return Changes{}, err
		}
		m.markHardLinksStale()
	}
	m.mu.Lock()
	c := Changes{Names: make(map[string][]string), Next: m.lastSeq, Lost: since < m.firstSeq || since > m.lastSeq}
	var changed []*dirState
	if !c.Lost && since < m.lastSeq {
		for _, f := range m.dirs {
			if f.changedSeq > since {
				changed = append(changed, f)
				if names, ok := f.changesSince(since); ok {
					c.Names[f.path] = names
				}
			}
		}
	}
	m.mu.Unlock()
	c.Folders = make(map[string]tree.Folder, len(changed))
	for _, f := range changed {
		f.mu.Lock()
		if f.listingRequested {
			c.Folders[f.path] = f.listing
		}
		f.mu.Unlock()
	}
	return c, nil
}

// reread reads the given names of each directory again.
func (m *Machine) reread(doubts map[*dirState]map[string]bool) (err error) {
	for f, names := range doubts {
		f.mu.Lock()
		if f.loaded && len(names) > 0 {
			err = m.update(f, names, "")
		}
		f.mu.Unlock()
		if err != nil {
			break
		}
	}
	if err != nil { // mark the names again, so that the next call retries them
		m.mu.Lock()
		defer m.mu.Unlock()
		for f, names := range doubts {
			for name := range names {
				m.watcher.markStale(f, name)
			}
		}
	}
	return err
}

// markHardLinksStale marks the entries of files that have gained a hard link since their directory was read. The kernel
// reports a new link only in the directory of the new name.
func (m *Machine) markHardLinksStale() {
	m.mu.Lock()
	linked, folders := m.newlyLinked, m.dirs
	if len(linked) > 0 {
		m.newlyLinked, folders = make(map[inode]bool), maps.Clone(folders)
	}
	m.mu.Unlock()
	if len(linked) == 0 {
		return
	}
	for _, f := range folders {
		f.mu.Lock()
		for _, e := range f.listing.Entries {
			if e.Type() != tree.TypeFolder && linked[inode{e.Dev, e.Ino}] {
				m.mu.Lock()
				m.watcher.markStale(f, e.Name)
				m.mu.Unlock()
			}
		}
		f.mu.Unlock()
	}
}

// trackDir returns the state of a directory, and creates it if necessary. It also watches the directory's ancestors,
// because any of them may be renamed.
func (m *Machine) trackDir(dir string) (*dirState, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dirs[dir] == nil && len(m.dirs) >= maxLookups {
		return nil, errTooManyLookups
	}
	for at := range ancestors(dir) {
		if m.dirs[at] != nil {
			break
		}
		f := &dirState{path: at}
		if m.dirs[at] = f; at != dir {
			m.watch(f, "", at, allEvents)
		}
	}
	return m.dirs[dir], nil
}
