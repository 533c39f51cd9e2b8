package differential

import (
	"encoding/binary"
	"maps"
	"slices"
)

// A model is a local directory, together with the files that a number of threads have open in it.
type model struct {
	names   map[string]int // the inode of each name
	inodes  map[int]File
	handles []handle // slots entries for each thread
}

// A handle is an open file or a mapping. The zero handle is closed.
type handle struct {
	inode   int
	appends bool
	lock    lockLevel
}

type lockLevel byte

const (
	unlocked lockLevel = iota
	sharedLock
	exclusiveLock
)

// newModel returns a model with the given files. Their inodes have negative numbers.
func newModel(files map[string]File, threads int) *model {
	m := &model{names: make(map[string]int), inodes: make(map[int]File), handles: make([]handle, threads*slots)}
	for i, name := range slices.Sorted(maps.Keys(files)) {
		m.names[name], m.inodes[-1-i] = -1-i, files[name]
	}
	return m
}

func (m *model) clone() *model {
	return &model{maps.Clone(m.names), maps.Clone(m.inodes), slices.Clone(m.handles)}
}

// apply performs the operation of e for a thread, and reports whether it has the result that e has recorded. If not,
// the model must not be used again.
func (m *model) apply(thread int, e *Event) bool {
	h := &m.handles[thread*slots+e.Op.Slot]
	var got Result
	switch e.Op.Kind {
	case Open:
		got.Err = m.open(h, e.Op, e.At)
	case Lock, TryLock:
		got.Err = m.lock(h, e.Op.Flags)
	case Close, Unmap:
		*h = handle{}
	case Map:
	case Read:
		got.Data = m.inodes[h.inode].Data
	case Write, Increment, Store:
		got.Err = m.write(h, e.Op)
	default:
		got = m.byName(e.Op)
	}
	if got.Time == unknown {
		got.Time = e.Result.Time
	}
	return got == e.Result
}

// open opens a file. If it creates the file, the inode gets the number fresh.
func (m *model) open(h *handle, op Op, fresh int) (err string) {
	inode, exists := m.names[op.Name]
	switch {
	case !exists && op.Flags&Create == 0:
		return errMissing
	case !exists:
		inode = fresh
		m.names[op.Name], m.inodes[inode] = inode, File{Mode: newMode}
	case op.Flags&Truncate != 0:
		m.inodes[inode] = File{Mode: m.inodes[inode].Mode}
	}
	*h = handle{inode: inode, appends: op.Flags&Append != 0}
	return ""
}

func (m *model) lock(h *handle, flags Flags) (err string) {
	level := exclusiveLock
	if flags&Shared != 0 {
		level = sharedLock
	}
	for _, other := range m.handles {
		if other.inode == h.inode && other.lock != unlocked && max(other.lock, level) == exclusiveLock {
			return errLocked
		}
	}
	h.lock = level
	return ""
}

func (m *model) write(h *handle, op Op) (err string) {
	f := m.inodes[h.inode]
	f.Time = recent
	if op.Kind == Store {
		if f.Data == "" {
			return errFault
		}
		f.Time = unknown
	}
	if h.appends {
		f.Data += op.Data
	} else {
		f.Data = op.Data + f.Data[min(len(op.Data), len(f.Data)):]
	}
	m.inodes[h.inode] = f
	return ""
}

// byName performs an operation that needs no open file.
func (m *model) byName(op Op) (r Result) {
	inode, exists := m.names[op.Name]
	if !exists {
		return Result{Err: errMissing}
	}
	f := m.inodes[inode]
	target, taken := m.names[op.To]
	switch op.Kind {
	case Rename:
		if target != inode { // renaming one link of a file to another does nothing
			m.names[op.To] = inode
			delete(m.names, op.Name)
		}
	case Link:
		if taken {
			return Result{Err: errExists}
		}
		m.names[op.To] = inode
	case Remove:
		delete(m.names, op.Name)
	case Chmod:
		f.Mode = op.Mode
	case SetTime:
		f.Time = op.Time
	case Stat:
		r.Mode, r.Time = f.Mode, f.Time
	}
	m.inodes[inode] = f
	return r
}

// matches reports whether the model has exactly these files, with the same names linked to each other.
func (m *model) matches(files map[string]Entry) bool {
	for name, e := range files {
		inode, exists := m.names[name]
		f := m.inodes[inode]
		if f.Time == unknown {
			f.Time = e.Time
		}
		if !exists || f != e.File {
			return false
		}
		for otherName, other := range files {
			if (m.names[otherName] == inode) != (other.Inode == e.Inode) {
				return false
			}
		}
	}
	return len(files) == len(m.names)
}

// appendKey appends bytes that are equal for two models only if the models behave alike from now on.
func (m *model) appendKey(key []byte) []byte {
	appendInode := func(inode int) {
		f := m.inodes[inode]
		key = binary.AppendVarint(key, int64(inode))
		key = binary.AppendVarint(key, int64(f.Mode))
		key = append(append(append(key, byte(f.Time)), f.Data...), 0)
	}
	for _, h := range m.handles {
		key = append(key, byte(h.lock))
		appendInode(h.inode)
	}
	for _, name := range slices.Sorted(maps.Keys(m.names)) {
		key = append(append(key, name...), 0)
		appendInode(m.names[name])
	}
	return key
}
