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
type snapshotCopier struct {
	client *homeClient
	maker  *snapshot.Maker
	about  snapshot.About

	extraFiles    map[string]bool // files outside of what is whole, and folders, that programs have looked into
	requestedDirs map[string]bool // folders
	firstNames    map[[2]uint64]string
	hardLinks     [][2]string // further names of files, and the first of each
	files         []snapshotFile
	totalBytes    int64 // of files, bytes

	copiedBytes atomic.Int64 // bytes that are in the snapshot
}

// A snapshotFile is one of which the contents belong to the snapshot. Its times are the home's.
type snapshotFile struct {
	path  string
	entry tree.Entry
}

const (
	// maxDirsPerRequest is for how many folders a copier asks together.
	maxDirsPerRequest = 200
	// maxSnapshotBatches is how many batches of small files come at a time.
	maxSnapshotBatches = 8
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
	err = s.makeSnapshot(ctx, from, programs, dir, tell, func(path string) {
		mu.Lock()
		defer mu.Unlock()
		small = append(small, path)
	})
	return func() { s.cacheSnapshotFiles(dir, small) }, err
}

// cacheSnapshotFiles puts small files of a snapshot into the store. One that a result has changed meanwhile is fetched again by the next snapshot.
func (s *Sandboxes) cacheSnapshotFiles(dir string, small []string) {
	source, done, err := s.openClient(Place{})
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
		if s.mu.Unlock(); closed || source.cache.store == nil {
			return
		}
		if f, err := kept.Open(at, nil); err == nil {
			contents.Reset()
			if _, err := contents.ReadFrom(io.LimitReader(f, maxBatchBytes)); err == nil {
				source.cache.storePiece(contents.Bytes())
			}
			f.Close()
		}
	}
}

func (s *Sandboxes) makeSnapshot(ctx context.Context, from Place, programs []string, dir string, tell func(Copying) error, unstocked func(path string)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	source, done, err := s.openClient(from)
	if err != nil {
		return err
	}
	defer done()
	source.cacheLater = unstocked
	to, err := snapshot.Make(dir)
	if err != nil {
		return err
	}
	defer to.Close()
	c := &snapshotCopier{client: source, maker: to, extraFiles: make(map[string]bool), requestedDirs: make(map[string]bool), firstNames: make(map[[2]uint64]string)}
	if err := c.copyTree(ctx, programs); err != nil {
		return err
	}
	if err := tell(Copying{Size: c.totalBytes}); err != nil {
		return err
	}
	over := make(chan struct{})
	var telling sync.WaitGroup
	telling.Go(func() {
		for tick := time.NewTicker(100 * time.Millisecond); ; {
			select {
			case <-tick.C:
				if err := tell(Copying{c.totalBytes, c.copiedBytes.Load()}); err != nil {
					cancel(err)
				}
			case <-over:
				tick.Stop()
				return
			}
		}
	})
	err = c.copyContents(ctx)
	close(over)
	telling.Wait()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	for _, n := range c.hardLinks {
		err = errors.Join(err, to.Name(n[0], n[1]))
	}
	if err != nil {
		return err
	}
	return to.End(&c.about)
}

// openClient returns the way to the files of a home. The caller calls done.
func (s *Sandboxes) openClient(from Place) (c *homeClient, done func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, nil, errors.New("this node is shutting down")
	}
	s.openCache()
	c = s.newClient(from)
	c.hello, c.key = appendText([]byte{requestPeerName}, s.Name), from.Key
	s.live.Add(1)
	return c, func() { c.close(); s.live.Done() }, nil
}

// askSnapshot asks the home for folders, or for what a snapshot keeps of its machine.
func (s *homeClient) askSnapshot(ctx context.Context, q *snapshotRequest) (snapshotReply, error) {
	return askFramed(ctx, s, requestSnapshot, q.code, replySnapshot, (*snapshotReply).code)
}

// copyTree finds out what belongs to the snapshot, and makes all of it but contents.
func (c *snapshotCopier) copyTree(ctx context.Context, starts []string) error {
	asked := time.Now()
	a, err := c.client.askSnapshot(ctx, &snapshotRequest{Programs: starts})
	if err != nil {
		return err
	}
	c.client.setClockOffset(asked, a.Clock)
	c.about = a.About
	c.about.Programs = starts
	c.about.Ahead = time.Duration(c.client.clockOffset)
	if c.about.Kept.Tree == "" {
		return errors.New("this directory is too broad to send to other nodes (for example, it is your home directory): run the command from your project's directory")
	}
	var folders []string
	want := func(dir string) {
		for ; !c.requestedDirs[dir]; dir = path.Dir(dir) {
			c.requestedDirs[dir] = true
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
		c.extraFiles[at] = true
		want(path.Dir(at))
	}
	for _, at := range c.about.Trail {
		dir, isFolder := strings.CutSuffix(at, "/")
		if isFolder {
			want(path.Join("/", dir))
		} else {
			c.extraFiles[at] = true
			want(path.Dir(at))
		}
	}
	for len(folders) > 0 {
		some := folders[:min(len(folders), maxDirsPerRequest)]
		a, err := c.client.askSnapshot(ctx, &snapshotRequest{Folders: some})
		if err != nil {
			return err
		}
		folders = folders[len(some):]
		for i := range a.Folders {
			more, err := c.addDir(&a.Folders[i])
			if err != nil {
				return err
			}
			folders = append(folders, more...)
		}
	}
	return nil
}

// isFullyCopied reports whether all of a path belongs to the snapshot.
func (c *snapshotCopier) isFullyCopied(at string) bool {
	return slices.ContainsFunc(c.about.Kept.Whole, func(in string) bool { return at == in || strings.HasPrefix(at, in+"/") })
}

// addDir makes a folder with what is in it, and returns the folders in it that belong to the snapshot, too.
func (c *snapshotCopier) addDir(f *snapshotDir) (more []string, err error) {
	if f.Missing {
		return nil, nil
	}
	if err := c.maker.Folder(f.Path); err != nil {
		return nil, err
	}
	whole := c.isFullyCopied(f.Path)
	for i := range f.Entries {
		e, at := &f.Entries[i], path.Join(f.Path, f.Entries[i].Name)
		if e.Name == "" || strings.Contains(e.Name, "/") || len(at) > maxPathLen {
			return nil, errProtocol
		}
		isOwn, mine := c.about.Kept.IsOwn(at), whole || c.isFullyCopied(at)
		switch {
		case e.Type() == tree.TypeFolder && (mine || isOwn):
			if !c.requestedDirs[at] {
				c.requestedDirs[at] = true
				more = append(more, at)
			}
		case e.Type() == tree.TypeFile && !e.Withheld && (mine || isOwn || c.extraFiles[at]):
			if id := [2]uint64{e.Dev, e.Ino}; e.Nlink > 1 && c.firstNames[id] != "" {
				c.hardLinks = append(c.hardLinks, [2]string{at, c.firstNames[id]})
				continue
			} else if e.Nlink > 1 {
				c.firstNames[id] = at
			}
			c.files = append(c.files, snapshotFile{at, *e})
			c.totalBytes += e.Size
		default:
			err = c.maker.Entry(at, e)
		}
		if err != nil {
			return nil, err
		}
	}
	return more, c.maker.Listed(f.Path, &f.Own, f.Partial, f.Hashes)
}

// copyContents fetches the contents of all files: small ones in batches, and several at a time.
func (c *snapshotCopier) copyContents(ctx context.Context) error {
	var mu sync.Mutex
	next := func() (some []snapshotFile) {
		mu.Lock()
		defer mu.Unlock()
		bytes := int64(0)
		for len(some) < min(maxBatchFiles, len(c.files)) {
			if bytes += c.files[len(some)].entry.Size; len(some) > 0 && bytes > maxBatchBytes {
				break
			}
			some = c.files[:len(some)+1]
		}
		c.files = c.files[len(some):]
		return some
	}
	errs := make([]error, maxSnapshotBatches)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() {
			to := c.maker.With()
			defer to.Close()
			for some := next(); len(some) > 0 && ctx.Err() == nil; some = next() {
				if errs[i] = c.copyBatch(ctx, to, some); errs[i] != nil {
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

// copyBatch brings some files.
func (c *snapshotCopier) copyBatch(ctx context.Context, to *snapshot.Maker, some []snapshotFile) error {
	asked := make([]view.Entry, len(some))
	for i := range some {
		asked[i] = versionedEntry(some[i].path, &some[i].entry)
		asked[i].MTime -= c.client.clockOffset // fetch adds it
	}
	if len(some) > 1 {
		c.client.fetchBatch(ctx, asked)
	}
	for i := range some {
		err := c.copyFile(ctx, to, &some[i], asked[i])
		for tries := 0; err != nil && hasChanged(err) && tries < maxCopyRetries && ctx.Err() == nil; tries++ {
			if err = c.refreshEntry(ctx, &some[i]); err == nil {
				e := versionedEntry(some[i].path, &some[i].entry)
				e.MTime -= c.client.clockOffset
				err = c.copyFile(ctx, to, &some[i], e)
			}
		}
		if errors.As(err, new(*remoteError)) || errors.Is(err, os.ErrNotExist) { // the home does not give it out, it is gone, or changes all the time
			err = to.Entry(some[i].path, &some[i].entry)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", some[i].path, err)
		}
	}
	return nil
}

// maxCopyRetries is how often a file is fetched again that has changed meanwhile.
const maxCopyRetries = 5

// refreshEntry has a file described as it is now. The error is os.ErrNotExist if it is gone.
func (c *snapshotCopier) refreshEntry(ctx context.Context, f *snapshotFile) error {
	a, err := c.client.askSnapshot(ctx, &snapshotRequest{Folders: []string{path.Dir(f.path)}})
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
	f.entry = a.Folders[0].Entries[i]
	return nil
}

func (c *snapshotCopier) copyFile(ctx context.Context, to *snapshot.Maker, f *snapshotFile, asked view.Entry) error {
	return to.File(f.path, &f.entry, func(file *os.File) error {
		return c.client.fetch(ctx, asked, &progressWriter{sparseFile{file}, &c.copiedBytes})
	})
}

// A progress counts what is written.
type progressWriter struct {
	sparseFile
	written *atomic.Int64
}

// Write implements io.Writer.
func (p *progressWriter) Write(b []byte) (int, error) {
	n, err := p.sparseFile.Write(b)
	p.written.Add(int64(n))
	return n, err
}

// Skip implements skipper.
func (p *progressWriter) Skip(n int64) error {
	p.written.Add(n)
	return p.sparseFile.Skip(n)
}
