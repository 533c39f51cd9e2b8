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
type outlook struct {
	source *source
	kept   string // a folder for contents that are not one piece of the store

	current func(context.Context, string) (view.Entry, error) // describes a file as it is now, in the time of the home
	logs    sync.Map                                          // paths of files that commands have opened only to append to them

	changing sync.Mutex             // held by Changed
	news     map[string]tree.Folder // what it has found before an error

	mu     sync.Mutex            // guards the rest
	lists  map[string]remembered // the folders that the home has told of; times are the home's
	told   []*told               // by processes of the home, the last one first
	coming map[string]*arrival

	cached   []string        // the files whose contents this node has, except installed ones; only appended to
	isCached map[string]bool // the same

	changed  map[string]time.Time // files that have changed before a command could read them, and when it wanted to
	programs map[string]bool      // of which the home has sent the trail
	tracked  map[string]bool      // the paths of all trails
	untold   []known              // of these, what the home does not know of
	users    int                  // commands that run
	ahead    *ahead               // nil: no command runs
	endAhead func()

	offer   func(path string, e *tree.Entry, contents []byte) // see view.View.Offer; set before there is a command. nil: commands ask
	offered atomic.Int64
}

// A remembered folder is never written to again.
type remembered struct {
	tree.Folder
	sum       uint64
	installed bool
}

// An arrival is a file that is fetched, for all that wait for it.
type arrival struct {
	done chan struct{}
	err  error
}

func newOutlook(s *source, kept string) *outlook {
	o := &outlook{
		source: s, kept: kept, lists: make(map[string]remembered), news: make(map[string]tree.Folder), coming: make(map[string]*arrival), programs: make(map[string]bool), tracked: make(map[string]bool),
	}
	o.current, o.isCached = o.now, make(map[string]bool)
	return o
}

// ask returns the home's answer, and notes what it says of folders: news are those that are other than before. Times in both are the node's.
func (o *outlook) ask(ctx context.Context, l look) (s sight, news map[string]tree.Folder, err error) {
	if s, err = askFramed(ctx, o.source, askSeen, l.code, saySeen, (*sight).code); err != nil {
		return s, nil, err
	}
	if l.Kind == lookChanged {
		o.source.mu.Lock()
		o.source.wanted = s.Wants
		o.source.mu.Unlock()
	}
	s.Entry = o.toHere(s.Entry)
	return s, o.learn(s.Of, s.Folders), nil
}

// large returns the large files below a folder that are here.
func (o *outlook) large(dir string) (all []view.Entry) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for path, f := range o.lists {
		if path != dir && !strings.HasPrefix(path, dir+"/") {
			continue
		}
		for i := range f.Entries {
			e := view.Entry{Path: filepath.Join(path, f.Entries[i].Name), Size: f.Entries[i].Size, MTime: f.Entries[i].MTime, Link: versionOf(&f.Entries[i])}
			if e.Size < worthMoving || f.Entries[i].Type() != tree.TypeFile {
				continue
			}
			if _, ok := o.source.recall(&e); ok && len(all) < maxNews {
				all = append(all, e)
			}
		}
	}
	return all
}

// toHere turns the times of an entry into those of this node's clock.
func (o *outlook) toHere(e tree.Entry) tree.Entry {
	e.MTime, e.CTime = e.MTime-o.source.ahead, e.CTime-o.source.ahead
	return e
}

// folderHere is toHere for a folder, of which it makes a copy if need be.
func (o *outlook) folderHere(f tree.Folder) tree.Folder {
	if o.source.ahead == 0 {
		return f
	}
	f.Own, f.Entries = o.toHere(f.Own), slices.Clone(f.Entries)
	for i := range f.Entries {
		f.Entries[i] = o.toHere(f.Entries[i])
	}
	return f
}

// List implements files.Home.
func (o *outlook) List(ctx context.Context, dir string) (tree.Folder, error) {
	o.uses(strings.TrimSuffix(dir, "/") + "/")
	o.mu.Lock()
	known, has := o.lists[dir]
	o.mu.Unlock()
	if has { // the home has sent it ahead, and tells of changes
		return o.folderHere(known.Folder), nil
	}
	s, _, err := o.ask(ctx, look{Kind: lookFolder, Path: dir})
	if err == nil && (len(s.Folders) != 1 || s.Folders[0].Part) {
		err = errCode
	}
	if err == nil && s.Folders[0].Missing { // the command has seen that it is there, and would take it for empty
		err = fmt.Errorf("%s: %w", dir, errChanged)
	}
	if err != nil {
		return tree.Folder{}, err
	}
	return o.folderHere(s.Folders[0].Folder), nil
}

// learn notes what a process of the home has said of folders, and returns those that are other than before.
func (o *outlook) learn(of uint64, folders []namedFolder) map[string]tree.Folder {
	if len(folders) == 0 {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	by, news := o.toldBy(of), make(map[string]tree.Folder)
	for i := range folders {
		f := &folders[i]
		was, known := o.lists[f.Path]
		if f.Part && !known {
			continue // it was gone meanwhile
		}
		now := remembered{Folder: f.Folder, installed: f.Installed}
		if f.Part {
			now.Folder = f.onto(&was.Folder)
		}
		now.sum = sumOf(&now.Folder)
		unsure := f.Partial && !by.folders[f.Path] // names in it that another process has told of are looked up again
		if by.folders[f.Path] = true; f.Missing {
			delete(o.lists, f.Path)
			delete(by.folders, f.Path)
		} else {
			o.lists[f.Path] = now
			if !known {
				o.noteStocked(f)
			}
		}
		if !known || was.sum != now.sum || f.Missing || unsure {
			news[f.Path] = o.folderHere(now.Folder)
		}
	}
	return news
}

// Look implements files.Home.
func (o *outlook) Look(ctx context.Context, path string) (tree.Entry, error) {
	s, _, err := o.ask(ctx, look{Kind: lookEntry, Path: path})
	if err == nil && s.Missing {
		err = &fs.PathError{Op: "look up", Path: path, Err: fs.ErrNotExist}
	}
	if err == nil || s.Missing {
		o.saw(path, &s)
	}
	return s.Entry, err
}

// Changed implements files.Home. The process that answers may be another one than before: it is asked about the folders that it has not told of.
func (o *outlook) Changed(ctx context.Context) (map[string]tree.Folder, error) {
	o.changing.Lock()
	defer o.changing.Unlock()
	var unseen, expected []string // folders and files into which the command will look
	for of := uint64(0); ; {
		l, by := o.changedSince(of)
		for _, dir := range unseen {
			l.Knows = append(l.Knows, known{Path: dir})
		}
		l.Path = o.begins(ctx)
		s, news, complete, err := o.askWithReads(ctx, by, l)
		if err != nil {
			return nil, err
		}
		if unseen = nil; l.Path != "" {
			unseen, expected = o.foresee(l.Path, s.Paths)
		}
		maps.Copy(o.news, news)
		o.mu.Lock()
		now := o.toldBy(s.Of)
		now.Now = s.Now
		for _, k := range l.Knows {
			now.folders[k.Path] = true
		}
		whole := by == s.Of || !slices.ContainsFunc(slices.Collect(maps.Keys(o.lists)), func(path string) bool { return !now.folders[path] })
		o.mu.Unlock()
		if whole && complete && len(unseen) == 0 {
			if began, ok := ctx.Value(beganWith{}).(*start); ok {
				*began = start{s.cursor, s.Clock}
			}
			o.expect(expected)
			all := o.news
			o.news = make(map[string]tree.Folder)
			return all, nil
		}
		of = s.Of
	}
}

// owner asks for the user that runs commands at home, and learns by how much the home's clock is ahead.
func (o *outlook) owner(ctx context.Context) (files.Owner, error) {
	asked := time.Now()
	s, _, err := o.ask(ctx, look{Kind: lookOwner})
	if err == nil && s.System != system {
		err = fmt.Errorf("programs for %s cannot run on this machine: %w", s.System, errors.ErrUnsupported)
	}
	o.source.tellClock(asked, s.Clock)
	o.source.ends, o.source.parts, o.source.links = true, true, true
	return files.Owner{UID: s.UID, GID: s.GID, Groups: s.Groups, All: os.Geteuid() == 0}, err
}

// tellClock takes in the time at the home, in nanoseconds since 1970, which it said after it was asked. The first one counts.
func (s *source) tellClock(asked time.Time, at int64) {
	s.once.Do(func() {
		now := time.Now()
		if ahead := time.Duration(at - asked.Add(now.Sub(asked)/2).UnixNano()); ahead.Abs() > clockError+now.Sub(asked) {
			s.ahead = int64(ahead)
		}
	})
}

// pack writes what a command changed.
func (o *outlook) pack(w io.Writer, changes []view.Change) error {
	if _, err := w.Write([]byte{seenResults}); err != nil {
		return err
	}
	return o.source.packAll(w, changes)
}

// within has the paths of an entry begin at the root of the file system, without a slash.
func within(e view.Entry) view.Entry {
	e.Path = strings.TrimPrefix(e.Path, "/")
	if e.Mode.IsRegular() {
		e.Link = strings.TrimPrefix(e.Link, "/")
	}
	return e
}

// mayChange returns those of the paths that no command may change from here, and the first edit since the command began. If the home is away until the
// deadline of ctx the results wait for it, and it refuses them itself.
func (o *outlook) mayChange(ctx context.Context, changes []view.Change, began start) ([]string, edit, error) {
	l := look{Kind: lookMay, Since: []cursor{began.cursor}, Began: began.clock}
	for i := range changes {
		c := &changes[i]
		l.Knows = append(l.Knows, known{c.Path, uint64(changeMode(c.Mode, c.Op == view.Deleted))})
	}
	s, _, complete, err := o.askWithReads(ctx, began.Of, l)
	for err == nil && !complete {
		s, _, complete, err = o.askWithReads(ctx, s.Of, l)
	}
	first := editOf(&s, err, began.clock)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, first, nil
	}
	return s.Paths, first, err
}

// Open implements files.Home.
func (o *outlook) Open(ctx context.Context, path string, e *tree.Entry) (files.Contents, error) {
	f := o.described(path, e)
	o.uses(path)
	o.hasRead(path)
	stock := o.source.stock.store
	if _, appends := o.logs.Load(path); appends || f.Size <= store.PieceSize || stock == nil || !stock.HasRoom(f.Size) {
		return o.open(ctx, &f)
	}
	o.adopt(&f)
	g := o.source.gather(&f)
	g.start()
	if e.Blocks*512 < e.Size { // programs look for its holes
		if err := g.wait(ctx, func() bool { return g.named == len(g.states) }); err != nil {
			g.Close()
			return nil, err
		}
	}
	return g, nil
}

// described returns a file of the home's machine as the home is asked for it, in its time.
func (o *outlook) described(path string, e *tree.Entry) view.Entry {
	at := *e
	at.MTime, at.CTime = e.MTime+o.source.ahead, e.CTime+o.source.ahead
	return o.request(path, &at)
}

// open returns a local file with the contents of f, which is in the time of the home.
func (o *outlook) open(ctx context.Context, f *view.Entry) (*os.File, error) {
	name := o.nameOf(f)
	for first := true; ; first = false {
		file := o.piece(f)
		if file == nil {
			file, _ = os.Open(name) // else it is not here
		}
		if first {
			o.reads(f.Path, file != nil)
		}
		if file != nil {
			return file, nil
		}
		if err := o.bring(ctx, f, name, io.Discard); err != nil {
			return nil, err
		}
	}
}

// nameOf returns where contents are that are not one piece of the store.
func (o *outlook) nameOf(f *view.Entry) string {
	return filepath.Join(o.kept, store.HashOf(fmt.Append(nil, f.Path, "\x00", f.Link, "\x00", f.Size, f.MTime, f.Version)).String())
}

// piece opens contents that are one piece of the store; nil: they are not there.
func (o *outlook) piece(f *view.Entry) *os.File {
	is, ok := o.source.recall(f)
	if !ok || len(is.Pieces) != 1 || o.source.stock.store == nil {
		return nil
	}
	piece, _ := o.source.stock.store.OpenPiece(is.Pieces[0]) // an error says that it has just gone
	return piece
}

// bring has contents come here, or waits until another call has done so. small gets those that this call has fetched, if they will be one piece of the store.
func (o *outlook) bring(ctx context.Context, f *view.Entry, name string, small io.Writer) error {
	o.mu.Lock()
	a := o.coming[name]
	first := a == nil
	if first {
		a = &arrival{done: make(chan struct{})}
		o.coming[name] = a
	}
	o.mu.Unlock()
	if first {
		a.err = o.fetch(ctx, f, name, small)
		if _, appends := o.logs.Load(f.Path); appends && a.err != nil && ctx.Err() == nil {
			a.err = o.fetchGrown(ctx, f, name)
		}
		o.mu.Lock()
		delete(o.coming, name)
		o.mu.Unlock()
		close(a.done)
		return a.err
	}
	select {
	case <-a.done:
		_, appends := o.logs.Load(f.Path)
		if ctx.Err() != nil || errors.Is(a.err, context.Canceled) || appends && errors.Is(a.err, errInUse) {
			return context.Cause(ctx) // nil: the other call was given up, and this one tries again
		}
		return a.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// fetch brings contents here: into the store if they will be one piece of it, else under a name.
func (o *outlook) fetch(ctx context.Context, f *view.Entry, name string, small io.Writer) error {
	o.adopt(f)
	asked := *f
	asked.MTime -= o.source.ahead // fetch adds it
	if o.source.stock.store != nil && f.Size > 0 && f.Size <= store.PieceSize {
		if err := o.source.fetch(ctx, asked, small); err != nil {
			return fmt.Errorf("%s: %w", f.Path, err)
		}
		if is, ok := o.source.recall(f); ok && len(o.source.stock.store.Missing(is)) == 0 {
			return nil
		} // else there is no room in the store
	}
	file, err := os.CreateTemp(o.kept, "part")
	if err != nil {
		return err
	}
	err = o.source.fetch(ctx, asked, sparse{file})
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

// adopt puts a file of this machine into the store if it is probably the same as that of the home, as programs of one release are: the home is asked
// only whether it is.
func (o *outlook) adopt(f *view.Entry) {
	if o.source.stock.store == nil || f.Size == 0 || !path.IsAbs(f.Path) {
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
	_ = copyParts(io.Discard, file, 0, f.Size, func(piece []byte) { o.source.stock.keep(piece) }) // else it is fetched
}
