package carry

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
)

// An ahead fetches files before a command opens them: those that its arguments name, those that the last command has opened, and, when the command
// reads one file after the other, what probably comes next. Without it each open costs a round trip. Its methods may be called concurrently.
type prefetcher struct {
	target prefetchTarget
	client *homeClient

	mu           sync.Mutex   // guards what follows
	files        []view.Entry // that there are, sorted by path
	queueChanged sync.Cond    // there is something in the queue, or over
	queue        []string     // paths
	stopped      bool
	nextIndex    int             // behind what was queued last because of the order of paths
	windowShift  int             // how often the command has gone on there
	missesByDir  map[string]int  // files that the command had to wait for, by folder
	queued       map[string]bool // what waits has put into the queue
	started      map[string]bool // files that are in a batch, or that the command has opened
}

// A taker is where files come that are fetched ahead.
type prefetchTarget interface {
	missingFile(path string) (e view.Entry, ok bool) // a file that is not here
	prefetchFile(ctx context.Context, e *view.Entry) // has a file come here. After an error the command asks for it
	isLowOnSpace() bool                              // whether such files could take the room of others
	knownFiles() []view.Entry                        // the files that there are by now, sorted by path; nil: those of the beginning
}

func (b *pooledSandbox) missingFile(path string) (view.Entry, bool) {
	e, ok := b.plantedEntry(path)
	return e, ok && e.Mode.IsRegular() && !b.inputs.isFetched(&e)
}

func (b *pooledSandbox) prefetchFile(ctx context.Context, e *view.Entry) { _ = b.Fill(ctx, e.Path) }
func (b *pooledSandbox) isLowOnSpace() bool                              { return b.inputs.space.isLowOnSpace() }
func (b *pooledSandbox) knownFiles() []view.Entry                        { return nil }

const (
	// maxPrefetchBatches is how many batches are fetched at a time.
	maxPrefetchBatches = 4
	// maxBatchFiles and maxBatchBytes bound the small files that are asked for together.
	maxBatchFiles, maxBatchBytes = 64, 1 << 20
	// minReadahead is how many files are fetched when the command opens the second one in a row; each time it goes on behind them there are twice as many, up to
	// maxReadahead.
	minReadahead, maxReadahead = 8, 512
	// dirPrefetchMisses is from how many files on that the command has waited for in a folder others of that folder are fetched, too: twice as many.
	dirPrefetchMisses = 3
)

// startPrefetch begins with these files. The caller calls end when the command has ended.
func (b *pooledSandbox) startPrefetch(ctx context.Context, first []string) (end func()) {
	a := newPrefetcher(b, b.client, b.listing.entries, first)
	b.prefetcher.Store(a)
	var telling sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	telling.Go(func() {
		b.client.reportCached(ctx, func() []view.Entry { return b.client.cache.largeCachedFiles(b.client.folder) })
	})
	over := a.run(ctx)
	return func() {
		cancel()
		b.prefetcher.Store(nil)
		over()
		telling.Wait()
	}
}

// run fetches what comes into the queue, until end.
func (a *prefetcher) run(ctx context.Context) (end func()) {
	ctx, cancel := context.WithCancel(context.WithValue(ctx, prefetchKey{}, true))
	var all sync.WaitGroup
	for range maxPrefetchBatches {
		all.Go(func() {
			for batch, came := a.nextBatch(); len(batch) > 0; batch, came = a.nextBatch() {
				if len(batch) > 1 {
					a.client.fetchBatch(ctx, batch)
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
		all.Wait()
		a.client.batched.Clear()
	}
}

func newPrefetcher(to prefetchTarget, s *homeClient, files []view.Entry, first []string) *prefetcher {
	a := &prefetcher{target: to, client: s, files: files, queue: first, missesByDir: make(map[string]int), queued: make(map[string]bool), started: make(map[string]bool), nextIndex: -1}
	a.queueChanged.L = &a.mu
	return a
}

// prefetchKey is in the context of a fetch for which no command waits.
type prefetchKey struct{}

// nextBatch waits for something to fetch; nil: nothing comes any more. If the command opens one of several files it waits until the caller has called came.
func (a *prefetcher) nextBatch() (batch []view.Entry, came func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	bytes := int64(0)
	for !a.stopped && len(batch) < maxBatchFiles {
		if len(a.queue) == 0 {
			if len(batch) > 0 {
				break
			}
			a.queueChanged.Wait()
			continue
		}
		e, ok := a.target.missingFile(a.queue[0])
		if ok && !a.started[e.Path] {
			if bytes += e.Size; len(batch) > 0 && bytes > maxBatchBytes {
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
	return batch, a.client.markInFlight(batch)
}

// noteMiss takes in that the command waits for a file.
func (a *prefetcher) noteMiss(file string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.started[file] = true
	at, ok := a.findOrRefresh(file)
	if !ok {
		return
	}
	if a.queued[file] { // it is on its way, and the command is quick
		a.extendReadahead(at)
		return
	}
	folder := path.Dir(file)
	a.missesByDir[folder]++
	if a.nextIndex >= 0 && at >= a.nextIndex && !slices.ContainsFunc(a.files[a.nextIndex:at], a.shouldPrefetch) {
		a.nextIndex = a.enqueueFrom(at+1, a.nextWindow(), "")
		return
	}
	a.nextIndex, a.windowShift = at+1, 0
	if n := a.missesByDir[folder]; n >= dirPrefetchMisses {
		if a.enqueueFrom(at+1, 2*n, folder) == len(a.files) {
			first, _ := a.find(folder + "/")
			a.enqueueFrom(first, 2*n, folder)
		}
	}
}

// noteHit takes in that the command reads a file that is here.
func (a *prefetcher) noteHit(file string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if at, ok := a.find(file); ok && a.queued[file] {
		a.extendReadahead(at)
	}
}

// extendReadahead has more files come when the command has got to a position in the row of those that it reads. The caller has mu.
func (a *prefetcher) extendReadahead(at int) {
	if a.nextIndex-at < maxReadahead {
		a.nextIndex = a.enqueueFrom(a.nextIndex, a.nextWindow(), "")
	}
}

// findOrRefresh returns where a file is in files, to which it adds those that are new. The caller has mu.
func (a *prefetcher) findOrRefresh(file string) (at int, ok bool) {
	if at, ok = a.find(file); ok {
		return at, ok
	}
	all := a.target.knownFiles()
	if len(all) == 0 {
		return at, false
	}
	last := ""
	if a.nextIndex > 0 {
		last = a.files[a.nextIndex-1].Path
	}
	if a.files = all; last != "" {
		a.nextIndex, _ = a.find(last)
		a.nextIndex = min(a.nextIndex+1, len(a.files))
	}
	return a.find(file)
}

// find returns where a path is, or would be, in files.
func (a *prefetcher) find(path string) (at int, ok bool) {
	return slices.BinarySearchFunc(a.files, path, func(e view.Entry, path string) int { return strings.Compare(e.Path, path) })
}

// nextWindow returns how many files are fetched now that the command goes on in a row. The caller has mu.
func (a *prefetcher) nextWindow() int {
	n := min(minReadahead<<a.windowShift, maxReadahead)
	a.windowShift = min(a.windowShift+1, 16)
	return n
}

// shouldPrefetch reports whether a file is small, and neither here nor on its way. The caller has mu.
func (a *prefetcher) shouldPrefetch(e view.Entry) bool {
	if !e.Mode.IsRegular() || e.Size > maxBatchBytes/4 || a.queued[e.Path] {
		return false
	}
	_, ok := a.target.missingFile(e.Path)
	return ok
}

// enqueueFrom queues up to n small files that are not here, from a position on, and returns where it has stopped. folder: only those of it; "": all. The caller has mu.
func (a *prefetcher) enqueueFrom(from, n int, folder string) int {
	if a.target.isLowOnSpace() {
		return from // the command asks for what it needs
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

// markInFlight has fetch wait for files that fetchBatch will fetch, until the caller calls came.
func (s *homeClient) markInFlight(files []view.Entry) (came func()) {
	over := make(chan struct{})
	for _, e := range files {
		e.MTime += s.clockOffset
		s.inFlight.Store(e, over)
	}
	return func() {
		close(over)
		for _, e := range files {
			e.MTime += s.clockOffset
			s.inFlight.CompareAndDelete(e, over)
		}
	}
}

// fetchBatch asks for small files together. fetch gets them then, and asks itself for those that have not come.
func (s *homeClient) fetchBatch(ctx context.Context, files []view.Entry) {
	type missing struct {
		view.Entry
		like []store.Hash // what is here of its size
	}
	var all []missing
	for _, e := range files {
		e.MTime += s.clockOffset
		if _, known := s.knownHashes(&e); !known && e.Size > 0 {
			all = append(all, missing{e, s.cache.candidates(s.folder, &e)})
		}
	}
	if len(all) == 0 {
		return
	}
	question := func() (b []byte) {
		for i := range all {
			b = appendReadRequest(b, &all[i].Entry, 0, all[i].Size, all[i].like)
		}
		return b
	}
	_ = s.ask(ctx, question, func(t *homeStream) error {
		for ; len(all) > 0; all = all[1:] {
			buf := make([]byte, all[0].Size)
			_, here, h, err := t.readPart(buf, len(all[0].like) > 0)
			switch {
			case errors.As(err, new(*remoteError)): // it has changed: the command will hear of it
			case err != nil:
				return err
			case here:
				s.batched.Store(all[0].Entry, h)
			default:
				s.batched.Store(all[0].Entry, buf)
			}
		}
		return nil
	})
}
