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

	"github.com/filchsched/filch/exec/view/tree"
)

// A folder is one of which members have asked, or one around it.
type dirState struct {
	path string

	mu       sync.Mutex      // held while the folder is read
	loaded   bool            // now was read
	listing  tree.Folder     // its entries are never written again: members have them
	lookedUp map[string]bool // the names for which members have asked: the entries, if the folder may not be listed
	listed   bool            // members know the list

	// Under the lock of the machine:
	changedSeq    uint64            // when the list was last another one, as a number of the watcher
	changedNames  map[string]uint64 // names that have changed, and when last; all of those since newest
	namesSinceSeq uint64
	watches       map[string]int32  // of the folder (""), and of entries that can change without an event of the folder; -1: by stat only
	stale         map[string]bool   // names that may have changed; "": all of them
	cachedFiles   map[string]bool   // names of files that members have cached; true: a writer has closed it since the last check
	formerlyEmpty map[string]uint64 // names of files that were empty, and when they last stopped being so
}

// maxLookups bounds the folders for which members can ask, and the names in those that they may not list. Each takes some hundred bytes here.
const maxLookups = 1_000_000

var errTooManyLookups = fmt.Errorf("commands on other machines have looked up more than %d file names, which is the limit: run the command on this machine", maxLookups)

// List returns what is in a folder. If it may not be listed, that are the names for which members have asked. The caller does not write to the entries.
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
	f.listed = true
	if names := m.staleNamesOf(f); !f.loaded || len(names) > 0 {
		err = m.update(f, names, "")
	}
	return f.listing, err
}

// Look returns a path in a folder that may not be listed. The error wraps fs.ErrNotExist if there is none.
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
	return e, &fs.PathError{Op: "find", Path: at, Err: fs.ErrNotExist}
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

// update reads names of a folder again ("": all of them), with its lock held. It notes if the list is another one then, but for a name that is asked
// for the first time.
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
		names = make(map[string]bool)
		for _, e := range slices.Concat(was.Entries, now.Entries) {
			names[e.Name] = true
		}
	} else {
		now.Entries = d.refresh(was.Entries, names)
	}
	f.listing, f.loaded = now, true
	m.mu.Lock()
	defer m.mu.Unlock()
	if !known {
		f.namesSinceSeq = m.lastSeq
		return nil
	}
	next := m.lastSeq + 1
	for name := range names {
		a, b := entryOf(was.Entries, name), entryOf(now.Entries, name)
		if a != b && (name != first || a.Name != "") {
			other = true
			f.noteChange(name, next)
			if d.writable && a.Type() == tree.TypeFile && a.Size == 0 && b.Size > 0 {
				m.noteFilled(f, name, next)
			}
		}
		if a.Type() == tree.TypeFolder && (a.Ino != b.Ino || a.Dev != b.Dev) {
			m.markTreeStale(path.Join(f.path, name)) // another folder has its path
		}
	}
	if now.Partial != was.Partial || now.Missing != was.Missing { // members do not have the names in it, or others
		f.namesSinceSeq = next
	}
	if other {
		m.lastSeq, f.changedSeq = next, next
	}
	return nil
}

// maxChangedNames is how many names are noted of a folder. If more have changed, its whole list is the answer.
const maxChangedNames = 1000

// noteChange records that a name has changed, with the lock of the machine held.
func (f *dirState) noteChange(name string, when uint64) {
	if f.changedNames == nil || len(f.changedNames) >= maxChangedNames {
		if f.changedNames != nil {
			f.namesSinceSeq = when
		}
		f.changedNames = make(map[string]uint64)
	}
	f.changedNames[name] = when
}

// changesSince returns the names that have changed since; false: that is not known. The lock of the machine is held.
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

// entryOf returns the entry of a name, which has none if it is not there.
func entryOf(all []tree.Entry, name string) (e tree.Entry) {
	if i, ok := tree.Find(all, name); ok {
		e = all[i]
	}
	return e
}

// A dir is a folder that is read.
type dirReader struct {
	machine          *Machine
	state            *dirState
	fd               int // -1: nothing is in it
	self             tree.Entry
	missing, partial bool
	private          bool // other users of this machine may not find names in it
	writable         bool // it is of the user's work
	buffer           []byte
}

func (d *dirReader) close() {
	if d.fd >= 0 {
		unix.Close(d.fd)
	}
}

// openDir opens a folder. It is watched from then on, so no change is between reading and watching.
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
	rights := m.accessTo(f.path, st.Mode)
	if rights&mayList == 0 {
		m.allowLinkTargets()
		rights = m.accessTo(f.path, st.Mode)
	}
	d.private = m.accessTo(f.path, tree.TypeFolder|0o777)&publicOnly != 0 && !isWorldSearchable(f.path)
	d.self.Withheld, d.writable = rights&mayList == 0 || d.private, rights&mayWrite != 0
	d.partial = d.self.Withheld || unix.Faccessat(fd, ".", unix.R_OK, unix.AT_EACCESS) != nil
	return d, nil
}

// readAll returns all entries that members may see.
func (d *dirReader) readAll() (all []tree.Entry, err error) {
	var names []string
	if d.partial {
		for name := range d.state.lookedUp {
			names = append(names, name)
		}
	} else if d.fd >= 0 {
		fd, err := unix.Open(procFDPath(d.fd), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if err != nil {
			return nil, &fs.PathError{Op: "list", Path: d.state.path, Err: err}
		}
		f := os.NewFile(uintptr(fd), d.state.path)
		defer f.Close()
		if names, err = f.Readdirnames(-1); err != nil {
			return nil, err
		}
	}
	slices.Sort(names)
	all = make([]tree.Entry, 0, len(names))
	for _, name := range names {
		if e, ok := d.entry(name); ok {
			all = append(all, e)
		}
	}
	return all, nil
}

// refresh returns entries with some of them read again.
func (d *dirReader) refresh(was []tree.Entry, names map[string]bool) []tree.Entry {
	all := was
	for name := range names {
		i, had := tree.Find(all, name)
		e, has := tree.Entry{}, false
		if !d.partial || d.state.lookedUp[name] {
			e, has = d.entry(name)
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

// entry returns a name in the folder; false: it is not there.
func (d *dirReader) entry(name string) (e tree.Entry, ok bool) {
	var st unix.Stat_t
	if d.fd < 0 || isInternalName(name) {
		return e, false
	}
	if err := unix.Fstatat(d.fd, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil { // if it is there, it may be a lost file system
		return tree.Entry{Name: name, Mode: tree.TypeFile, Nlink: 1, Withheld: true}, err != unix.ENOENT
	}
	what, kind := uint32(0), st.Mode&tree.TypeMask
	switch {
	case kind == tree.TypeFolder || st.Nlink > 1: // it changes with what is in it, or by another name
		what = allEvents
	case kind == tree.TypeFile && d.writable:
		what = linkEvents
	}
	if what != 0 {
		d.machine.mu.Lock()
		isNew := d.machine.watch(d.state, name, procFDPath(d.fd)+"/"+name, what)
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
	return d.visibleEntry(name, &st)
}

func entryFromStat(name string, st *unix.Stat_t) tree.Entry {
	return tree.Entry{Name: name, Mode: st.Mode, UID: st.Uid, GID: st.Gid, Nlink: uint32(st.Nlink), Size: st.Size, Blocks: st.Blocks,
		MTime: st.Mtim.Nano(), CTime: st.Ctim.Nano(), Ino: st.Ino, Dev: st.Dev, Rdev: st.Rdev}
}

// visibleEntry returns a name in the folder as members see it.
func (d *dirReader) visibleEntry(name string, st *unix.Stat_t) (e tree.Entry, ok bool) {
	rights := d.machine.accessTo(strings.TrimSuffix(d.state.path, "/")+"/"+name, st.Mode)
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
		e.Withheld = rights&mayList == 0 || d.private
	default:
		e.Withheld = rights&(mayRead|mayReadSettings|perMachine) == 0 || d.private
	}
	return e, true
}
