package carry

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
	"time"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/files"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/store"
)

// An outlook is a node's way to a home's machine: it asks the home for folders and contents, and keeps contents in the node's store. It is a
// files.Home. Its methods may be called concurrently.
type machineClient struct {
	client   *homeClient
	spillDir string // a folder for contents that are not one piece of the store

	describe   func(context.Context, string) (view.Entry, error) // describes a file as it is now, in the time of the home
	appendOnly sync.Map                                          // paths of files that commands have opened only to append to them

	changedMu      sync.Mutex             // held by Changed
	pendingChanges map[string]tree.Folder // what it has found before an error

	mu             sync.Mutex               // guards the rest
	listings       map[string]cachedListing // the folders that the home has told of; times are the home's
	processes      []*homeProcess           // by processes of the home, the last one first
	pendingFetches map[string]*pendingFetch

	cached   []string        // the files whose contents this node has, except installed ones; only appended to
	isCached map[string]bool // the same

	changedAt    map[string]time.Time // files that have changed before a command could read them, and when it wanted to
	hasTrail     map[string]bool      // of which the home has sent the trail
	trailPaths   map[string]bool      // the paths of all trails
	unreported   []pathValue          // of these, what the home does not know of
	numCommands  int                  // commands that run
	prefetcher   *prefetcher          // nil: no command runs
	stopPrefetch func()

	offerToKernel func(path string, e *tree.Entry, contents []byte) // see view.View.Offer; set before there is a command. nil: commands ask
	numOffered    atomic.Int64
}

// A remembered folder is never written to again.
type cachedListing struct {
	tree.Folder
	sum       uint64
	installed bool
}

// An arrival is a file that is fetched, for all that wait for it.
type pendingFetch struct {
	done chan struct{}
	err  error
}

func newMachineClient(s *homeClient, kept string) *machineClient {
	o := &machineClient{
		client: s, spillDir: kept, listings: make(map[string]cachedListing), pendingChanges: make(map[string]tree.Folder), pendingFetches: make(map[string]*pendingFetch), hasTrail: make(map[string]bool), trailPaths: make(map[string]bool),
	}
	o.describe, o.isCached = o.currentEntry, make(map[string]bool)
	return o
}

// ask returns the home's answer, and notes what it says of folders: news are those that are other than before. Times in both are the node's.
func (o *machineClient) ask(ctx context.Context, l machineQuery) (s queryReply, news map[string]tree.Folder, err error) {
	if s, err = askFramed(ctx, o.client, requestQuery, l.code, replyQuery, (*queryReply).code); err != nil {
		return s, nil, err
	}
	if l.Kind == queryChanged {
		o.client.mu.Lock()
		o.client.wantsReport = s.Wants
		o.client.mu.Unlock()
	}
	s.Entry = o.toLocalTime(s.Entry)
	return s, o.storeListings(s.Of, s.Folders), nil
}

// largeCachedFiles returns the large files below a folder that are here.
func (o *machineClient) largeCachedFiles(dir string) (all []view.Entry) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for path, f := range o.listings {
		if path != dir && !strings.HasPrefix(path, dir+"/") {
			continue
		}
		for i := range f.Entries {
			e := view.Entry{Path: filepath.Join(path, f.Entries[i].Name), Size: f.Entries[i].Size, MTime: f.Entries[i].MTime, Link: versionOf(&f.Entries[i])}
			if e.Size < minLocatedSize || f.Entries[i].Type() != tree.TypeFile {
				continue
			}
			if _, ok := o.client.knownHashes(&e); ok && len(all) < maxReportedFiles {
				all = append(all, e)
			}
		}
	}
	return all
}

// toLocalTime turns the times of an entry into those of this node's clock.
func (o *machineClient) toLocalTime(e tree.Entry) tree.Entry {
	e.MTime, e.CTime = e.MTime-o.client.clockOffset, e.CTime-o.client.clockOffset
	return e
}

// dirToLocalTime is toLocalTime for a folder, of which it makes a copy if need be.
func (o *machineClient) dirToLocalTime(f tree.Folder) tree.Folder {
	if o.client.clockOffset == 0 {
		return f
	}
	f.Own, f.Entries = o.toLocalTime(f.Own), slices.Clone(f.Entries)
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
	if has { // the home has sent it ahead, and tells of changes
		return o.dirToLocalTime(known.Folder), nil
	}
	s, _, err := o.ask(ctx, machineQuery{Kind: queryDir, Path: dir})
	if err == nil && (len(s.Folders) != 1 || s.Folders[0].Part) {
		err = errProtocol
	}
	if err == nil && s.Folders[0].Missing { // the command has seen that it is there, and would take it for empty
		err = fmt.Errorf("%s: %w", dir, errChanged)
	}
	if err != nil {
		return tree.Folder{}, err
	}
	return o.dirToLocalTime(s.Folders[0].Folder), nil
}

// storeListings notes what a process of the home has said of folders, and returns those that are other than before.
func (o *machineClient) storeListings(of uint64, folders []dirUpdate) map[string]tree.Folder {
	if len(folders) == 0 {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	by, news := o.process(of), make(map[string]tree.Folder)
	for i := range folders {
		f := &folders[i]
		was, known := o.listings[f.Path]
		if f.Part && !known {
			continue // it was gone meanwhile
		}
		now := cachedListing{Folder: f.Folder, installed: f.Installed}
		if f.Part {
			now.Folder = f.applyTo(&was.Folder)
		}
		now.sum = dirChecksum(&now.Folder)
		unsure := f.Partial && !by.watchedDirs[f.Path] // names in it that another process has told of are looked up again
		if by.watchedDirs[f.Path] = true; f.Missing {
			delete(o.listings, f.Path)
			delete(by.watchedDirs, f.Path)
		} else {
			o.listings[f.Path] = now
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

// Look implements files.Home.
func (o *machineClient) Look(ctx context.Context, path string) (tree.Entry, error) {
	s, _, err := o.ask(ctx, machineQuery{Kind: queryEntry, Path: path})
	if err == nil && s.Missing {
		err = &fs.PathError{Op: "look up", Path: path, Err: fs.ErrNotExist}
	}
	if err == nil || s.Missing {
		o.noteLookup(path, &s)
	}
	return s.Entry, err
}

// Changed implements files.Home. The process that answers may be another one than before: it is asked about the folders that it has not told of.
func (o *machineClient) Changed(ctx context.Context) (map[string]tree.Folder, error) {
	o.changedMu.Lock()
	defer o.changedMu.Unlock()
	var unseen, expected []string // folders and files into which the command will look
	for of := uint64(0); ; {
		l, by := o.changedQuery(of)
		for _, dir := range unseen {
			l.Knows = append(l.Knows, pathValue{Path: dir})
		}
		l.Path = o.programNeedingTrail(ctx)
		s, news, complete, err := o.askWithReads(ctx, by, l)
		if err != nil {
			return nil, err
		}
		if unseen = nil; l.Path != "" {
			unseen, expected = o.acceptTrail(l.Path, s.Paths)
		}
		maps.Copy(o.pendingChanges, news)
		o.mu.Lock()
		now := o.process(s.Of)
		now.Now = s.Now
		for _, k := range l.Knows {
			now.watchedDirs[k.Path] = true
		}
		whole := by == s.Of || !slices.ContainsFunc(slices.Collect(maps.Keys(o.listings)), func(path string) bool { return !now.watchedDirs[path] })
		o.mu.Unlock()
		if whole && complete && len(unseen) == 0 {
			if began, ok := ctx.Value(startStateKey{}).(*startState); ok {
				*began = startState{s.changeCursor, s.Clock}
			}
			o.prefetchTrail(expected)
			all := o.pendingChanges
			o.pendingChanges = make(map[string]tree.Folder)
			return all, nil
		}
		of = s.Of
	}
}

// askOwner asks for the user that runs commands at home, and learns by how much the home's clock is ahead.
func (o *machineClient) askOwner(ctx context.Context) (files.Owner, error) {
	asked := time.Now()
	s, _, err := o.ask(ctx, machineQuery{Kind: queryOwner})
	if err == nil && s.System != platform {
		err = fmt.Errorf("programs for %s cannot run on this machine: %w", s.System, errors.ErrUnsupported)
	}
	o.client.setClockOffset(asked, s.Clock)
	o.client.sendAppends, o.client.sendSparse, o.client.sendHardLinks = true, true, true
	return files.Owner{UID: s.UID, GID: s.GID, Groups: s.Groups, All: os.Geteuid() == 0}, err
}

// setClockOffset takes in the time at the home, in nanoseconds since 1970, which it said after it was asked. The first one counts.
func (s *homeClient) setClockOffset(asked time.Time, at int64) {
	s.clockOnce.Do(func() {
		now := time.Now()
		if ahead := time.Duration(at - asked.Add(now.Sub(asked)/2).UnixNano()); ahead.Abs() > maxClockSkew+now.Sub(asked) {
			s.clockOffset = int64(ahead)
		}
	})
}

// writeChanges writes what a command changed.
func (o *machineClient) writeChanges(w io.Writer, changes []view.Change) error {
	if _, err := w.Write([]byte{machineResults}); err != nil {
		return err
	}
	return o.client.writeChanges(w, changes)
}

// rootRelative has the paths of an entry begin at the root of the file system, without a slash.
func rootRelative(e view.Entry) view.Entry {
	e.Path = strings.TrimPrefix(e.Path, "/")
	if e.Mode.IsRegular() {
		e.Link = strings.TrimPrefix(e.Link, "/")
	}
	return e
}

// askMayChange returns those of the paths that no command may change from here, and the first edit since the command began. If the home is away until the
// deadline of ctx the results wait for it, and it refuses them itself.
func (o *machineClient) askMayChange(ctx context.Context, changes []view.Change, began startState) ([]string, homeEdit, error) {
	l := machineQuery{Kind: queryMayChange, Since: []changeCursor{began.changeCursor}, Began: began.clock}
	for i := range changes {
		c := &changes[i]
		l.Knows = append(l.Knows, pathValue{c.Path, uint64(statMode(c.Mode, c.Op == view.Deleted))})
	}
	s, _, complete, err := o.askWithReads(ctx, began.Of, l)
	for err == nil && !complete {
		s, _, complete, err = o.askWithReads(ctx, s.Of, l)
	}
	first := editFromReply(&s, err, began.clock)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, first, nil
	}
	return s.Paths, first, err
}

// Open implements files.Home.
func (o *machineClient) Open(ctx context.Context, path string, e *tree.Entry) (files.Contents, error) {
	f := o.homeEntry(path, e)
	o.addToTrail(path)
	o.noteRead(path)
	stock := o.client.cache.store
	if _, appends := o.appendOnly.Load(path); appends || f.Size <= store.PieceSize || stock == nil || !stock.HasRoom(f.Size) {
		return o.open(ctx, &f)
	}
	o.cacheLocalTwin(&f)
	g := o.client.newDownload(&f)
	g.start()
	if e.Blocks*512 < e.Size { // programs look for its holes
		if err := g.wait(ctx, func() bool { return g.numHashes == len(g.states) }); err != nil {
			g.Close()
			return nil, err
		}
	}
	return g, nil
}

// homeEntry returns a file of the home's machine as the home is asked for it, in its time.
func (o *machineClient) homeEntry(path string, e *tree.Entry) view.Entry {
	at := *e
	at.MTime, at.CTime = e.MTime+o.client.clockOffset, e.CTime+o.client.clockOffset
	return o.requestEntry(path, &at)
}

// open returns a local file with the contents of f, which is in the time of the home.
func (o *machineClient) open(ctx context.Context, f *view.Entry) (*os.File, error) {
	name := o.spillPath(f)
	for first := true; ; first = false {
		file := o.openPiece(f)
		if file == nil {
			file, _ = os.Open(name) // else it is not here
		}
		if first {
			o.noteOpen(f.Path, file != nil)
		}
		if file != nil {
			return file, nil
		}
		if err := o.fetchOnce(ctx, f, name, io.Discard); err != nil {
			return nil, err
		}
	}
}

// spillPath returns where contents are that are not one piece of the store.
func (o *machineClient) spillPath(f *view.Entry) string {
	return filepath.Join(o.spillDir, store.HashOf(fmt.Append(nil, f.Path, "\x00", f.Link, "\x00", f.Size, f.MTime, f.Version)).String())
}

// openPiece opens contents that are one piece of the store; nil: they are not there.
func (o *machineClient) openPiece(f *view.Entry) *os.File {
	is, ok := o.client.knownHashes(f)
	if !ok || len(is.Pieces) != 1 || o.client.cache.store == nil {
		return nil
	}
	piece, _ := o.client.cache.store.OpenPiece(is.Pieces[0]) // an error says that it has just gone
	return piece
}

// fetchOnce has contents come here, or waits until another call has done so. small gets those that this call has fetched, if they will be one piece of the store.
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
		a.err = o.fetch(ctx, f, name, small)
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
		if ctx.Err() != nil || errors.Is(a.err, context.Canceled) || appends && errors.Is(a.err, errInUse) {
			return context.Cause(ctx) // nil: the other call was given up, and this one tries again
		}
		return a.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// fetch brings contents here: into the store if they will be one piece of it, else under a name.
func (o *machineClient) fetch(ctx context.Context, f *view.Entry, name string, small io.Writer) error {
	o.cacheLocalTwin(f)
	asked := *f
	asked.MTime -= o.client.clockOffset // fetch adds it
	if o.client.cache.store != nil && f.Size > 0 && f.Size <= store.PieceSize {
		if err := o.client.fetch(ctx, asked, small); err != nil {
			return fmt.Errorf("%s: %w", f.Path, err)
		}
		if is, ok := o.client.knownHashes(f); ok && len(o.client.cache.store.Missing(is)) == 0 {
			return nil
		} // else there is no room in the store
	}
	file, err := os.CreateTemp(o.spillDir, "part")
	if err != nil {
		return err
	}
	err = o.client.fetch(ctx, asked, sparseFile{file})
	if err == nil {
		err = file.Truncate(f.Size) // there may be a hole at its end
	}
	if err = errors.Join(err, file.Close()); err == nil {
		err = os.Rename(file.Name(), name)
	}
	if err != nil {
		os.Remove(file.Name())
		return fmt.Errorf("%s: %w", f.Path, err)
	}
	return nil
}

// cacheLocalTwin puts a file of this machine into the store if it is probably the same as that of the home, as programs of one release are: the home is asked
// only whether it is.
func (o *machineClient) cacheLocalTwin(f *view.Entry) {
	if o.client.cache.store == nil || f.Size == 0 || !path.IsAbs(f.Path) {
		return
	}
	info, err := os.Stat(f.Path)
	if err != nil || !info.Mode().IsRegular() || info.Mode()&0o004 == 0 || info.Size() != f.Size || info.ModTime().UnixNano() != f.MTime {
		return
	}
	file, err := os.Open(f.Path)
	if err != nil {
		return
	}
	defer file.Close()
	_ = copyPieces(io.Discard, file, 0, f.Size, func(piece []byte) { o.client.cache.storePiece(piece) }) // else it is fetched
}
