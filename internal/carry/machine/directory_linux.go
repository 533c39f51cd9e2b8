package machine

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/base/statfs"
	"github.com/filchsched/filch/internal/carry/view/tree"
)

// A dirState is the cached state of a directory that members have requested, or of an ancestor of one.
type dirState struct {
	path string

	mu               sync.Mutex      // held while the directory is read; guards the next four fields
	loaded           bool            // the listing has been read from disk
	listing          tree.Folder     // the cached listing; its Entries are shared with callers and never modified
	lookedUp         map[string]bool // names requested with Look; the only entries if the directory may not be listed
	listingRequested bool            // a member has requested the listing

	// The remaining fields are guarded by Machine.mu.
	changedSeq    uint64            // the sequence number of the listing's latest change
	changedNames  map[string]uint64 // the sequence number of each name's latest change; complete since namesSinceSeq
	namesSinceSeq uint64
	watches       map[string]int32  // inotify watch descriptors by name ("" is the directory); -1 means polled
	stale         map[string]bool   // names that may have changed; "" stands for all
	cachedFiles   map[string]bool   // files that members have cached; true if closed by a writer since the last check
	checksByName  map[string]int    // the cached files that are not quiet, with the checks since their last event
	formerlyEmpty map[string]uint64 // files that were empty, with the sequence number of the change that filled them
	removals      removals
}

// maxLookups bounds the directories that members can request, and the names that they can look up in unlisted
// directories. Each takes a few hundred bytes of memory.
const maxLookups = 1_000_000

var errTooManyLookups = fmt.Errorf("commands on other machines have looked up more than %d file names, which is the limit: run the command on this machine", maxLookups)

// List returns the entries of a directory. If the directory may not be listed, it returns only the names that members
// have looked up. The caller must not modify the entries.
func (m *Machine) List(dir string) (tree.Folder, error) {
	if err := validatePath(dir); err != nil {
		return tree.Folder{}, err
	}
	f, err := m.trackDir(dir)
	if err != nil {
		return tree.Folder{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.listingRequested = true
	if names := m.staleNamesOf(f); !f.loaded || len(names) > 0 {
		err = m.update(f, names, "")
	}
	return f.listing, err
}

// Look returns the entry for a path in a directory that may not be listed. The error wraps fs.ErrNotExist if the path
// does not exist. The entry then has only a CTime, which is no earlier than the removal of the path, if that is recent.
func (m *Machine) Look(at string) (e tree.Entry, err error) {
	if err := validatePath(at); err != nil {
		return e, err
	}
	if at == "/" {
		var st unix.Stat_t
		err = unix.Stat(at, &st)
		return entryFromStat(at, &st), err
	}
	name := path.Base(at)
	f, err := m.trackDir(path.Dir(at))
	if err != nil {
		return e, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	names, first := m.staleNamesOf(f), ""
	if !f.lookedUp[name] {
		if err := m.recordLookup(f, name); err != nil {
			return e, err
		}
		names[name], first = true, name
	}
	if !f.loaded || names[name] || names[""] {
		if err := m.update(f, names, first); err != nil {
			return e, err
		}
	}
	if i, ok := tree.Find(f.listing.Entries, name); ok {
		return f.listing.Entries[i], nil
	}
	e.CTime = m.removalTime(f, name)
	return e, &fs.PathError{Op: "find", Path: at, Err: fs.ErrNotExist}
}

// knownEntries returns the entries of a directory that members have been shown. It does not read the directory.
func (m *Machine) knownEntries(dir string) []tree.Entry {
	m.mu.Lock()
	f := m.dirs[dir]
	m.mu.Unlock()
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.listing.Entries
}

func (m *Machine) recordLookup(f *dirState, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.numLookups >= maxLookups {
		return errTooManyLookups
	}
	m.numLookups++
	if f.lookedUp == nil {
		f.lookedUp = make(map[string]bool)
	}
	f.lookedUp[name] = true
	return nil
}

// update reads the given names of a directory again, or all names if they include "". It records any difference as a
// change, except for the appearance of first, a name that is looked up for the first time. f.mu must be held.
func (m *Machine) update(f *dirState, names map[string]bool, first string) error {
	d, err := m.openDir(f)
	if err != nil {
		return err
	}
	defer d.close()
	was, known := f.listing, f.loaded
	now := tree.Folder{Own: d.self, Missing: d.missing, Partial: d.partial, Entries: was.Entries}
	other := now.Own != was.Own || now.Missing != was.Missing || now.Partial != was.Partial
	if names[""] || !known || now.Missing != was.Missing || now.Partial != was.Partial {
		if now.Entries, err = d.readAll(); err != nil {
			return err
		}
		if known {
			names = make(map[string]bool)
			for _, e := range slices.Concat(was.Entries, now.Entries) {
				names[e.Name] = true
			}
		}
	} else {
		now.Entries = d.refresh(was.Entries, names)
	}
	f.listing, f.loaded = now, true
	m.mu.Lock()
	defer m.mu.Unlock()
	if now.Partial && f.removals.byName == nil {
		f.removals.byName = make(map[string]int64)
	}
	if !known {
		f.namesSinceSeq = m.lastSeq
		return nil
	}
	next := m.lastSeq + 1
	for name := range names {
		a, b := entryOf(was.Entries, name), entryOf(now.Entries, name)
		if a != b {
			f.suspect(name)
		}
		if a != b && (name != first || a.Name != "") {
			other = true
			f.noteChange(name, next)
			if d.writable && a.Type() == tree.TypeFile && a.Size == 0 && b.Size > 0 {
				m.noteFormerlyEmptyChanged(f, name, next)
			}
		}
		if a.Type() == tree.TypeFolder && (a.Ino != b.Ino || a.Dev != b.Dev) {
			m.markTreeStale(path.Join(f.path, name)) // another directory has replaced this subdirectory
		}
	}
	if now.Partial != was.Partial || now.Missing != was.Missing { // the list of changed names would be incomplete
		f.namesSinceSeq = next
	}
	if other {
		m.lastSeq, f.changedSeq = next, next
	}
	return nil
}

// maxChangedNames is how many changed names are tracked for each directory. If more have changed, Changed reports only
// the whole listing.
const maxChangedNames = 1000

// noteChange records that a name has changed. Machine.mu must be held.
func (f *dirState) noteChange(name string, when uint64) {
	if f.changedNames == nil || len(f.changedNames) >= maxChangedNames {
		if f.changedNames != nil {
			f.namesSinceSeq = when
		}
		f.changedNames = make(map[string]uint64)
	}
	f.changedNames[name] = when
}

// changesSince returns the names that have changed after the given sequence number. ok is false if they are not known.
// Machine.mu must be held.
func (f *dirState) changesSince(since uint64) (names []string, ok bool) {
	if since < f.namesSinceSeq {
		return nil, false
	}
	for name, when := range f.changedNames {
		if when > since {
			names = append(names, name)
		}
	}
	return names, true
}

// entryOf returns the entry with the given name, or the zero Entry if there is none.
func entryOf(all []tree.Entry, name string) (e tree.Entry) {
	if i, ok := tree.Find(all, name); ok {
		e = all[i]
	}
	return e
}

// A dirReader reads the entries of one open directory.
type dirReader struct {
	machine              *Machine
	state                *dirState
	fd                   int // the open directory, or -1 if it is missing or is shown as empty
	self                 tree.Entry
	missing, partial     bool
	unsearchableByOthers bool // only public files are shared here, and other users may not search the directory
	writable             bool // members may change the files in the directory
	buffer               []byte
}

func (d *dirReader) close() {
	if d.fd >= 0 {
		unix.Close(d.fd)
	}
}

// openDir opens a directory for reading. It adds the inotify watch first, so that no change falls between reading and
// watching.
func (m *Machine) openDir(f *dirState) (*dirReader, error) {
	d := &dirReader{machine: m, state: f, fd: -1}
	if m.accessTo(f.path, tree.TypeFolder)&perMachine != 0 {
		return d, nil
	}
	fd, err := openPath(f.path, unix.O_PATH|unix.O_DIRECTORY)
	if d.missing = isGone(err); d.missing {
		return d, nil
	}
	var st unix.Stat_t
	if err == nil {
		d.fd = fd
		err = unix.Fstat(fd, &st)
	}
	if err != nil {
		d.close()
		return nil, &fs.PathError{Op: "list", Path: f.path, Err: err}
	}
	m.mu.Lock()
	m.watch(f, "", procFDPath(fd), allEvents)
	m.mu.Unlock()
	d.self = entryFromStat(path.Base(f.path), &st)
	d.self.BirthTime = birthTime(fd, "")
	rights := m.accessToFile(f.path, &st)
	if rights&mayList == 0 {
		m.allowLinkTargets()
		rights = m.accessToFile(f.path, &st)
	}
	d.unsearchableByOthers = m.accessTo(f.path, tree.TypeFolder|0o777)&publicOnly != 0 && !isWorldSearchable(f.path)
	d.self.Withheld, d.writable = rights&mayList == 0 || d.unsearchableByOthers, rights&mayWrite != 0
	d.partial = d.self.Withheld || unix.Faccessat(fd, ".", unix.R_OK, unix.AT_EACCESS) != nil
	return d, nil
}

// readAll returns all entries that members may see.
func (d *dirReader) readAll() (all []tree.Entry, err error) {
	var names []listedName
	if d.partial {
		for name := range d.state.lookedUp {
			names = append(names, listedName{name: name})
		}
	} else if d.fd >= 0 {
		fd, err := unix.Open(procFDPath(d.fd), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if err != nil {
			return nil, &fs.PathError{Op: "list", Path: d.state.path, Err: err}
		}
		f := os.NewFile(uintptr(fd), d.state.path)
		defer f.Close()
		entries, err := f.ReadDir(-1)
		if err != nil {
			return nil, err
		}
		names = make([]listedName, len(entries))
		for i, e := range entries {
			names[i] = listedName{e.Name(), e.Type().IsRegular()}
		}
	}
	slices.SortFunc(names, func(a, b listedName) int { return strings.Compare(a.name, b.name) })
	all = make([]tree.Entry, 0, len(names))
	for _, n := range names {
		// Watching a file before it is examined saves examining it twice.
		watchesFirst := n.isFile && d.writable && !d.state.loaded
		if e, ok := d.entry(n.name, watchesFirst); ok {
			all = append(all, e)
		}
	}
	return all, nil
}

// A listedName is a name that readAll has to examine.
type listedName struct {
	name   string
	isFile bool // it was a regular file when the directory was read
}

// refresh returns the entries in was, with the given names read again. It does not modify was.
func (d *dirReader) refresh(was []tree.Entry, names map[string]bool) []tree.Entry {
	all := was
	for name := range names {
		i, had := tree.Find(all, name)
		e, has := tree.Entry{}, false
		if !d.partial || d.state.lookedUp[name] {
			e, has = d.entry(name, false)
		}
		if had == has && (!has || all[i] == e) {
			continue
		}
		if len(all) > 0 && len(was) > 0 && &all[0] == &was[0] {
			all = append(make([]tree.Entry, 0, len(was)+len(names)), was...)
		}
		switch {
		case had && has:
			all[i] = e
		case had:
			all = slices.Delete(all, i, i+1)
		default:
			all = slices.Insert(all, i, e)
		}
	}
	return all
}

// entry reads the entry for a name, and watches it if necessary. ok is false if the name does not exist. With
// watchesFirst, it expects a file that needs linkEvents.
func (d *dirReader) entry(name string, watchesFirst bool) (e tree.Entry, ok bool) {
	var st unix.Stat_t
	if d.fd < 0 || name == ownEntryName || IsInternalName(name) {
		return e, false
	}
	if watchesFirst {
		d.machine.mu.Lock()
		d.machine.watch(d.state, name, procFDPath(d.fd)+"/"+name, linkEvents)
		d.machine.mu.Unlock()
	}
	if err := unix.Fstatat(d.fd, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		// An error other than ENOENT may come from a disconnected file system, so the name is listed as a file that
		// members may not read.
		return tree.Entry{Name: name, Mode: tree.TypeFile, Nlink: 1, Withheld: true}, err != unix.ENOENT
	}
	what, kind := uint32(0), st.Mode&tree.TypeMask
	switch {
	case kind == tree.TypeFolder || st.Nlink > 1:
		// Directories and hard-linked files can change without an event in this directory.
		what = allEvents
	case kind == tree.TypeFile && d.writable && !watchesFirst:
		what = linkEvents
	}
	if what != 0 {
		d.machine.mu.Lock()
		isNew := d.machine.watch(d.state, name, procFDPath(d.fd)+"/"+name, what) || watchesFirst
		if isNew && kind == tree.TypeFolder {
			d.state.removals.note(name, "") // earlier removals are unknown
		}
		d.machine.mu.Unlock()
		if isNew && unix.Fstatat(d.fd, name, &st, unix.AT_SYMLINK_NOFOLLOW) != nil {
			return e, false
		}
		if isNew && kind != tree.TypeFolder && st.Nlink > 1 {
			d.machine.mu.Lock()
			d.machine.newlyLinked[inode{st.Dev, st.Ino}] = true
			d.machine.mu.Unlock()
		}
	}
	e, ok = d.visibleEntry(name, &st)
	if kind == tree.TypeFolder {
		e.BirthTime = birthTime(d.fd, name)
	}
	if ok && len(d.machine.scope.statePaths) > 0 {
		d.machine.copyState(path.Join(d.state.path, name), &e)
	}
	return e, ok
}

// birthTime returns tree.Entry.BirthTime for a name in a directory, or for the directory itself if name is "".
func birthTime(dir int, name string) int64 {
	birth, _ := statfs.BirthOf(dir, name, unix.AT_EMPTY_PATH|unix.AT_SYMLINK_NOFOLLOW|unix.AT_NO_AUTOMOUNT) // 0 stands for an unknown time
	return birth.Time
}

func entryFromStat(name string, st *unix.Stat_t) tree.Entry {
	return tree.Entry{Name: name, Mode: st.Mode, UID: st.Uid, GID: st.Gid, Nlink: uint32(st.Nlink), Size: st.Size, Blocks: st.Blocks,
		MTime: st.Mtim.Nano(), CTime: st.Ctim.Nano(), Ino: st.Ino, Dev: st.Dev, Rdev: st.Rdev}
}

// visibleEntry returns the entry for a name as members may see it.
func (d *dirReader) visibleEntry(name string, st *unix.Stat_t) (e tree.Entry, ok bool) {
	at := strings.TrimSuffix(d.state.path, "/") + "/" + name
	if st.Mode&tree.TypeMask == unix.S_IFSOCK && d.machine.hidesSocket(at, st.Uid) {
		return e, false
	}
	rights := d.machine.accessToFile(at, st)
	if rights&perMachine != 0 && st.Mode&tree.TypeMask != tree.TypeFolder {
		st.Mode, st.Size, st.Blocks = tree.TypeFile|0o644, 0, 0
	}
	e = entryFromStat(name, st)
	switch st.Mode & tree.TypeMask {
	case tree.TypeLink:
		if d.buffer == nil {
			d.buffer = make([]byte, unix.PathMax)
		}
		n, err := unix.Readlinkat(d.fd, name, d.buffer)
		e.Link = string(d.buffer[:max(n, 0)])
		return e, err == nil
	case tree.TypeFolder:
		e.Withheld = rights&mayList == 0 || d.unsearchableByOthers
	default:
		e.Withheld = rights&(mayRead|mayReadSettings|perMachine) == 0 || d.unsearchableByOthers
	}
	return e, true
}
