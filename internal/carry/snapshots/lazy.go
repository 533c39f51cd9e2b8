package snapshots

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"sync"
	"time"

	"github.com/filchsched/filch/internal/base/stall"
	"github.com/filchsched/filch/internal/carry/homeclient"
	"github.com/filchsched/filch/internal/carry/installed"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/snapshot"
	"github.com/filchsched/filch/internal/carry/view/tree"
	"github.com/filchsched/filch/internal/carry/wire"
)

// A Lazy is a snapshot that adds paths to its tree when a command first needs them. They come from the
// snapshot's installed files or else from its origin, the machine from which it was taken, if that machine is online.
type Lazy struct {
	*snapshot.Snapshot
	installed *installed.Set // nil if the snapshot was stored without an index; its commands never pause for consent
	connect   Connect
	sent      *SentTasks
	ctx       context.Context // cancelled by Close
	cancel    context.CancelFunc

	closeMu   sync.RWMutex // read-locked while a path is added, so that Close can wait for that
	entriesMu sync.RWMutex // locked while entries are half made, and read-locked while they are read
	fileLocks sync.Map     // by path, a *sync.Mutex that is held while the file's contents are added
	consent   consentState

	mu       sync.Mutex // guards the fields below
	retryAt  time.Time  // the origin is not contacted before this time
	wanted   string     // the last path that only the origin could have supplied
	wantedAt time.Time
}

const (
	// originTimeout is how long the machine with a snapshot's original files may take to answer the first request.
	// originRetryDelay is how long it is not contacted after a request has failed.
	originTimeout, originRetryDelay = 3 * time.Second, 2 * time.Second
	// wantedTTL is how long a path counts as wanted after a request for it has failed. A waiting command repeats its
	// request well within that time.
	wantedTTL = 10 * time.Second
)

// Open opens the snapshot that is stored at the path at. It reaches the origin through connect, and records in sent the
// tasks that have to restart there. The caller closes the snapshot.
func Open(at string, connect Connect, sent *SentTasks) (*Lazy, error) {
	stored, err := snapshot.Open(at)
	if err != nil {
		return nil, err
	}
	g := &Lazy{Snapshot: stored, connect: connect, sent: sent}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g, nil
}

// Stored implements folder.LazySnapshot.
func (g *Lazy) Stored() *snapshot.Snapshot { return g.Snapshot }

// UseInstalled implements folder.LazySnapshot.
func (g *Lazy) UseInstalled(set *installed.Set) {
	if g.installed = set; set != nil {
		g.UserMayRead = set.UserMayRead
	}
}

// Wanted implements folder.LazySnapshot.
func (g *Lazy) Wanted() (at, show string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.wanted == "" || time.Since(g.wantedAt) > wantedTTL {
		return "", ""
	}
	return g.wanted, g.pathToShow(g.wanted)
}

// pathToShow returns the argument for --allow-write that puts a path into a snapshot.
func (g *Lazy) pathToShow(at string) string {
	if g.IsInstalled(at) {
		return at
	}
	return g.Kept.PathToShow(at)
}

// Close implements folder.LazySnapshot.
func (g *Lazy) Close() error {
	g.cancel()
	g.closeMu.Lock()
	defer g.closeMu.Unlock()
	g.installed.Close()
	g.installed = nil
	return g.Snapshot.Close()
}

// List implements folder.LazySnapshot.
func (g *Lazy) List(dir string) (f tree.Folder, err error) {
	err = g.addIfMissing(dir, false, func() (err error) { f, err = g.Snapshot.List(dir); return err })
	return f, err
}

// Look implements folder.LazySnapshot.
func (g *Lazy) Look(at string) (e tree.Entry, err error) {
	err = g.addIfMissing(at, false, func() (err error) { e, err = g.Snapshot.Look(at); return err })
	return e, err
}

// Open implements folder.LazySnapshot.
func (g *Lazy) Open(at string, e *tree.Entry) (f *os.File, err error) {
	err = g.addIfMissing(at, true, func() (err error) { f, err = g.Snapshot.Open(at, e); return err })
	return f, err
}

// addIfMissing calls look. If that fails with snapshot.ErrAway, it adds the path at, with its contents if these are
// wanted, and calls look again.
func (g *Lazy) addIfMissing(at string, contents bool, look func() error) (err error) {
	isMissing := func() bool {
		g.entriesMu.RLock()
		defer g.entriesMu.RUnlock()
		err = look()
		return errors.Is(err, snapshot.ErrAway)
	}
	if !isMissing() {
		return err
	}
	g.closeMu.RLock()
	defer g.closeMu.RUnlock()
	if contents {
		defer g.lockFile(at)()
	}
	if why := g.addIndexed(at, !contents); why != nil {
		return why
	}
	if !isMissing() {
		return err
	}
	var why error
	if contents {
		why = g.addContents(at)
		if errors.Is(why, installed.ErrDamaged) { // the damaged contents have left the pool
			why = g.addContents(at)
		}
	} else {
		why = g.askOrigin(func() error { return g.fetch(at, "") })
	}
	if why != nil && !errors.Is(why, snapshot.ErrAway) {
		return why
	}
	wanted := isMissing()
	if wanted && why == nil && !contents && g.installed == nil {
		// Only the index can show that a private directory lacks a name, so waiting for it would never end.
		return fmt.Errorf("%s: %w", at, machine.ErrWithheld)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if wanted {
		g.wanted, g.wantedAt = at, time.Now()
	} else if g.wanted == at {
		g.wanted = ""
	}
	return err
}

// lockFile locks the mutex that is held while the contents of a file are added.
func (g *Lazy) lockFile(at string) (unlock func()) {
	lock, _ := g.fileLocks.LoadOrStore(at, new(sync.Mutex))
	lock.(*sync.Mutex).Lock()
	return lock.(*sync.Mutex).Unlock
}

// addIndexed adds the listings of the ancestors of at from the index of the installed files, as far as it has them. If
// self is set and at is a directory, it adds its listing too.
func (g *Lazy) addIndexed(at string, self bool) error {
	if g.installed == nil {
		return nil
	}
	if up := path.Dir(at); up != at && g.isUnknown(at) {
		if err := g.addIndexed(up, false); err != nil {
			return err
		}
		if err := g.addIndexedDir(up, path.Base(at)); err != nil {
			return err
		}
	}
	if self {
		return g.addIndexedDir(at, "")
	}
	return nil
}

// isUnknown reports whether the tree neither has a path nor knows that it does not exist.
func (g *Lazy) isUnknown(at string) bool {
	g.entriesMu.RLock()
	defer g.entriesMu.RUnlock()
	_, err := g.Snapshot.Look(at)
	return errors.Is(err, snapshot.ErrAway)
}

// addIndexedDir adds the listing of dir from the index. If dir is private, it adds only the entry with the given name.
func (g *Lazy) addIndexedDir(dir, name string) error {
	if e, err := g.Snapshot.Look(dir); err != nil || e.Type() != tree.TypeFolder {
		return nil // a result may have deleted the directory
	}
	f, hashes, ok := g.installed.List(dir, name)
	if !ok {
		return g.addUnknownPrivateDir(dir)
	}
	if f.Partial && g.Kept.ShowsAll() { // the index ignores --allow-write all
		return nil
	}
	return g.addDir(&wire.SnapshotDir{DirUpdate: wire.DirUpdate{Path: dir, Folder: f}, Hashes: wire.OrNoName(hashes)})
}

// addUnknownPrivateDir marks dir as private if it is, and if nothing is known about its names. A command then waits for
// the file that it looks up in dir instead of the listing, so the user learns the name of that file.
func (g *Lazy) addUnknownPrivateDir(dir string) error {
	if g.Kept.MayRead(dir, tree.TypeFolder|0o755) {
		return nil
	}
	to := g.Maker()
	defer to.Close()
	return g.Grow(func() error {
		if _, err := g.Snapshot.List(dir); !errors.Is(err, snapshot.ErrAway) {
			return nil
		}
		return to.Listed(dir, nil, true, nil)
	})
}

// addContents fills the placeholder of a file. It returns snapshot.ErrAway if that needs the origin, which is offline.
func (g *Lazy) addContents(at string) error {
	has, err := g.Snapshot.Look(at)
	if err == nil && !g.Kept.MayRead(at, has.Mode) {
		return fmt.Errorf("%s: %w", at, machine.ErrWithheld)
	}
	if err != nil || g.installed == nil {
		return g.askOrigin(func() error { return g.fetch(path.Dir(at), at) })
	}
	e, ok := g.installed.Look(at)
	if ok && e.Size == has.Size && e.MTime == has.MTime {
		if !g.installed.Has(at, &e) {
			err = g.askOrigin(func() error { return g.installed.Fetch(g.ctx, at, &e) })
		}
		if err == nil {
			err = g.copyInstalled(at, &e)
		}
		if !errors.Is(err, machine.ErrWithheld) || !g.Kept.ShowsAll() {
			return err
		}
	}
	return g.askOrigin(func() error { return g.fetch(path.Dir(at), at) })
}

// copyInstalled fills the placeholder of a file from the installed files.
func (g *Lazy) copyInstalled(at string, e *tree.Entry) error {
	to := g.Maker()
	defer to.Close()
	g.entriesMu.Lock()
	defer g.entriesMu.Unlock()
	err := to.File(at, e, func(file *os.File) error { return g.installed.Copy(file, at, e) })
	if err != nil {
		return errors.Join(fmt.Errorf("%s: %w", at, err), to.Entry(at, e))
	}
	return nil
}

// askOrigin calls ask, unless the origin has just failed to answer. It returns snapshot.ErrAway if there is no answer.
func (g *Lazy) askOrigin(ask func() error) error {
	g.mu.Lock()
	tooSoon := time.Now().Before(g.retryAt)
	g.mu.Unlock()
	if tooSoon {
		return snapshot.ErrAway
	}
	err := ask()
	if err == nil || errors.As(err, new(*wire.RemoteError)) || errors.Is(err, installed.ErrChanged) {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.retryAt = time.Now().Add(originRetryDelay)
	return snapshot.ErrAway
}

// fetch adds the original machine's listings of at and its parent to the snapshot, and the contents of file unless that
// is "".
func (g *Lazy) fetch(at, file string) error {
	source, done, err := g.connect()
	if err != nil {
		return err
	}
	defer done()
	soon, cancel := context.WithTimeout(g.ctx, originTimeout)
	defer cancel()
	folders := []string{at}
	if up := path.Dir(at); up != at {
		folders = []string{up, at}
	}
	last := len(folders) - 1
	if file != "" { // the listing of a private directory has only the names that were asked for
		folders = append(folders, file)
	}
	a, err := source.AskSnapshot(soon, &wire.SnapshotRequest{Folders: folders})
	if err != nil {
		return err
	}
	if len(a.Folders) != len(folders) {
		return fmt.Errorf("%w: it listed %d directories instead of %d", wire.ErrProtocol, len(a.Folders), len(folders))
	}
	for i := range last + 1 {
		if err := g.addDir(&a.Folders[i]); err != nil {
			return err
		}
	}
	if file == "" {
		return nil
	}
	all := a.Folders[last].Entries
	i, ok := tree.Find(all, path.Base(file))
	has, err := g.Snapshot.Look(file)
	if err == nil && ok && all[i].Withheld {
		return &wire.RemoteError{Text: fmt.Sprintf("%s: %v", file, machine.ErrWithheld), Kind: machine.ErrWithheld}
	}
	if err != nil || !ok || all[i].Size != has.Size || all[i].MTime != has.MTime {
		return errors.Join(err, &wire.RemoteError{Text: fmt.Sprintf("%s: %v", file, installed.ErrChanged)})
	}
	return g.fetchContents(source, &snapshotFile{file, all[i]})
}

// fetchContents fills the placeholder of a file from the origin. It gives up if the transfer stalls, however long it
// takes otherwise.
func (g *Lazy) fetchContents(source *homeclient.Client, f *snapshotFile) error {
	source.CloseIdleStreams() // no other goroutine uses source yet
	dial := source.Dial
	source.Dial = func(ctx context.Context, key wire.Key) (io.ReadWriteCloser, error) {
		ctx, cancel := context.WithTimeout(ctx, installed.StallTimeout)
		defer cancel()
		stream, err := dial(ctx, key)
		if err != nil {
			return nil, err
		}
		return stall.WatchCloser(stream, installed.StallTimeout), nil
	}
	to := g.Maker()
	defer to.Close()
	c := &copier{client: source}
	if err := c.copyFile(g.ctx, to, f, wire.VersionedEntry(f.path, &f.entry)); err != nil {
		return errors.Join(err, to.Entry(f.path, &f.entry)) // the writes have changed the placeholder's time
	}
	return nil
}

// lacks reports whether the tree has no entry for a path, even after a repair.
func (g *Lazy) lacks(at string) bool {
	_, err := g.Snapshot.Look(at)
	return errors.Is(err, os.ErrNotExist) || errors.Is(err, snapshot.ErrAway)
}

// addDir creates the entries of a directory that the snapshot does not have yet.
func (g *Lazy) addDir(f *wire.SnapshotDir) error {
	to := g.Maker()
	defer to.Close()
	return g.Grow(func() error {
		g.entriesMu.Lock()
		defer g.entriesMu.Unlock()
		if known, err := g.Snapshot.List(f.Path); f.Missing || err == nil && !known.Partial {
			return nil // the snapshot ignores later changes on the original machine
		}
		if err := to.Folder(f.Path); err != nil {
			return err
		}
		for i := range f.Entries {
			at := path.Join(f.Path, f.Entries[i].Name)
			if to.IsNew(at) || g.lacks(at) {
				if err := to.Entry(at, &f.Entries[i]); err != nil {
					return err
				}
			}
		}
		return to.Listed(f.Path, &f.Own, f.Partial, f.Hashes)
	})
}
