package carry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/snapshot"
)

// A copier brings files of a home's machine into a snapshot.
type copier struct {
	source *source
	to     *snapshot.Maker
	about  snapshot.About

	wanted map[string]bool // files outside of what is whole, and folders, that programs have looked into
	asked  map[string]bool // folders
	first  map[[2]uint64]string
	names  [][2]string // further names of files, and the first of each
	files  []copiedFile
	size   int64 // of files, bytes

	done atomic.Int64 // bytes that are in the snapshot
}

// A copiedFile is one of which the contents belong to the snapshot. Its times are the home's.
type copiedFile struct {
	path string
	is   tree.Entry
}

const (
	// foldersAtOnce is for how many folders a copier asks together.
	foldersAtOnce = 200
	// copiedAtOnce is how many batches of small files come at a time.
	copiedAtOnce = 8
)

// A Copying is how far a snapshot is: bytes.
type Copying struct{ Size, Done int64 }

// Snapshot makes one of the machine of a home, for a job that starts some programs. dir is a new folder, which the caller removes after an error. tell learns how far it is; if it
// returns an error that ends the snapshot.
//
// stock puts its small files into the store as well, so that the next snapshot fetches only what has changed. That is a fifth of the work, for which no user has to wait:
// the caller calls it later, while dir is there. It returns early if the Sandboxes are closed.
func (s *Sandboxes) Snapshot(ctx context.Context, from Place, programs []string, dir string, tell func(Copying) error) (stock func(), err error) {
	var mu sync.Mutex
	var small []string
	err = s.snapshot(ctx, from, programs, dir, tell, func(path string) {
		mu.Lock()
		defer mu.Unlock()
		small = append(small, path)
	})
	return func() { s.stockFrom(dir, small) }, err
}

// stockFrom puts small files of a snapshot into the store. One that a result has changed meanwhile is fetched again by the next snapshot.
func (s *Sandboxes) stockFrom(dir string, small []string) {
	source, done, err := s.sourceOf(Place{})
	if err != nil {
		return
	}
	defer done()
	kept, err := snapshot.Open(dir)
	if err != nil {
		return
	}
	defer kept.Close()
	var contents bytes.Buffer
	for _, at := range small {
		s.mu.Lock()
		closed := s.closed
		if s.mu.Unlock(); closed || source.stock.store == nil {
			return
		}
		if f, err := kept.Open(at, nil); err == nil {
			contents.Reset()
			if _, err := contents.ReadFrom(io.LimitReader(f, batchBytes)); err == nil {
				source.stock.keep(contents.Bytes())
			}
			f.Close()
		}
	}
}

func (s *Sandboxes) snapshot(ctx context.Context, from Place, programs []string, dir string, tell func(Copying) error, unstocked func(path string)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	source, done, err := s.sourceOf(from)
	if err != nil {
		return err
	}
	defer done()
	source.unstocked = unstocked
	to, err := snapshot.Make(dir)
	if err != nil {
		return err
	}
	defer to.Close()
	c := &copier{source: source, to: to, wanted: make(map[string]bool), asked: make(map[string]bool), first: make(map[[2]uint64]string)}
	if err := c.begin(ctx, programs); err != nil {
		return err
	}
	if err := tell(Copying{Size: c.size}); err != nil {
		return err
	}
	over := make(chan struct{})
	var telling sync.WaitGroup
	telling.Go(func() {
		for tick := time.NewTicker(100 * time.Millisecond); ; {
			select {
			case <-tick.C:
				if err := tell(Copying{c.size, c.done.Load()}); err != nil {
					cancel(err)
				}
			case <-over:
				tick.Stop()
				return
			}
		}
	})
	err = c.bring(ctx)
	close(over)
	telling.Wait()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	for _, n := range c.names {
		err = errors.Join(err, to.Name(n[0], n[1]))
	}
	if err != nil {
		return err
	}
	return to.End(&c.about)
}

// sourceOf returns the way to the files of a home. The caller calls done.
func (s *Sandboxes) sourceOf(from Place) (c *source, done func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, nil, errors.New("this node is shutting down")
	}
	s.openStock()
	c = s.newSource(from)
	c.hello, c.key = appendText([]byte{askName}, s.Name), from.Key
	s.used.Add(1)
	return c, func() { c.close(); s.used.Done() }, nil
}

// askCopy asks the home for folders, or for what a snapshot keeps of its machine.
func (s *source) askCopy(ctx context.Context, q *copying) (copied, error) {
	return askFramed(ctx, s, askCopy, q.code, sayCopy, (*copied).code)
}

// begin finds out what belongs to the snapshot, and makes all of it but contents.
func (c *copier) begin(ctx context.Context, starts []string) error {
	asked := time.Now()
	a, err := c.source.askCopy(ctx, &copying{Programs: starts})
	if err != nil {
		return err
	}
	c.source.tellClock(asked, a.Clock)
	c.about = a.About
	c.about.Programs = starts
	c.about.Ahead = time.Duration(c.source.ahead)
	if c.about.Kept.Tree == "" {
		return errors.New("this directory is too broad to send to other nodes (for example, it is your home directory): run the command from your project's directory")
	}
	var folders []string
	want := func(dir string) {
		for ; !c.asked[dir]; dir = path.Dir(dir) {
			c.asked[dir] = true
			folders = append(folders, dir)
		}
	}
	for _, at := range c.about.Kept.Whole {
		want(at)
	}
	programs, settings := c.about.Kept.Known()
	for _, at := range programs { // else a look for a program that is not there would wait for the machine
		want(at)
	}
	for _, at := range settings {
		c.wanted[at] = true
		want(path.Dir(at))
	}
	for _, at := range c.about.Trail {
		dir, isFolder := strings.CutSuffix(at, "/")
		if isFolder {
			want(path.Join("/", dir))
		} else {
			c.wanted[at] = true
			want(path.Dir(at))
		}
	}
	for len(folders) > 0 {
		some := folders[:min(len(folders), foldersAtOnce)]
		a, err := c.source.askCopy(ctx, &copying{Folders: some})
		if err != nil {
			return err
		}
		folders = folders[len(some):]
		for i := range a.Folders {
			more, err := c.add(&a.Folders[i])
			if err != nil {
				return err
			}
			folders = append(folders, more...)
		}
	}
	return nil
}

// isWhole reports whether all of a path belongs to the snapshot.
func (c *copier) isWhole(at string) bool {
	return slices.ContainsFunc(c.about.Kept.Whole, func(in string) bool { return at == in || strings.HasPrefix(at, in+"/") })
}

// add makes a folder with what is in it, and returns the folders in it that belong to the snapshot, too.
func (c *copier) add(f *copiedFolder) (more []string, err error) {
	if f.Missing {
		return nil, nil
	}
	if err := c.to.Folder(f.Path); err != nil {
		return nil, err
	}
	whole := c.isWhole(f.Path)
	for i := range f.Entries {
		e, at := &f.Entries[i], path.Join(f.Path, f.Entries[i].Name)
		if e.Name == "" || strings.Contains(e.Name, "/") || len(at) > maxPath {
			return nil, errCode
		}
		isOwn, mine := c.about.Kept.IsOwn(at), whole || c.isWhole(at)
		switch {
		case e.Type() == tree.TypeFolder && (mine || isOwn):
			if !c.asked[at] {
				c.asked[at] = true
				more = append(more, at)
			}
		case e.Type() == tree.TypeFile && !e.Withheld && (mine || isOwn || c.wanted[at]):
			if id := [2]uint64{e.Dev, e.Ino}; e.Nlink > 1 && c.first[id] != "" {
				c.names = append(c.names, [2]string{at, c.first[id]})
				continue
			} else if e.Nlink > 1 {
				c.first[id] = at
			}
			c.files = append(c.files, copiedFile{at, *e})
			c.size += e.Size
		default:
			err = c.to.Entry(at, e)
		}
		if err != nil {
			return nil, err
		}
	}
	return more, c.to.Listed(f.Path, &f.Own, f.Partial, f.Hashes)
}

// bring fetches the contents of all files: small ones in batches, and several at a time.
func (c *copier) bring(ctx context.Context) error {
	var mu sync.Mutex
	next := func() (some []copiedFile) {
		mu.Lock()
		defer mu.Unlock()
		bytes := int64(0)
		for len(some) < min(batchFiles, len(c.files)) {
			if bytes += c.files[len(some)].is.Size; len(some) > 0 && bytes > batchBytes {
				break
			}
			some = c.files[:len(some)+1]
		}
		c.files = c.files[len(some):]
		return some
	}
	errs := make([]error, copiedAtOnce)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() {
			to := c.to.With()
			defer to.Close()
			for some := next(); len(some) > 0 && ctx.Err() == nil; some = next() {
				if errs[i] = c.fetch(ctx, to, some); errs[i] != nil {
					cancel()
				}
			}
		})
	}
	all.Wait()
	for _, err := range errs { // the first one has ended the others
		if err != nil && !errors.Is(err, context.Canceled) {
			return err
		}
	}
	return ctx.Err()
}

// fetch brings some files.
func (c *copier) fetch(ctx context.Context, to *snapshot.Maker, some []copiedFile) error {
	asked := make([]view.Entry, len(some))
	for i := range some {
		asked[i] = entryOf(some[i].path, &some[i].is)
		asked[i].MTime -= c.source.ahead // fetch adds it
	}
	if len(some) > 1 {
		c.source.fetchAll(ctx, asked)
	}
	for i := range some {
		err := c.write(ctx, to, &some[i], asked[i])
		for tries := 0; err != nil && hasChanged(err) && tries < maxCopied && ctx.Err() == nil; tries++ {
			if err = c.again(ctx, &some[i]); err == nil {
				e := entryOf(some[i].path, &some[i].is)
				e.MTime -= c.source.ahead
				err = c.write(ctx, to, &some[i], e)
			}
		}
		if errors.As(err, new(*failure)) || errors.Is(err, os.ErrNotExist) { // the home does not give it out, it is gone, or changes all the time
			err = to.Entry(some[i].path, &some[i].is)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", some[i].path, err)
		}
	}
	return nil
}

// maxCopied is how often a file is fetched again that has changed meanwhile.
const maxCopied = 5

// again has a file described as it is now. The error is os.ErrNotExist if it is gone.
func (c *copier) again(ctx context.Context, f *copiedFile) error {
	a, err := c.source.askCopy(ctx, &copying{Folders: []string{path.Dir(f.path)}})
	if err != nil {
		return err
	}
	i, ok := 0, len(a.Folders) == 1
	if ok {
		i, ok = tree.Find(a.Folders[0].Entries, path.Base(f.path))
	}
	if !ok || a.Folders[0].Entries[i].Type() != tree.TypeFile {
		return os.ErrNotExist
	}
	f.is = a.Folders[0].Entries[i]
	return nil
}

func (c *copier) write(ctx context.Context, to *snapshot.Maker, f *copiedFile, asked view.Entry) error {
	return to.File(f.path, &f.is, func(file *os.File) error {
		return c.source.fetch(ctx, asked, &progress{sparse{file}, &c.done})
	})
}

// A progress counts what is written.
type progress struct {
	sparse
	done *atomic.Int64
}

// Write implements io.Writer.
func (p *progress) Write(b []byte) (int, error) {
	n, err := p.sparse.Write(b)
	p.done.Add(int64(n))
	return n, err
}

// Skip implements skipper.
func (p *progress) Skip(n int64) error {
	p.done.Add(n)
	return p.sparse.Skip(n)
}
