package sandbox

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
	"github.com/filchsched/filch/node/carry/internal/wire"
	"github.com/filchsched/filch/node/internal/installed"
	"github.com/filchsched/filch/node/snapshot"
)

// A snapshotCopier copies files from the home's machine into a snapshot.
type snapshotCopier struct {
	client *homeClient
	maker  *snapshot.Maker
	about  snapshot.About
	offer  *Offer

	requestedDirs    map[string]bool // directories that are already requested or queued
	firstPathByInode map[[2]uint64]string
	hardLinks        [][2]string // for each extra hard link, its own path and the first path of the file
	files            []snapshotFile
	totalBytes       int64 // the total size of the files to copy

	copiedBytes atomic.Int64 // how many bytes have been written to the snapshot
}

// A snapshotFile is a file that is copied into the snapshot with its contents. Its times are by the home's clock.
type snapshotFile struct {
	path  string
	entry tree.Entry
}

const (
	// maxDirsPerRequest is how many directories a snapshotCopier requests at once.
	maxDirsPerRequest = 200
	// maxConcurrentCopyBatches is how many batches of files are fetched at a time.
	maxConcurrentCopyBatches = 8
)

// A Copying reports the progress of a snapshot: its total size and the part that is done, in bytes.
type Copying struct {
	Size, Done int64
	// Offer is set in the first report, which precedes the contents, unless the home runs an earlier release.
	Offer *Offer
}

// An Offer tells that the home can send its installed files too (see package installed).
type Offer struct {
	Trail    []string // the paths that earlier runs of the job's programs have accessed
	ShowsAll bool     // the user has passed --allow-write all
}

// Snapshot takes a snapshot of the home's project for a job that starts the given programs. dir is a new directory,
// which the caller removes after an error. tell is called with the progress, and can abort the snapshot by returning an
// error.
//
// The returned function stock also puts the snapshot's small files into the store, so that the next snapshot fetches
// only the files that have changed. That is a fifth of the work, and the user should not wait for it, so the caller
// calls stock later, while dir still exists. stock returns early if the Sandboxes are closed.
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

// cacheSnapshotFiles puts the listed small files of a snapshot into the store. If a command's results have changed one
// of them meanwhile, the next snapshot fetches that file again.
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
	c := &snapshotCopier{client: source, maker: to, requestedDirs: make(map[string]bool), firstPathByInode: make(map[[2]uint64]string)}
	if err := c.copyTree(ctx, programs); err != nil {
		return err
	}
	if err := tell(Copying{Size: c.totalBytes, Offer: c.offer}); err != nil {
		return err
	}
	over := make(chan struct{})
	var telling sync.WaitGroup
	telling.Go(func() {
		for tick := time.NewTicker(100 * time.Millisecond); ; {
			select {
			case <-tick.C:
				if err := tell(Copying{Size: c.totalBytes, Done: c.copiedBytes.Load()}); err != nil {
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

// openClient returns a client for the files of a home. The caller calls done to close it.
func (s *Sandboxes) openClient(from Place) (c *homeClient, done func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, nil, errors.New("this node is shutting down")
	}
	s.openCache()
	c = s.newClient(from)
	c.hello, c.key = wire.AppendText([]byte{wire.RequestPeerName}, s.Name), from.Key
	s.liveSandboxes.Add(1)
	return c, func() { c.close(); s.liveSandboxes.Done() }, nil
}

// askSnapshot asks the home for directory listings or, if q names no directory, for what a snapshot should include.
func (s *homeClient) askSnapshot(ctx context.Context, q *wire.SnapshotRequest) (wire.SnapshotReply, error) {
	return askFramed(ctx, s, wire.RequestSnapshot, q.Code, wire.ReplySnapshot, (*wire.SnapshotReply).Code)
}

// copyTree finds out which files belong to the snapshot, and creates everything except the files with contents, which
// it collects in files.
func (c *snapshotCopier) copyTree(ctx context.Context, starts []string) error {
	asked := time.Now()
	a, err := c.client.askSnapshot(ctx, &wire.SnapshotRequest{Programs: starts})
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
	if a.HasInstalled {
		c.offer = &Offer{c.about.Trail, c.about.Kept.ShowsAll()}
	} else {
		c.about.Trail = nil // prefetching these paths would need the home, which may be offline by then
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
	for len(folders) > 0 {
		some := folders[:min(len(folders), maxDirsPerRequest)]
		a, err := c.client.askSnapshot(ctx, &wire.SnapshotRequest{Folders: some})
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

// isFullyCopied reports whether a path is in one of the trees that the snapshot includes completely.
func (c *snapshotCopier) isFullyCopied(at string) bool {
	return slices.ContainsFunc(c.about.Kept.Whole, func(in string) bool { return at == in || strings.HasPrefix(at, in+"/") })
}

// addDir creates a directory with its entries, and returns the subdirectories that also belong to the snapshot.
func (c *snapshotCopier) addDir(f *wire.SnapshotDir) (more []string, err error) {
	if f.Missing {
		return nil, nil
	}
	if err := c.maker.Folder(f.Path); err != nil {
		return nil, err
	}
	whole := c.isFullyCopied(f.Path)
	for i := range f.Entries {
		e, at := &f.Entries[i], path.Join(f.Path, f.Entries[i].Name)
		if e.Name == "" || strings.Contains(e.Name, "/") || len(at) > wire.MaxPathLen {
			return nil, wire.ErrProtocol
		}
		isOwn, mine := c.about.Kept.IsOwn(at), whole || c.isFullyCopied(at)
		switch {
		case e.Type() == tree.TypeFolder && (mine || isOwn):
			if !c.requestedDirs[at] {
				c.requestedDirs[at] = true
				more = append(more, at)
			}
		case e.Type() == tree.TypeFile && !e.Withheld && (mine || isOwn):
			if id := [2]uint64{e.Dev, e.Ino}; e.Nlink > 1 && c.firstPathByInode[id] != "" {
				c.hardLinks = append(c.hardLinks, [2]string{at, c.firstPathByInode[id]})
				continue
			} else if e.Nlink > 1 {
				c.firstPathByInode[id] = at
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

// copyContents fetches the contents of all files. It fetches small files in batches, and several batches at a time.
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
	errs := make([]error, maxConcurrentCopyBatches)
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
	for _, err := range errs { // the first error has cancelled the other goroutines
		if err != nil && !errors.Is(err, context.Canceled) {
			return err
		}
	}
	return ctx.Err()
}

// copyBatch copies some files into the snapshot. It retries files that change while they are read.
func (c *snapshotCopier) copyBatch(ctx context.Context, to *snapshot.Maker, some []snapshotFile) error {
	asked := make([]view.Entry, len(some))
	for i := range some {
		asked[i] = versionedEntry(some[i].path, &some[i].entry)
		asked[i].MTime -= c.client.clockOffset // homeClient.fetch adds the offset back
	}
	if len(some) > 1 {
		c.client.fetchBatch(ctx, asked)
	}
	for i := range some {
		err := c.copyFile(ctx, to, &some[i], asked[i])
		for tries := 0; err != nil && wire.IsFileChangedError(err) && tries < maxCopyRetries && ctx.Err() == nil; tries++ {
			if err = c.refreshEntry(ctx, &some[i]); err == nil {
				e := versionedEntry(some[i].path, &some[i].entry)
				e.MTime -= c.client.clockOffset
				err = c.copyFile(ctx, to, &some[i], e)
			}
		}
		if errors.As(err, new(*wire.RemoteError)) || errors.Is(err, os.ErrNotExist) {
			// The file is not shared, was deleted or keeps changing, so the snapshot gets only a placeholder.
			err = to.Entry(some[i].path, &some[i].entry)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", some[i].path, err)
		}
	}
	return nil
}

// maxCopyRetries is how often a file that has changed meanwhile is fetched again.
const maxCopyRetries = 5

// refreshEntry updates f to the file's current state at home. It returns os.ErrNotExist if the file is gone.
func (c *snapshotCopier) refreshEntry(ctx context.Context, f *snapshotFile) error {
	a, err := c.client.askSnapshot(ctx, &wire.SnapshotRequest{Folders: []string{path.Dir(f.path)}})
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
		return c.client.fetch(ctx, asked, &progressWriter{wire.SparseFile{File: file}, &c.copiedBytes})
	})
}

// A progressWriter counts the bytes that are written to a sparse file, including holes.
type progressWriter struct {
	wire.SparseFile
	written *atomic.Int64
}

// Write implements io.Writer.
func (p *progressWriter) Write(b []byte) (int, error) {
	n, err := p.SparseFile.Write(b)
	p.written.Add(int64(n))
	return n, err
}

// Skip lets package wire skip a hole instead of writing zeros.
func (p *progressWriter) Skip(n int64) error {
	p.written.Add(n)
	return p.SparseFile.Skip(n)
}

// DialInstalled returns the function with which package installed reaches the machine from which a snapshot is taken.
func (s *Sandboxes) DialInstalled(from Place) installed.Dial {
	return func(ctx context.Context) (io.ReadWriteCloser, error) {
		stream, err := s.Dial(ctx, from.Home, from.Key)
		if err != nil {
			return nil, err
		}
		if _, err := stream.Write([]byte{wire.RequestInstalled}); err != nil {
			return nil, errors.Join(err, stream.Close())
		}
		return stream, nil
	}
}
