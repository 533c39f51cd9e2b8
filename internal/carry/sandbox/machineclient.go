package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/filchsched/filch/internal/blob/diskspace"
	"github.com/filchsched/filch/internal/blob/store"
	"github.com/filchsched/filch/internal/carry/homeclient"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/view/files"
	"github.com/filchsched/filch/internal/carry/view/tree"
	"github.com/filchsched/filch/internal/carry/wire"
)

// A machineClient gives a peer access to the home's machine. It requests directory listings and file contents, caches
// the listings in memory, and caches the contents in the node's store. It implements files.Home. Its methods may be
// called concurrently.
type machineClient struct {
	client   *homeclient.Client
	spillDir string     // a local directory for fetched files that are not stored as one piece in the store
	spilled  spillTable // the files in spillDir

	cpuFeatures string // see Sandboxes.cpuFeatures

	// askHomeUser sets these two fields before the first command.
	nameSockets           []string
	homeHasOtherProcessor bool

	// statDisk returns the size and the free space of the disk that holds dir, in bytes.
	statDisk func(dir string) (total, free int64, err error)
	// statAtHome returns the current state of a file, with times by the home's clock.
	statAtHome func(context.Context, string) (view.Entry, error)
	// appendOnly is the set of paths that commands have opened only for appending.
	appendOnly   sync.Map
	inputWatches inputWatches

	changedMu      sync.Mutex             // serializes the calls of Changed
	pendingChanges map[string]tree.Folder // changes that Changed has received and not yet returned
	knownUntil     atomic.Int64           // see ChangesKnownUntil

	mu             sync.Mutex               // guards the fields below
	listings       map[string]cachedListing // the cached listings by directory, with times by the home's clock
	processes      []*homeProcess           // the filch processes at home that have answered, the most recent first
	pendingFetches map[string]*pendingFetch

	cachedFiles []string        // the files with contents on this node, except system and program files; it only grows
	isCached    map[string]bool // the elements of cached, as a set

	changesNoticed       map[string]changeSeries // by path; see noteFirstRecentChange
	trails               map[string]wire.Trail   // the files of the trails that the home has sent, by program
	queuedNeighbours     map[string]bool         // the patterns for which neighboursOf has returned files
	trailPaths           map[string]bool         // the paths that programs are known to access, from all their trails
	unreportedTrailPaths []wire.PathValue        // the newly accessed paths in trailPaths, which the home does not know yet
	numCommands          int                     // how many commands are running
	prefetcher           *prefetcher             // fetches files before commands open them; nil while no command runs
	stopPrefetch         func()
	dirsWithNewFiles     map[string]bool // the listings since the last takeNewFiles; nil stands for all of them

	// offerToKernel passes prefetched contents to the kernel (see view.View.Offer). It is set before the first command.
	// If it is nil, the kernel requests the contents when a command reads them.
	offerToKernel            func(path string, e *tree.Entry, contents []byte)
	numKernelOfferCandidates atomic.Int64
}

// A cachedListing is a directory listing from the home. Its entries are never modified in place.
type cachedListing struct {
	tree.Folder
	sum                  uint64
	inSystemOrProgramDir bool
}

// A pendingFetch is a fetch in progress, on which other callers that need the same file wait.
type pendingFetch struct {
	done chan struct{}
	err  error
}

func newMachineClient(s *homeclient.Client, kept string) *machineClient {
	o := &machineClient{
		client: s, spillDir: kept, listings: make(map[string]cachedListing), pendingChanges: make(map[string]tree.Folder), pendingFetches: make(map[string]*pendingFetch),
		trails: make(map[string]wire.Trail), trailPaths: make(map[string]bool), queuedNeighbours: make(map[string]bool),
	}
	o.statDisk = diskspace.Measure
	o.statAtHome, o.isCached = o.currentEntry, make(map[string]bool)
	return o
}

// ask sends a query to the home, and caches the directory listings in the reply. news holds the listings that have
// changed. The times in news and in s.Entry are by this node's clock.
func (o *machineClient) ask(ctx context.Context, l wire.MachineQuery) (s wire.QueryReply, news map[string]tree.Folder, err error) {
	if s, err = o.client.Query(ctx, &l); err != nil {
		return s, nil, err
	}
	s.Entry = o.toLocalTime(s.Entry)
	if l.Kind == wire.QueryDir && len(s.Folders) > 1 {
		o.storeSubdirListings(s.Of, s.Folders[1:])
		s.Folders = s.Folders[:1]
	}
	return s, o.storeListings(s.Of, s.Folders), nil
}

// largeCachedFiles returns the large files that this node has cached, apart from installed ones.
func (o *machineClient) largeCachedFiles() (all []view.Entry) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for path, f := range o.listings {
		if f.inSystemOrProgramDir {
			continue
		}
		for i := range f.Entries {
			e := view.Entry{Path: filepath.Join(path, f.Entries[i].Name), Size: f.Entries[i].Size, MTime: f.Entries[i].MTime, Link: wire.VersionOf(&f.Entries[i])}
			if e.Size < wire.MinSizeForLocality || f.Entries[i].Type() != tree.TypeFile {
				continue
			}
			if _, ok := o.client.KnownHashes(&e); ok && len(all) < wire.MaxReportedFiles {
				all = append(all, e)
			}
		}
	}
	return all
}

// toLocalTime converts the times of an entry from the home's clock to this node's.
func (o *machineClient) toLocalTime(e tree.Entry) tree.Entry {
	e.MTime, e.CTime = e.MTime-o.client.ClockOffset(), e.CTime-o.client.ClockOffset()
	return e
}

// dirToLocalTime applies toLocalTime to a directory and its entries. It does not modify the entries of f.
func (o *machineClient) dirToLocalTime(f tree.Folder) tree.Folder {
	if o.client.ClockOffset() == 0 {
		return f
	}
	f.Own, f.Entries = o.toLocalTime(f.Own), slices.Clone(f.Entries)
	f.NoRemovalSince = 0 // it is useful only together with birth times, which stay by the home's clock
	for i := range f.Entries {
		f.Entries[i] = o.toLocalTime(f.Entries[i])
	}
	return f
}

// List implements files.Home.
func (o *machineClient) List(ctx context.Context, dir string) (tree.Folder, error) {
	o.addToTrail(strings.TrimSuffix(dir, "/") + "/")
	o.mu.Lock()
	known, has := o.listings[dir]
	o.mu.Unlock()
	if has { // the home reports changes to the listings that it has sent
		return o.dirToLocalTime(known.Folder), nil
	}
	s, _, err := o.ask(ctx, wire.MachineQuery{Kind: wire.QueryDir, Path: dir, WithSubdirs: o.client.LinkVerdict().Far})
	if err == nil && (len(s.Folders) != 1 || s.Folders[0].Part) {
		err = wire.ErrProtocol
	}
	if err == nil && s.Folders[0].Missing { // the command saw that the directory exists, and would take it for empty
		err = fmt.Errorf("%s: %w", dir, wire.ErrChanged)
	}
	if err != nil {
		return tree.Folder{}, err
	}
	return o.dirToLocalTime(s.Folders[0].Folder), nil
}

// storeListings caches the directory updates that a filch process at home, identified by the argument of, has sent, and
// returns the listings that have changed.
func (o *machineClient) storeListings(of uint64, folders []wire.DirUpdate) map[string]tree.Folder {
	if len(folders) == 0 {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	by, news := o.homeProcessLocked(of), make(map[string]tree.Folder)
	for i := range folders {
		f := &folders[i]
		was, known := o.listings[f.Path]
		if f.Part && !known {
			continue // the directory was deleted meanwhile
		}
		now := cachedListing{Folder: f.Folder, inSystemOrProgramDir: f.Installed}
		if f.Part {
			now.Folder = f.ApplyTo(&was.Folder)
		}
		if known {
			now.sum = wire.ChecksumAfter(&was.Folder, was.sum, &now.Folder)
		} else {
			now.sum = wire.DirChecksum(&now.Folder)
		}
		// Names that were looked up through another filch process at home must be looked up again.
		unsure := f.Partial && !by.watchedDirs[f.Path]
		if by.watchedDirs[f.Path] = true; f.Missing {
			delete(o.listings, f.Path)
			delete(by.watchedDirs, f.Path)
		} else {
			o.setListingLocked(f.Path, now)
			if !known {
				o.noteCachedFiles(f)
			}
		}
		if !known || was.sum != now.sum || f.Missing || unsure {
			news[f.Path] = o.dirToLocalTime(now.Folder)
		}
	}
	return news
}

// storeSubdirListings caches listings that nobody has asked for. It skips those that are cached, because the view has to learn
// of their changes through Changed.
func (o *machineClient) storeSubdirListings(of uint64, folders []wire.DirUpdate) {
	o.mu.Lock()
	defer o.mu.Unlock()
	by := o.homeProcessLocked(of)
	for i := range folders {
		f := &folders[i]
		if _, known := o.listings[f.Path]; !known && f.Installed && !f.Part && !f.Missing {
			o.listings[f.Path], by.watchedDirs[f.Path] = cachedListing{f.Folder, wire.DirChecksum(&f.Folder), true}, true
		}
	}
}

// Look implements files.Home.
func (o *machineClient) Look(ctx context.Context, path string) (tree.Entry, error) {
	s, _, err := o.ask(ctx, wire.MachineQuery{Kind: wire.QueryEntry, Path: path})
	if err == nil && s.Missing {
		err = &fs.PathError{Op: "look up", Path: path, Err: fs.ErrNotExist}
	}
	if err == nil || s.Missing {
		o.noteLookup(path, &s)
	}
	return s.Entry, err
}

// Changed implements files.Home. The filch process at home that answers may be a different one than before. In that
// case, Changed also asks it about the cached directories that it is not watching yet.
func (o *machineClient) Changed(ctx context.Context) (map[string]tree.Folder, error) {
	o.changedMu.Lock()
	defer o.changedMu.Unlock()
	if err := o.collectChanges(ctx); err != nil {
		return nil, err
	}
	all := o.pendingChanges
	o.pendingChanges = make(map[string]tree.Folder)
	return all, nil
}

// ChangesKnownUntil implements files.Live.
func (o *machineClient) ChangesKnownUntil() int64 { return o.knownUntil.Load() }

// MayStayOutdated implements files.Live.
func (o *machineClient) MayStayOutdated(at string) bool { return mayStayOutdated(at) }

// collectChanges adds the home's changes to pendingChanges. If the trail of the program in ctx is unknown, it also fetches the
// trail and its listings, and prefetches its files. The caller holds changedMu.
func (o *machineClient) collectChanges(ctx context.Context) error {
	var unseen []string // directories that earlier runs of the program have accessed
	var expected wire.Trail
	program := o.programNeedingTrail(ctx)
	trailToFetch := program
	for of := uint64(0); ; {
		l, by := o.changedDirsQuery(of)
		for _, dir := range unseen {
			l.Knows = append(l.Knows, wire.PathValue{Path: dir})
		}
		l.Path, l.SkipReadCheck = trailToFetch, ctx.Value(skipReadCheckKey{}) != nil
		l.Request = startingClaimant(ctx)
		s, news, complete, err := o.askReportingCachedFiles(ctx, by, l)
		if err != nil {
			return err
		}
		unseen, trailToFetch = nil, ""
		if l.Path != "" {
			unseen, expected = o.splitTrail(wire.Trail{Paths: s.Paths, IsOfProject: s.IsProjectTrail})
		}
		maps.Copy(o.pendingChanges, news)
		o.mu.Lock()
		now := o.homeProcessLocked(s.Of)
		now.Now = s.Now
		for _, k := range l.Knows {
			now.watchedDirs[k.Path] = true
		}
		whole := by == s.Of || !slices.ContainsFunc(slices.Collect(maps.Keys(o.listings)), func(path string) bool { return !now.watchedDirs[path] })
		o.mu.Unlock()
		if whole && complete && len(unseen) == 0 {
			o.knownUntil.Store(s.Clock - o.client.ClockOffset())
			if began, ok := ctx.Value(homeStateAtStartKey{}).(*homeStateAtStart); ok {
				*began = homeStateAtStart{s.ChangeCursor, s.Clock, s.Validates}
			}
			if program != "" {
				o.mu.Lock()
				o.trails[program] = expected
				o.mu.Unlock()
				o.prefetchTrail(expected)
				o.currentPrefetcher().inBackground(func(ctx context.Context) { o.verifyTrail(ctx, expected) })
			}
			return nil
		}
		of = s.Of
	}
}

// askHomeUser asks for the user that runs commands at home. It also measures the offset of the home's clock.
func (o *machineClient) askHomeUser(ctx context.Context) (files.Owner, error) {
	s, _, err := o.ask(ctx, wire.MachineQuery{Kind: wire.QueryOwner})
	if err == nil && s.System != wire.Platform {
		err = fmt.Errorf("programs for %s cannot run on this machine: %w", s.System, errors.ErrUnsupported)
	}
	o.nameSockets, o.homeHasOtherProcessor = s.NameSockets, isOtherProcessor(s.CPUFeatures, o.cpuFeatures)
	return files.Owner{UID: s.UID, GID: s.GID, Groups: s.Groups, All: os.Geteuid() == 0}, err
}

// writeChanges encodes the changes of a command that ran in machine mode.
func (o *machineClient) writeChanges(w io.Writer, changes []view.Change) error {
	if _, err := w.Write([]byte{wire.MachineResultsMarker}); err != nil {
		return err
	}
	return o.client.WriteChanges(w, changes)
}

// askMayChange returns the reply that lists the paths which peers may not change, and the first edit at home since
// the command began. If the home does not answer by the deadline of ctx, it returns no paths. The results then wait for
// the home, which rejects forbidden changes itself.
func (o *machineClient) askMayChange(ctx context.Context, changes []view.Change, began homeStateAtStart) (wire.QueryReply, wire.HomeEdit, error) {
	l := wire.MachineQuery{Kind: wire.QueryMayChange, Since: []wire.ChangeCursor{began.ChangeCursor}, Began: began.homeUnixNanos}
	l.Knows = describeChanges(changes)
	s, _, complete, err := o.askReportingCachedFiles(ctx, began.Of, l)
	for err == nil && !complete {
		s, _, complete, err = o.askReportingCachedFiles(ctx, s.Of, l)
	}
	first := editFromReply(&s, err, began.homeUnixNanos)
	if errors.Is(err, context.DeadlineExceeded) {
		return wire.QueryReply{}, first, nil
	}
	return s, first, err
}

// Open implements files.Home.
func (o *machineClient) Open(ctx context.Context, path string, e *tree.Entry) (files.Contents, error) {
	if isAttributeTool(path) {
		return nil, errAttributeTool
	}
	f := o.homeEntry(path, e)
	o.addToTrail(path)
	o.noteRead(path)
	stock, isSparse := o.client.Cache.Store, e.Blocks*512 < e.Size
	if o.readsInBlocks(&f) {
		return &blockFile{machineClient: o, entry: f}, nil
	}
	if _, appends := o.appendOnly.Load(path); appends || f.Size <= store.PieceSize || stock == nil || !stock.HasRoom(f.Size) {
		if !appends && o.exceedsDisk(ctx, &f, e.Blocks*512) {
			return nil, fmt.Errorf("%s: %w", path, syscall.ENOSPC)
		}
		return o.open(ctx, &f)
	}
	o.cacheMatchingLocalFile(ctx, &f)
	_, wasCached := o.client.KnownHashes(&f)
	// Seek needs all hashes to find the holes of a sparse file, and pausingHome.Open relies on the wait for them.
	download, err := o.client.Download(ctx, &f, isSparse)
	if wire.IsDiskFull(err) {
		return o.open(ctx, &f)
	}
	if err != nil {
		return nil, err
	}
	return &spillingDownload{Arriving: download, entry: f, remote: o, wasCached: wasCached}, nil
}

// exceedsDisk reports whether f is known to be larger than the whole disk that holds spillDir. allocatedBytes is the
// space that the file takes at home. Pieces of zeros do not count, because they are written as holes.
func (o *machineClient) exceedsDisk(ctx context.Context, f *view.Entry, allocatedBytes int64) bool {
	if f.Size <= store.PieceSize {
		return false
	}
	total, _, err := o.statDisk(o.spillDir)
	if err != nil || total == 0 || allocatedBytes <= total { // a file system without a limit reports a size of 0
		return false
	}
	zeroPieces := make(map[int]bool) // a set, because a retried request reports pieces again
	_, err = o.client.AskPieceHashes(ctx, f, "", func(_ []string, i int, h store.Hash) {
		if h == store.ZeroPiece() {
			zeroPieces[i] = true
		}
	})
	return err == nil && f.Size-int64(len(zeroPieces))*store.PieceSize > total
}

// homeEntry converts e to the home's clock, and returns the entry with which the file is requested.
func (o *machineClient) homeEntry(path string, e *tree.Entry) view.Entry {
	at := *e
	at.MTime, at.CTime = e.MTime+o.client.ClockOffset(), e.CTime+o.client.ClockOffset()
	return o.entryForRequest(path, &at)
}

// open returns a local file with the contents of f, which it fetches if necessary. The times of f are by the home's
// clock.
func (o *machineClient) open(ctx context.Context, f *view.Entry) (*os.File, error) {
	for first := true; ; first = false {
		file := o.openIfCached(f)
		if first {
			o.noteOpen(f.Path, file != nil)
		}
		if file != nil {
			return file, nil
		}
		if err := o.fetchOnce(ctx, f, o.spillPath(f), io.Discard); err != nil {
			return nil, err
		}
	}
}

// openIfCached returns a local file with the contents of f, or nil if they have not been fetched.
func (o *machineClient) openIfCached(f *view.Entry) *os.File {
	file := o.openIfSinglePiece(f)
	if file == nil {
		file = o.spilled.open(o.spillPath(f))
	}
	return file
}

// spillPath returns the local path for the contents of f, if they are not a single piece in the store.
func (o *machineClient) spillPath(f *view.Entry) string {
	return filepath.Join(o.spillDir, store.HashOf(fmt.Append(nil, f.Path, "\x00", f.Link, "\x00", f.Size, f.MTime, f.Version)).String())
}

// openIfSinglePiece opens the contents of f if they are a single piece in the store. Otherwise it returns nil.
func (o *machineClient) openIfSinglePiece(f *view.Entry) *os.File {
	is, ok := o.client.KnownHashes(f)
	if !ok || len(is.Pieces) != 1 || o.client.Cache.Store == nil {
		return nil
	}
	// An error means that the contents were just evicted from the store.
	piece, _ := o.client.Cache.Store.OpenPiece(is.Pieces[0])
	return piece
}

// fetchOnce fetches the contents of f, or waits for a call that is already doing so. If this call fetches the contents
// and they fit into one piece of the store, it also writes them to small.
func (o *machineClient) fetchOnce(ctx context.Context, f *view.Entry, name string, small io.Writer) error {
	o.mu.Lock()
	a := o.pendingFetches[name]
	first := a == nil
	if first {
		a = &pendingFetch{done: make(chan struct{})}
		o.pendingFetches[name] = a
	}
	o.mu.Unlock()
	if first {
		_, wasCached := o.client.KnownHashes(f)
		began := time.Now()
		a.err = o.fetch(ctx, f, name, small)
		if a.err == nil && !wasCached {
			o.inputWatches.noteRead(f.Path, f.Size, f.Size, time.Since(began))
		}
		if _, appends := o.appendOnly.Load(f.Path); appends && a.err != nil && ctx.Err() == nil {
			a.err = o.fetchLogPrefix(ctx, f, name)
		}
		o.mu.Lock()
		delete(o.pendingFetches, name)
		o.mu.Unlock()
		close(a.done)
		return a.err
	}
	select {
	case <-a.done:
		_, appends := o.appendOnly.Load(f.Path)
		if ctx.Err() != nil || errors.Is(a.err, context.Canceled) || appends && errors.Is(a.err, wire.ErrInUse) {
			return context.Cause(ctx) // nil if only the other call has failed, so the caller retries
		}
		return a.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// fetch fetches the contents of f into the store if they fit into one piece, and otherwise into the local file name.
func (o *machineClient) fetch(ctx context.Context, f *view.Entry, name string, small io.Writer) error {
	o.cacheMatchingLocalFile(ctx, f)
	asked := *f
	asked.MTime -= o.client.ClockOffset() // Client.Fetch adds the offset back
	if o.client.Cache.Store != nil && f.Size > 0 && f.Size <= store.PieceSize {
		if err := o.client.Fetch(ctx, asked, small); err != nil {
			return fmt.Errorf("%s: %w", f.Path, err)
		}
		if is, ok := o.client.KnownHashes(f); ok && len(o.client.Cache.Store.Missing(is)) == 0 {
			return nil
		} // otherwise the store is full, so fall back to a local file
	}
	if f.Size > store.PieceSize && path.IsAbs(f.Path) { // in directory mode, unused files may be prefetched inputs
		o.trimSpillFiles(f.Size)
	}
	file, err := os.CreateTemp(o.spillDir, "part")
	if err != nil {
		return err
	}
	err = o.client.Fetch(ctx, asked, wire.SparseFile{File: file})
	if err = errors.Join(err, file.Close()); err == nil {
		err = o.spilled.add(file.Name(), name, f.Size)
	}
	if err != nil {
		os.Remove(file.Name())
		return fmt.Errorf("%s: %w", f.Path, err)
	}
	return nil
}

// hasMatchingLocalFile reports whether this machine has a public file with the path, size and time of f, as programs from the
// same release of a distribution do.
func hasMatchingLocalFile(f *view.Entry) bool {
	if f.Size == 0 || !path.IsAbs(f.Path) {
		return false
	}
	info, err := os.Stat(f.Path)
	return err == nil && info.Mode().IsRegular() && info.Mode()&0o004 != 0 && info.Size() == f.Size && info.ModTime().UnixNano() == f.MTime
}

// cacheMatchingLocalFile puts this machine's own copy of f into the store, if it has one. The home then only has to confirm
// the hashes. It stops when ctx is done.
func (o *machineClient) cacheMatchingLocalFile(ctx context.Context, f *view.Entry) {
	if o.client.Cache.Store == nil || !hasMatchingLocalFile(f) {
		return
	}
	if is, ok := o.client.KnownHashes(f); ok && len(o.client.Cache.Store.Missing(is)) == 0 {
		return
	}
	file, err := os.Open(f.Path)
	if err != nil {
		return
	}
	defer file.Close()
	buf := make([]byte, min(f.Size, store.PieceSize))
	for at := int64(0); at < f.Size && ctx.Err() == nil; at += store.PieceSize {
		piece := buf[:min(f.Size-at, store.PieceSize)]
		if _, err := file.ReadAt(piece, at); err != nil {
			return // the rest is fetched from the home
		}
		_, _ = o.client.Cache.Store.Keep(piece) // after an error, the piece is fetched from the home
	}
}
