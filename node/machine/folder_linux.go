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
type folder struct {
	dir string

	mu     sync.Mutex      // held while the folder is read
	known  bool            // now was read
	now    tree.Folder     // its entries are never written again: members have them
	looked map[string]bool // the names for which members have asked: the entries, if the folder may not be listed
	told   bool            // members know the list

	// Under the lock of the machine:
	changed uint64            // when the list was last another one, as a number of the watcher
	news    map[string]uint64 // names that have changed, and when last; all of those since newest
	newest  uint64
	watches map[string]int32  // of the folder (""), and of entries that can change without an event of the folder; -1: by stat only
	stale   map[string]bool   // names that may have changed; "": all of them
	read    map[string]bool   // names of files that members have cached; true: a writer has closed it since the last check
	filled  map[string]uint64 // names of files that were empty, and when they last stopped being so
}

// maxLooked bounds the folders for which members can ask, and the names in those that they may not list. Each takes some hundred bytes here.
const maxLooked = 1_000_000

var errTooMany = fmt.Errorf("commands on other machines have looked up more than %d file names, which is the limit: run the command on this machine", maxLooked)

// List returns what is in a folder. If it may not be listed, that are the names for which members have asked. The caller does not write to the entries.
func (m *Machine) List(dir string) (tree.Folder, error) {
	if err := check(dir); err != nil {
		return tree.Folder{}, err
	}
	f, err := m.folder(dir)
	if err != nil {
		return tree.Folder{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.told = true
	if names := m.doubtsOf(f); !f.known || len(names) > 0 {
		err = m.update(f, names, "")
	}
	return f.now, err
}

// Look returns a path in a folder that may not be listed. The error wraps fs.ErrNotExist if there is none.
func (m *Machine) Look(at string) (e tree.Entry, err error) {
	if err := check(at); err != nil {
		return e, err
	}
	if at == "/" {
		var st unix.Stat_t
		err = unix.Stat(at, &st)
		return describe(at, &st), err
	}
	name := path.Base(at)
	f, err := m.folder(path.Dir(at))
	if err != nil {
		return e, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	names, first := m.doubtsOf(f), ""
	if !f.looked[name] {
		if err := m.remember(f, name); err != nil {
			return e, err
		}
		names[name], first = true, name
	}
	if !f.known || names[name] || names[""] {
		if err := m.update(f, names, first); err != nil {
			return e, err
		}
	}
	if i, ok := tree.Find(f.now.Entries, name); ok {
		return f.now.Entries[i], nil
	}
	return e, &fs.PathError{Op: "find", Path: at, Err: fs.ErrNotExist}
}

func (m *Machine) remember(f *folder, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.looked >= maxLooked {
		return errTooMany
	}
	m.looked++
	if f.looked == nil {
		f.looked = make(map[string]bool)
	}
	f.looked[name] = true
	return nil
}

// update reads names of a folder again ("": all of them), with its lock held. It notes if the list is another one then, but for a name that is asked
// for the first time.
func (m *Machine) update(f *folder, names map[string]bool, first string) error {
	d, err := m.enter(f)
	if err != nil {
		return err
	}
	defer d.close()
	was, known := f.now, f.known
	now := tree.Folder{Own: d.own, Missing: d.missing, Partial: d.partial, Entries: was.Entries}
	other := now.Own != was.Own || now.Missing != was.Missing || now.Partial != was.Partial
	if names[""] || !known || now.Missing != was.Missing || now.Partial != was.Partial {
		if now.Entries, err = d.all(); err != nil {
			return err
		}
		names = make(map[string]bool)
		for _, e := range slices.Concat(was.Entries, now.Entries) {
			names[e.Name] = true
		}
	} else {
		now.Entries = d.replace(was.Entries, names)
	}
	f.now, f.known = now, true
	m.mu.Lock()
	defer m.mu.Unlock()
	if !known {
		f.newest = m.last
		return nil
	}
	next := m.last + 1
	for name := range names {
		a, b := entryOf(was.Entries, name), entryOf(now.Entries, name)
		if a != b && (name != first || a.Name != "") {
			other = true
			f.note(name, next)
			if d.works && a.Type() == tree.TypeFile && a.Size == 0 && b.Size > 0 {
				m.noteFilled(f, name, next)
			}
		}
		if a.Type() == tree.TypeFolder && (a.Ino != b.Ino || a.Dev != b.Dev) {
			m.suspectBelow(path.Join(f.dir, name)) // another folder has its path
		}
	}
	if now.Partial != was.Partial || now.Missing != was.Missing { // members do not have the names in it, or others
		f.newest = next
	}
	if other {
		m.last, f.changed = next, next
	}
	return nil
}

// mostNews is how many names are noted of a folder. If more have changed, its whole list is the answer.
const mostNews = 1000

// note records that a name has changed, with the lock of the machine held.
func (f *folder) note(name string, when uint64) {
	if f.news == nil || len(f.news) >= mostNews {
		if f.news != nil {
			f.newest = when
		}
		f.news = make(map[string]uint64)
	}
	f.news[name] = when
}

// newsSince returns the names that have changed since; false: that is not known. The lock of the machine is held.
func (f *folder) newsSince(since uint64) (names []string, ok bool) {
	if since < f.newest {
		return nil, false
	}
	for name, when := range f.news {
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
type dir struct {
	m                *Machine
	f                *folder
	fd               int // -1: nothing is in it
	own              tree.Entry
	missing, partial bool
	closed           bool // other users of this machine may not find names in it
	works            bool // it is of the user's work
	buffer           []byte
}

func (d *dir) close() {
	if d.fd >= 0 {
		unix.Close(d.fd)
	}
}

// enter opens a folder. It is watched from then on, so no change is between reading and watching.
func (m *Machine) enter(f *folder) (*dir, error) {
	d := &dir{m: m, f: f, fd: -1}
	if m.judge(f.dir, tree.TypeFolder)&own != 0 {
		return d, nil
	}
	fd, err := openPath(f.dir, unix.O_PATH|unix.O_DIRECTORY)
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
		return nil, &fs.PathError{Op: "list", Path: f.dir, Err: err}
	}
	m.mu.Lock()
	m.watch(f, "", self(fd), events)
	m.mu.Unlock()
	d.own = describe(path.Base(f.dir), &st)
	rights := m.judge(f.dir, st.Mode)
	if rights&list == 0 {
		m.findLinks()
		rights = m.judge(f.dir, st.Mode)
	}
	d.closed = m.judge(f.dir, tree.TypeFolder|0o777)&everyone != 0 && !isOpen(f.dir)
	d.own.Withheld, d.works = rights&list == 0 || d.closed, rights&change != 0
	d.partial = d.own.Withheld || unix.Faccessat(fd, ".", unix.R_OK, unix.AT_EACCESS) != nil
	return d, nil
}

// all returns all entries that members may see.
func (d *dir) all() (all []tree.Entry, err error) {
	var names []string
	if d.partial {
		for name := range d.f.looked {
			names = append(names, name)
		}
	} else if d.fd >= 0 {
		fd, err := unix.Open(self(d.fd), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if err != nil {
			return nil, &fs.PathError{Op: "list", Path: d.f.dir, Err: err}
		}
		f := os.NewFile(uintptr(fd), d.f.dir)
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

// replace returns entries with some of them read again.
func (d *dir) replace(was []tree.Entry, names map[string]bool) []tree.Entry {
	all := was
	for name := range names {
		i, had := tree.Find(all, name)
		e, has := tree.Entry{}, false
		if !d.partial || d.f.looked[name] {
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
func (d *dir) entry(name string) (e tree.Entry, ok bool) {
	var st unix.Stat_t
	if d.fd < 0 || ours(name) {
		return e, false
	}
	if err := unix.Fstatat(d.fd, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil { // if it is there, it may be a lost file system
		return tree.Entry{Name: name, Mode: tree.TypeFile, Nlink: 1, Withheld: true}, err != unix.ENOENT
	}
	what, kind := uint32(0), st.Mode&tree.TypeMask
	switch {
	case kind == tree.TypeFolder || st.Nlink > 1: // it changes with what is in it, or by another name
		what = events
	case kind == tree.TypeFile && d.works:
		what = links
	}
	if what != 0 {
		d.m.mu.Lock()
		isNew := d.m.watch(d.f, name, self(d.fd)+"/"+name, what)
		d.m.mu.Unlock()
		if isNew && unix.Fstatat(d.fd, name, &st, unix.AT_SYMLINK_NOFOLLOW) != nil {
			return e, false
		}
		if isNew && kind != tree.TypeFolder && st.Nlink > 1 {
			d.m.mu.Lock()
			d.m.linked[inode{st.Dev, st.Ino}] = true
			d.m.mu.Unlock()
		}
	}
	return d.show(name, &st)
}

func describe(name string, st *unix.Stat_t) tree.Entry {
	return tree.Entry{Name: name, Mode: st.Mode, UID: st.Uid, GID: st.Gid, Nlink: uint32(st.Nlink), Size: st.Size, Blocks: st.Blocks,
		MTime: st.Mtim.Nano(), CTime: st.Ctim.Nano(), Ino: st.Ino, Dev: st.Dev, Rdev: st.Rdev}
}

// show returns a name in the folder as members see it.
func (d *dir) show(name string, st *unix.Stat_t) (e tree.Entry, ok bool) {
	rights := d.m.judge(strings.TrimSuffix(d.f.dir, "/")+"/"+name, st.Mode)
	if rights&own != 0 && st.Mode&tree.TypeMask != tree.TypeFolder {
		st.Mode, st.Size, st.Blocks = tree.TypeFile|0o644, 0, 0
	}
	e = describe(name, st)
	switch st.Mode & tree.TypeMask {
	case tree.TypeLink:
		if d.buffer == nil {
			d.buffer = make([]byte, unix.PathMax)
		}
		n, err := unix.Readlinkat(d.fd, name, d.buffer)
		e.Link = string(d.buffer[:max(n, 0)])
		return e, err == nil
	case tree.TypeFolder:
		e.Withheld = rights&list == 0 || d.closed
	default:
		e.Withheld = rights&(read|settled|own) == 0 || d.closed
	}
	return e, true
}
