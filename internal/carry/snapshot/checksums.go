package snapshot

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// This file records what a snapshot should contain. repair.go compares the snapshot with that record.

// Checksums describes every path of a snapshot, and follows the changes that results and Makers make. Its methods may be
// called concurrently. It holds no open file, so it need not be closed.
//
// The contents of files are covered by SHA-256 hashes (contenthash.go).
type Checksums struct {
	dir, logFile string
	onDamage     func(path string, lost bool)

	// changeMu is held while a result is applied, while entries are recorded, and during a repair. A reader that finds
	// a difference takes it and looks again, because the difference may be a change that is not recorded yet.
	changeMu     sync.Mutex
	beingWritten map[string]int // the paths that Makers are writing; guarded by changeMu, like the next three fields
	unsaved      []byte         // the frames that could not be appended to logFile yet
	logSize      int64          // the size of the intact part of logFile
	growth       growthRecord   // what growthLogFile should contain

	mu         sync.Mutex                  // guards the fields below, which change only while changeMu is held too
	byDir      map[string]map[string]entry // the entries by directory and name
	numLost    int                         // how many entries are Lost
	wasDeleted bool                        // the whole tree has been missing

	verified sync.Map // a verification for each large file that was read recently, by path
}

// An entry describes one path of a snapshot. The zero value stands for a path that does not exist.
type entry struct {
	Exists      bool
	Mode        fs.FileMode // the type, the permissions and Hollow
	Size, MTime int64
	Inode       uint64
	Hash        hashState // of the contents; "" for a placeholder or an unreadable file
	Data        string    // the target of a symbolic link, or the contents of a file with metadata
	Lost        bool      // the file is a placeholder because its contents were damaged
}

// aboutKey is the key of the entry for aboutFile. The keys of all other entries are absolute paths, so they differ.
const aboutKey = "about/" + aboutFile

// LoadChecksums returns the checksums of the snapshot in dir, which are stored in logFile. If that file is missing or
// damaged, they are computed from the snapshot, which no Maker or result may be changing. onDamage is called for each
// path that is repaired later; lost is true if the path has become a placeholder.
func LoadChecksums(dir, logFile string, onDamage func(path string, lost bool)) (*Checksums, error) {
	c := &Checksums{dir: dir, logFile: logFile, onDamage: onDamage, beingWritten: make(map[string]int), byDir: make(map[string]map[string]entry)}
	b, err := os.ReadFile(logFile)
	if err == nil {
		c.logSize, err = decodeFrames(b, c.set)
	}
	if err == nil && c.get(aboutKey).Exists {
		return c, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errLogDamaged) {
		return nil, err
	}
	c.byDir, c.numLost, c.logSize, c.growth = make(map[string]map[string]entry), 0, 0, growthRecord{}
	return c, c.describeAll()
}

// describeAll records the whole snapshot. The entry for aboutFile comes last, and so shows that the log is complete.
func (c *Checksums) describeAll() error {
	about, err := os.ReadFile(filepath.Join(c.dir, aboutFile))
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(filepath.Join(c.dir, filesDir))
	if err != nil {
		return err
	}
	defer root.Close()
	var b batch
	if err := c.describeTrees(root, "/", []string{"."}, &b); err != nil {
		return err
	}
	c.put(&b, aboutKey, entry{Exists: true, Data: string(about)})
	c.save(&b, true)
	return nil
}

// describeWorkers is how many files of a directory are hashed at a time. The user is waiting for a new snapshot.
const describeWorkers = 4

// describeTrees records the given names in root, which is the directory at, and everything below them.
func (c *Checksums) describeTrees(root *os.Root, at string, names []string, b *batch) error {
	entries, errs := make([]entry, len(names)), make([]error, len(names))
	var workers sync.WaitGroup
	for first := range min(describeWorkers, len(names)) {
		workers.Go(func() {
			for i := first; i < len(names); i += describeWorkers {
				entries[i], errs[i] = describe(root, names[i], entry{})
			}
		})
	}
	workers.Wait()
	for i, name := range names {
		err := errs[i]
		c.put(b, path.Join(at, name), entries[i])
		if err == nil && entries[i].Mode.IsDir() {
			err = c.describeChildren(root, name, path.Join(at, name), b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// describeChildren records everything below the directory at, which has the given name in parent.
func (c *Checksums) describeChildren(parent *os.Root, name, at string, b *batch) error {
	dir, err := parent.OpenRoot(name)
	if err != nil {
		return err
	}
	defer dir.Close()
	listing, err := dir.Open(".")
	if err != nil {
		return err
	}
	names, err := listing.Readdirnames(-1) // ReadDir would stat each file once more
	if err = errors.Join(err, listing.Close()); err != nil {
		return err
	}
	slices.Sort(names)
	return c.describeTrees(dir, at, names, b)
}

// describe returns the entry for a name in root. was is the previous entry. If a file is still the same inode, it has
// at most been appended to, so its checksum is extended. Damage to its earlier contents then remains detectable.
func describe(root *os.Root, name string, was entry) (e entry, err error) {
	info, err := root.Lstat(name)
	if isGone(err) {
		return entry{}, nil
	} else if err != nil {
		return e, err
	}
	e = entry{Exists: true, Mode: info.Mode() & recordedModeBits, Size: info.Size(), MTime: info.ModTime().UnixNano(), Inode: entryFromInfo(info).Ino}
	sameFile := was.Exists && was.Inode == e.Inode && was.Size <= e.Size
	switch {
	case info.IsDir():
		return entry{Exists: true, Mode: e.Mode}, nil
	case !info.Mode().IsRegular():
		e.Data, err = root.Readlink(name)
	case path.Base(name) == nameHashesFile:
		var data []byte
		data, err = root.ReadFile(name)
		e.Data = string(data)
	case e.Mode&Hollow != 0:
		e.Lost = was.Lost
	case sameFile && was.Mode&Hollow != 0: // a result has changed the permissions of a placeholder
		e.Mode, e.Lost = e.Mode|Hollow, was.Lost
		err = root.Chmod(name, e.Mode)
	default:
		if !sameFile || was.Hash == "" {
			was = entry{}
		}
		if e.Hash, err = was.Hash.extend(root, name, was.Size, e.Size); errors.Is(err, fs.ErrPermission) { // no command can read the file either
			err = nil
		}
	}
	return e, err
}

const recordedModeBits = fs.ModeType | fs.ModePerm | Hollow

func (c *Checksums) get(at string) entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byDir[path.Dir(at)][path.Base(at)]
}

// set changes an entry in memory. If the path is no longer a directory, the entries below it are dropped.
func (c *Checksums) set(at string, e entry) {
	if at == growthKey {
		c.growth.writeAt(e.Size, e.Data)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.setLocked(at, e)
}

func (c *Checksums) setLocked(at string, e entry) {
	dir, name := path.Dir(at), path.Base(at)
	was := c.byDir[dir][name]
	if was.Mode.IsDir() && !e.Mode.IsDir() && at != dir {
		for child := range c.byDir[at] {
			if below := path.Join(at, child); len(below) > len(at) {
				c.setLocked(below, entry{})
			}
		}
		delete(c.byDir, at)
	}
	if was.Lost {
		c.numLost--
	}
	if !e.Exists {
		delete(c.byDir[dir], name)
		return
	}
	if c.byDir[dir] == nil {
		c.byDir[dir] = make(map[string]entry)
	}
	if c.byDir[dir][name] = e; e.Lost {
		c.numLost++
	}
}

// put changes an entry, and adds the change to b.
func (c *Checksums) put(b *batch, at string, e entry) {
	c.set(at, e)
	b.add(at, e)
}

// record brings the entries for some absolute paths up to date after a change. If rewritten is true, files may have
// been overwritten in place. changeMu must be held.
func (c *Checksums) record(root *os.Root, parent *parentCache, paths []string, rewritten, sync bool) {
	var b batch
	slices.Sort(paths) // a directory precedes its contents
	for _, at := range slices.Compact(paths) {
		c.recordPath(root, parent, at, rewritten, &b)
	}
	c.save(&b, sync)
}

func (c *Checksums) recordPath(root *os.Root, parent *parentCache, at string, rewritten bool, b *batch) {
	if up := path.Dir(at); up != at && !c.get(up).Mode.IsDir() {
		c.recordPath(root, parent, up, rewritten, b)
		if !c.get(up).Mode.IsDir() {
			return
		}
	}
	was := c.get(at)
	from := was
	if rewritten {
		from.Exists = false
	}
	var e entry
	dir, name, err := parent.open(root, at)
	if err == nil {
		e, err = describe(dir, name, from)
	}
	if err != nil {
		e = entry{} // a path without an entry is served unchecked, which is better than undoing its change
	}
	if e == was {
		return
	}
	if c.put(b, at, e); e.Mode.IsRegular() && e.Exists && was.Inode == e.Inode {
		for _, other := range c.otherNames(root, at, was) {
			c.put(b, other, e)
		}
	}
}

// otherNames returns the other hard links of a file that has changed in place. They still have the entry was.
func (c *Checksums) otherNames(root *os.Root, at string, was entry) (names []string) {
	if info, err := root.Lstat(relPath(at)); err != nil || entryFromInfo(info).Nlink < 2 {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for dir, entries := range c.byDir {
		for name, e := range entries {
			if e == was {
				names = append(names, path.Join(dir, name))
			}
		}
	}
	return names
}

// Losses returns how many files have become placeholders because they were damaged. If the whole snapshot has been
// deleted, the number is at least 1.
func (c *Checksums) Losses() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.wasDeleted {
		return max(1, c.numLost)
	}
	return c.numLost
}

// IsLost reports whether a file of the snapshot has become a placeholder because it was damaged.
func (c *Checksums) IsLost(at string) bool { return c.get(at).Lost }

// Guard makes the Snapshot check its files against c before it serves them, and record its changes in c.
func (s *Snapshot) Guard(c *Checksums) { s.checksums.Store(c) }

// Change calls apply, which applies a result that changes the given absolute paths, and records the changes. It first
// repairs these paths, so that the result finds them as its command did.
func (s *Snapshot) Change(paths []string, apply func()) error {
	c := s.checksums.Load()
	if c == nil {
		apply()
		return nil
	}
	c.changeMu.Lock()
	defer c.changeMu.Unlock()
	var repaired string // most new files share their directory with the previous one
	for _, at := range paths {
		known := c.nearestKnown(at)
		if known == repaired {
			continue
		}
		if err := c.repair(s, known, false); err != nil {
			return err
		}
		repaired = known
	}
	s.takeChangedPaths()
	apply()
	var parent parentCache
	defer parent.close()
	c.record(s.files, &parent, append(s.takeChangedPaths(), paths...), false, true)
	return nil
}

// track announces that the Maker writes the given paths. The caller must call done afterwards, which records the paths
// unless *err is set.
func (m *Maker) track(err *error, paths ...string) (done func()) {
	c := m.checksums
	if c == nil {
		return func() {}
	}
	count := func(n int) {
		for _, at := range paths {
			if c.beingWritten[at] += n; c.beingWritten[at] == 0 {
				delete(c.beingWritten, at)
			}
		}
	}
	c.changeMu.Lock()
	defer c.changeMu.Unlock()
	count(1)
	return func() {
		c.changeMu.Lock()
		defer c.changeMu.Unlock()
		if count(-1); *err == nil {
			c.record(m.files, &m.parent, paths, true, false)
		}
	}
}

// A verification records that a large file matched its checksum. Peers request such a file piece by piece, and it would
// otherwise be read completely for each piece.
type verification struct {
	entry   entry
	ctime   int64 // changes with every write, but not if the disk itself decays
	expires time.Time
}

const (
	// minCachedSize is the size in bytes from which the verification of a file is remembered.
	minCachedSize = 1 << 20
	// A verification is valid for verificationTTL, plus verificationCostFactor times as long as it took.
	verificationTTL, verificationCostFactor = 10 * time.Second, 50
)

// hasContents reports whether a file that has the size and time of e also has its checksum.
func (c *Checksums) hasContents(root *os.Root, name, at string, info fs.FileInfo, e entry) (bool, error) {
	ctime, began := entryFromInfo(info).CTime, time.Now()
	if v, ok := c.verified.Load(at); ok {
		if v := v.(verification); v.entry == e && v.ctime == ctime && began.Before(v.expires) {
			return true, nil
		}
	}
	ok, err := e.Hash.matches(root, name, e.Size)
	if ok && e.Size >= minCachedSize {
		valid := verificationTTL + verificationCostFactor*time.Since(began)
		c.verified.Store(at, verification{e, ctime, time.Now().Add(valid)})
	}
	return ok, err
}
