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

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/view/tree"
)

// A watcher has the kernel report what changes in folders. It is under the lock of the machine.
type watcher struct {
	notify int              // inotify; -1: there is none
	marks  map[int32][]mark // what a watch is for
	budget int              // how many watches there may be
	buffer []byte
	stale  map[*folder]bool // those with names that may have changed
	polled map[*folder]bool // those with names of which no event tells
	mounts mounts
	linked map[inode]bool // files that have several names: the lists with others of them may be from before

	first, last uint64 // the numbers of changes begin here; that of the last one
}

type inode struct{ dev, number uint64 }

// A mark is a folder, or an entry of one.
type mark struct {
	folder *folder
	name   string // "": the folder
}

// links tells that a file gets another name. All else is in the events of its folder.
const links = unix.IN_ATTRIB

const events = unix.IN_ATTRIB | unix.IN_CREATE | unix.IN_DELETE | unix.IN_MODIFY | unix.IN_CLOSE_WRITE | unix.IN_MOVE | unix.IN_DELETE_SELF | unix.IN_MOVE_SELF

func (w *watcher) open() {
	w.first = rand.Uint64()>>2 | 1<<40 // so what members know of another Machine is not taken for this one's
	w.last = w.first
	w.marks, w.buffer = make(map[int32][]mark), make([]byte, 1<<16)
	w.stale, w.polled, w.linked = make(map[*folder]bool), make(map[*folder]bool), make(map[inode]bool)
	var err error
	if w.notify, err = unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC); err != nil {
		w.notify = -1
	}
	w.mounts.open()
	text, _ := os.ReadFile("/proc/sys/fs/inotify/max_user_watches")
	most, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	w.budget = most / 2 // the user's editors need some, too
}

// Close frees what the machine holds. Its other methods go on working, slowly.
func (m *Machine) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mounts.close()
	if m.notify < 0 {
		return nil
	}
	fd := m.notify
	m.notify = -1
	return unix.Close(fd)
}

// watch has changes of a folder (name ""), or of an entry that is at a path, reported from now on. It reports whether they were not before.
func (w *watcher) watch(f *folder, name, at string, what uint32) (isNew bool) {
	id, budget := -1, w.budget
	if name != "" { // else at is a link to the folder
		what |= unix.IN_DONT_FOLLOW
	}
	if what&unix.IN_MODIFY == 0 {
		budget /= 2 // a folder without a watch costs more than a file
	}
	if w.notify >= 0 && (name != "" || isLocal(at)) {
		var err error
		if id, err = unix.InotifyAddWatch(w.notify, at, what); err != nil {
			id = -1
		} else if _, has := w.marks[int32(id)]; !has && len(w.marks) >= budget {
			_, _ = unix.InotifyRmWatch(w.notify, uint32(id))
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
		w.polled[f] = true
	} else {
		w.marks[int32(id)] = append(w.marks[int32(id)], mark{f, name})
	}
	return true
}

// unwatch ends what watch began.
func (w *watcher) unwatch(f *folder, name string) {
	id, had := f.watches[name]
	delete(f.watches, name)
	if !had || id < 0 {
		return
	}
	w.marks[id] = slices.DeleteFunc(w.marks[id], func(m mark) bool { return m == mark{f, name} })
	if len(w.marks[id]) == 0 {
		delete(w.marks, id)
		if w.notify >= 0 {
			_, _ = unix.InotifyRmWatch(w.notify, uint32(id))
		}
	}
}

// local are the file systems that report every change, by their type: only this machine writes them.
var local = map[int64]bool{unix.EXT4_SUPER_MAGIC: true, unix.XFS_SUPER_MAGIC: true, unix.BTRFS_SUPER_MAGIC: true, unix.TMPFS_MAGIC: true, unix.RAMFS_MAGIC: true, unix.F2FS_SUPER_MAGIC: true,
	unix.OVERLAYFS_SUPER_MAGIC: true, unix.SQUASHFS_MAGIC: true, unix.EROFS_SUPER_MAGIC_V1: true, unix.ISOFS_SUPER_MAGIC: true, unix.MSDOS_SUPER_MAGIC: true, unix.EXFAT_SUPER_MAGIC: true,
	unix.ECRYPTFS_SUPER_MAGIC: true, unix.NILFS_SUPER_MAGIC: true, unix.REISERFS_SUPER_MAGIC: true, 0x2fc12fc1: true /* ZFS */, 0xca451a4e: true /* bcachefs */, 0x7366746e: true /* NTFS3 */}

func isLocal(at string) bool {
	var st unix.Statfs_t
	return unix.Statfs(at, &st) == nil && local[int64(st.Type)]
}

// suspect notes that a name in a folder may have changed; "": all names.
func (m *Machine) suspect(dir, name string) {
	if f := m.folders[dir]; f != nil {
		m.watcher.suspect(f, name)
	}
}

func (w *watcher) suspect(f *folder, name string) {
	if f.stale == nil {
		f.stale = make(map[string]bool)
	}
	f.stale[name] = true
	w.stale[f] = true
}

// suspectBelow notes that a folder, and all that is in it, may have changed.
func (m *Machine) suspectBelow(dir string) {
	if m.folders[dir] == nil { // members have asked for nothing in it
		return
	}
	for at, f := range m.folders {
		if within(dir, at) {
			m.watcher.suspect(f, "")
		}
	}
}

// drain takes all events that there are, with the lock held.
func (m *Machine) drain() {
	for _, at := range m.mounts.changed() {
		m.suspect(path.Dir(at), path.Base(at))
		m.suspectBelow(at)
	}
	for m.notify >= 0 {
		n, err := unix.Read(m.notify, m.buffer)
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
			m.take(id, mask, strings.TrimRight(string(name), "\x00"))
		}
	}
}

// take notes what an event says.
func (m *Machine) take(id int32, mask uint32, name string) {
	if mask&unix.IN_Q_OVERFLOW != 0 { // some events are lost
		m.suspectBelow("/")
	}
	for _, k := range m.marks[id] {
		if mask&unix.IN_CLOSE_WRITE != 0 {
			k.folder.noteClosed(name)
		}
		switch {
		case k.name != "":
			m.watcher.suspect(k.folder, k.name)
		case name == "", mask&unix.IN_ISDIR != 0 && mask&(unix.IN_CREATE|unix.IN_DELETE|unix.IN_MOVE) != 0:
			m.suspectBelow(path.Join(k.folder.dir, name))
			fallthrough
		default:
			m.watcher.suspect(k.folder, name)
		}
		if mask&unix.IN_IGNORED != 0 {
			delete(k.folder.watches, k.name)
		}
	}
	if mask&unix.IN_IGNORED != 0 {
		delete(m.marks, id)
	}
}

// doubts returns the names to read again, by folder; "": all of them. At first those are among them that events tell of, or never do.
func (m *Machine) doubts(first bool) map[*folder]map[string]bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := make(map[*folder]map[string]bool, len(m.stale)+len(m.polled))
	if first {
		m.drain()
		for f := range m.polled {
			if all[f] = f.doubts(); len(all[f]) == 0 {
				delete(all, f)
				delete(m.polled, f)
			}
		}
	}
	for f := range m.stale {
		all[f] = f.doubts()
		f.stale = nil
	}
	clear(m.stale)
	return all
}

// doubtsOf returns the names of a folder to read again. They stay doubts: a question for changes that comes meanwhile finds them.
func (m *Machine) doubtsOf(f *folder) map[string]bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.drain()
	all := f.doubts()
	if _, watched := f.watches[""]; !watched { // it was missing, or is new
		all[""] = true
	}
	return all
}

// doubts returns the names that may have changed, and those of which no event tells.
func (f *folder) doubts() map[string]bool {
	all := make(map[string]bool, len(f.stale))
	maps.Copy(all, f.stale)
	for name, id := range f.watches {
		if id < 0 {
			all[name] = true
		}
	}
	return all
}

// Changed returns the folders that have changed since an earlier answer, of which since is the Next. An asker begins with 0, before it lists anything.
// Every change that was made before the question is in the answer. A lost answer does no harm: the asker repeats the question.
func (m *Machine) Changed(since uint64) (Changes, error) {
	m.asking.Lock() // a question that comes meanwhile waits for what this one has found
	defer m.asking.Unlock()
	for doubts := m.doubts(true); len(doubts) > 0; doubts = m.doubts(false) { // what is read again may cast doubt on others
		if err := m.reread(doubts); err != nil {
			return Changes{}, err
		}
		m.suspectOtherNames()
	}
	m.mu.Lock()
	c := Changes{Names: make(map[string][]string), Next: m.last, Lost: since < m.first || since > m.last}
	var changed []*folder
	if !c.Lost && since < m.last {
		for _, f := range m.folders {
			if f.changed > since {
				changed = append(changed, f)
				if names, ok := f.newsSince(since); ok {
					c.Names[f.dir] = names
				}
			}
		}
	}
	m.mu.Unlock()
	c.Folders = make(map[string]tree.Folder, len(changed))
	for _, f := range changed {
		f.mu.Lock()
		if f.told {
			c.Folders[f.dir] = f.now
		}
		f.mu.Unlock()
	}
	return c, nil
}

// reread reads names of folders again.
func (m *Machine) reread(doubts map[*folder]map[string]bool) (err error) {
	for f, names := range doubts {
		f.mu.Lock()
		if f.known && len(names) > 0 {
			err = m.update(f, names, "")
		}
		f.mu.Unlock()
		if err != nil {
			break
		}
	}
	if err != nil { // the next question finds all of them again
		m.mu.Lock()
		defer m.mu.Unlock()
		for f, names := range doubts {
			for name := range names {
				m.watcher.suspect(f, name)
			}
		}
	}
	return err
}

// suspectOtherNames suspects the entries of files that have got another name since their folder was read. The kernel reports that in the folder of
// the new name only.
func (m *Machine) suspectOtherNames() {
	m.mu.Lock()
	linked, folders := m.linked, m.folders
	if len(linked) > 0 {
		m.linked, folders = make(map[inode]bool), maps.Clone(folders)
	}
	m.mu.Unlock()
	if len(linked) == 0 {
		return
	}
	for _, f := range folders {
		f.mu.Lock()
		for _, e := range f.now.Entries {
			if e.Type() != tree.TypeFolder && linked[inode{e.Dev, e.Ino}] {
				m.mu.Lock()
				m.watcher.suspect(f, e.Name)
				m.mu.Unlock()
			}
		}
		f.mu.Unlock()
	}
}

// folder returns what is known of a folder. Those around it are watched as well: one of them may be renamed.
func (m *Machine) folder(dir string) (*folder, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.folders[dir] == nil && len(m.folders) >= maxLooked {
		return nil, errTooMany
	}
	for at := range above(dir) {
		if m.folders[at] != nil {
			break
		}
		f := &folder{dir: at}
		if m.folders[at] = f; at != dir {
			m.watch(f, "", at, events)
		}
	}
	return m.folders[dir], nil
}
