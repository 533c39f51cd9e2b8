package sandbox

import (
	"context"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/internal/carry/homeclient"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/wire"
)

// A prefetcher fetches files before a command opens them, because otherwise each open costs a round trip to the home.
// It fetches the files that the command's arguments name and the files that earlier commands opened. When the command
// reads files in the order of their paths, it also reads ahead. Its methods may be called concurrently.
type prefetcher struct {
	target prefetchTarget
	client *homeclient.Client

	ctx        context.Context // ends when the prefetcher stops; set by run
	goroutines sync.WaitGroup

	mu                 sync.Mutex   // guards the fields below
	files              []view.Entry // the home's files, sorted by path
	queueChanged       sync.Cond    // signalled when the queue grows or stopped is set
	queue              []string     // paths that are waiting to be fetched
	firstMiss          string       // the first file that a command has waited for, if files was nil then
	stopped            bool
	numIdle            int             // how many of the goroutines are waiting for the queue
	nextIndex          int             // the index in files at which readahead continues, or -1
	readaheadDoublings int             // how often the number of files to read ahead has doubled
	missesByDir        map[string]int  // how many files the command had to wait for in each directory
	queued             map[string]bool // files that enqueueFrom has queued
	started            map[string]bool // files that are being fetched, or that the command has opened
}

// A prefetchTarget is the place into which a prefetcher fetches files.
type prefetchTarget interface {
	// missingFile returns the entry of a file if its contents still have to be fetched.
	missingFile(path string) (e view.Entry, ok bool)
	// prefetchFile fetches a file. It ignores errors, since the file is requested again if the command opens it.
	prefetchFile(ctx context.Context, e *view.Entry)
	// isLowOnSpace reports whether prefetched files could take disk space that other files need.
	isLowOnSpace() bool
	// takeNewFiles returns the files that have become known or have changed since the previous call, sorted by path. It may
	// return others again.
	takeNewFiles() []view.Entry
}

func (b *pooledSandbox) missingFile(path string) (view.Entry, bool) {
	e, ok := b.entryAt(path)
	return e, ok && e.Mode.IsRegular() && !b.inputs.isFetched(&e)
}

func (b *pooledSandbox) prefetchFile(ctx context.Context, e *view.Entry) { _ = b.Fill(ctx, e.Path) }

func (b *pooledSandbox) isLowOnSpace() bool { return b.inputs.space.isLowOnSpace() }

func (b *pooledSandbox) takeNewFiles() []view.Entry { return nil }

const (
	// maxConcurrentPrefetches is how many batches of small files are fetched at a time.
	maxConcurrentPrefetches = 4
	// minReadahead is how many files are prefetched when the command opens two consecutive files. The window doubles
	// each time the command continues in order, up to maxReadahead.
	minReadahead, maxReadahead = 8, 512
	// dirPrefetchMisses is the number of files that a command must wait for in one directory before other files of that
	// directory are prefetched. Each further miss prefetches twice as many files as were missed so far.
	dirPrefetchMisses = 3
)

// startPrefetch starts prefetching with the files in first, and reports the cached large files to the home. The caller
// calls end when the command has ended.
func (b *pooledSandbox) startPrefetch(ctx context.Context, first []string) (end func()) {
	a := newPrefetcher(b, b.client, b.listing.Entries, first)
	b.prefetcher.Store(a)
	var telling sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	telling.Go(func() {
		b.client.ReportCached(ctx, nil)
	})
	over := a.run(ctx)
	return func() {
		cancel()
		b.prefetcher.Store(nil)
		over()
		telling.Wait()
	}
}

// run starts the goroutines that fetch the queued files. end stops them and waits for them.
func (a *prefetcher) run(ctx context.Context) (end func()) {
	ctx, cancel := context.WithCancel(context.WithValue(ctx, prefetchKey{}, true))
	a.ctx = ctx
	for range maxConcurrentPrefetches {
		a.goroutines.Go(func() {
			for batch, came := a.nextBatch(); len(batch) > 0; batch, came = a.nextBatch() {
				if len(batch) > 1 {
					a.client.FetchBatch(ctx, batch)
				}
				came()
				for i := range batch {
					a.target.prefetchFile(ctx, &batch[i])
				}
			}
		})
	}
	return func() {
		cancel()
		a.mu.Lock()
		a.stopped = true
		a.queueChanged.Broadcast()
		a.mu.Unlock()
		a.goroutines.Wait()
		a.client.DropBatches()
	}
}

// inBackground calls f in a goroutine that ends with the running prefetcher. If a is nil or has stopped, it does nothing.
func (a *prefetcher) inBackground(f func(context.Context)) {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.stopped {
		a.goroutines.Go(func() { f(a.ctx) })
	}
}

func newPrefetcher(to prefetchTarget, s *homeclient.Client, files []view.Entry, first []string) *prefetcher {
	a := &prefetcher{target: to, client: s, files: files, queue: first, missesByDir: make(map[string]int), queued: make(map[string]bool), started: make(map[string]bool), nextIndex: -1}
	a.queueChanged.L = &a.mu
	return a
}

// prefetchKey is the context key that marks a prefetch, as opposed to a fetch for which a command is waiting.
type prefetchKey struct{}

// nextBatch waits for queued files and returns the next batch, or nil once the prefetcher has stopped. If the batch has
// several files, a command that opens one of them waits until the caller calls the returned function came.
func (a *prefetcher) nextBatch() (batch []view.Entry, came func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	bytes := int64(0)
	for !a.stopped && len(batch) < wire.MaxBatchFiles {
		if len(a.queue) == 0 {
			if len(batch) > 0 {
				break
			}
			a.numIdle++
			a.queueChanged.Wait()
			a.numIdle--
			continue
		}
		e, ok := a.target.missingFile(a.queue[0])
		if ok && !a.started[e.Path] {
			if bytes += e.Size; len(batch) > 0 && bytes > wire.MaxBatchBytes {
				break
			}
			batch = append(batch, e)
			a.started[e.Path] = true
		}
		a.queue = a.queue[1:]
	}
	if len(batch) < 2 {
		return batch, func() {}
	}
	return batch, a.client.MarkInFlight(batch)
}

// isIdle reports whether all queued files have been fetched, or have failed.
func (a *prefetcher) isIdle() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.queue) == 0 && a.numIdle == maxConcurrentPrefetches
}

// enqueue appends files to the queue. a may be nil.
func (a *prefetcher) enqueue(files []string) {
	if a == nil || len(files) == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.queue = append(a.queue, files...)
	a.queueChanged.Broadcast()
}

// enqueueFirst records that a command is waiting for the file missed, and puts files at the front of the queue. a may be nil.
func (a *prefetcher) enqueueFirst(missed string, files []string) {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.started[missed] = true
	if len(files) > 0 {
		a.queue = append(files, a.queue...)
		a.queueChanged.Broadcast()
	}
}

// noteMiss records that the command is waiting for a file, and queues the files that it will probably open next.
func (a *prefetcher) noteMiss(file string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.started[file] = true
	// A single miss starts no readahead, so a command with one input need not pay for sorting all known files.
	if a.files == nil && a.firstMiss == "" {
		a.firstMiss = file
		return
	}
	if a.files == nil {
		a.followMiss(a.firstMiss)
	}
	a.followMiss(file)
}

// followMiss queues the files that probably follow a missed one. The caller holds mu.
func (a *prefetcher) followMiss(file string) {
	at, ok := a.findOrRefresh(file)
	if !ok {
		return
	}
	if a.queued[file] { // the command has caught up with the prefetcher
		a.extendReadahead(at)
		return
	}
	folder := path.Dir(file)
	a.missesByDir[folder]++
	if a.nextIndex >= 0 && at >= a.nextIndex && !slices.ContainsFunc(a.files[a.nextIndex:at], a.shouldPrefetch) {
		a.nextIndex = a.enqueueFrom(at+1, a.nextReadaheadCount(), "")
		return
	}
	a.nextIndex, a.readaheadDoublings = at+1, 0
	if n := a.missesByDir[folder]; n >= dirPrefetchMisses {
		if a.enqueueFrom(at+1, 2*n, folder) == len(a.files) {
			first, _ := a.find(folder + "/")
			a.enqueueFrom(first, 2*n, folder)
		}
	}
}

// noteHit records that the command reads a file that is cached. If the file was prefetched, readahead continues.
func (a *prefetcher) noteHit(file string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if at, ok := a.find(file); ok && a.queued[file] {
		a.extendReadahead(at)
	}
}

// extendReadahead queues more files when the command has reached index at in files, unless the readahead is already
// maxReadahead files in front. The caller holds mu.
func (a *prefetcher) extendReadahead(at int) {
	if a.nextIndex-at < maxReadahead {
		a.nextIndex = a.enqueueFrom(a.nextIndex, a.nextReadaheadCount(), "")
	}
}

// findOrRefresh returns the index of a file in files. If the file is not there, it first adds the target's new files.
// The caller holds mu.
func (a *prefetcher) findOrRefresh(file string) (at int, ok bool) {
	if at, ok = a.find(file); ok {
		return at, ok
	}
	added := a.target.takeNewFiles()
	if len(added) == 0 {
		return at, false
	}
	last := ""
	if a.nextIndex > 0 {
		last = a.files[a.nextIndex-1].Path
	}
	a.mergeFiles(added)
	if last != "" {
		a.nextIndex, _ = a.find(last)
		a.nextIndex = min(a.nextIndex+1, len(a.files))
	}
	return a.find(file)
}

// mergeFiles adds sorted entries to files, in place of those with the same paths. The caller holds mu.
func (a *prefetcher) mergeFiles(added []view.Entry) {
	from, _ := a.find(added[0].Path)
	to, isKnown := a.find(added[len(added)-1].Path)
	if isKnown {
		to++
	}
	merged := slices.Concat(added, a.files[from:to])
	slices.SortStableFunc(merged, comparePaths)
	merged = slices.CompactFunc(merged, func(x, y view.Entry) bool { return x.Path == y.Path })
	a.files = slices.Replace(a.files, from, to, merged...)
}

func comparePaths(x, y view.Entry) int { return strings.Compare(x.Path, y.Path) }

// find returns the index at which a path is, or would be, in files.
func (a *prefetcher) find(path string) (at int, ok bool) {
	return slices.BinarySearchFunc(a.files, path, func(e view.Entry, path string) int { return strings.Compare(e.Path, path) })
}

// nextReadaheadCount returns how many files to read ahead now, and doubles that number for the next call. The caller holds mu.
func (a *prefetcher) nextReadaheadCount() int {
	n := min(minReadahead<<a.readaheadDoublings, maxReadahead)
	a.readaheadDoublings = min(a.readaheadDoublings+1, 16)
	return n
}

// shouldPrefetch reports whether a file is small, and neither cached nor queued. The caller holds mu.
func (a *prefetcher) shouldPrefetch(e view.Entry) bool {
	if !e.Mode.IsRegular() || e.Size > wire.MaxBatchBytes/4 || a.queued[e.Path] {
		return false
	}
	_, ok := a.target.missingFile(e.Path)
	return ok
}

// enqueueFrom queues up to n small, missing files, starting at index from, and returns the index at which it stopped.
// If folder is not empty, only the files in that directory are queued. The caller holds mu.
func (a *prefetcher) enqueueFrom(from, n int, folder string) int {
	if a.target.isLowOnSpace() {
		return from // files are fetched only on demand
	}
	for ; from < len(a.files) && n > 0; from++ {
		e := &a.files[from]
		if folder != "" && !strings.HasPrefix(e.Path, folder+"/") && folder != "." {
			return len(a.files)
		}
		if (folder == "" || path.Dir(e.Path) == folder) && a.shouldPrefetch(*e) {
			a.queue = append(a.queue, e.Path)
			a.queued[e.Path] = true
			n--
		}
	}
	a.queueChanged.Broadcast()
	return from
}
