package sandbox

import (
	"context"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/filchsched/filch/internal/carry/link"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/view/files"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file fetches only the parts of a large installed file that commands read. A program uses little of most libraries.
//
// Each block is treated as a small file with the path FILE//NUMBER/SIZE, in which SIZE is the size of the whole file. So
// blocks are cached, prefetched, relayed and recorded in trails like other small files. No real path has two slashes.

// maxBlockReadahead limits the blocks that are prefetched after one that a command has had to wait for.
const maxBlockReadahead = 8

// readsInBlocks reports whether a file is fetched block by block. The times of file are by the home's clock.
func (o *machineClient) readsInBlocks(file *view.Entry) bool {
	if file.Size < wire.LargeFileSize || o.client.Cache.Store == nil {
		return false
	}
	isPackagedLibrary := isInPythonPackage(file.Path) && isSharedLibrary(file.Path)
	if !isPackagedLibrary && !o.isInstalledDir(path.Dir(file.Path)) {
		return false
	}
	first := wire.BlockOf(*file, 0)
	if _, hasBegun := o.client.KnownHashes(&first); !hasBegun && !blocksPay(file.Path, o.client.LinkVerdict()) {
		return false
	}
	_, appends := o.appendOnly.Load(file.Path)
	_, isKnown := o.client.KnownHashes(file)
	_, mayBeCached := o.client.Cache.LikelyHashes(file)
	return !appends && !isKnown && !mayBeCached && !hasMatchingLocalFile(file)
}

// blocksPay reports whether an installed file is likely to be usable sooner in blocks. A wide link delivers a whole file in
// the time of a few long round trips. Only a library is known to be mapped into memory rather than read to its end.
func blocksPay(at string, over link.Verdict) bool {
	return over.Narrow || !over.Far && isSharedLibrary(at)
}

// isSharedLibrary reports whether a file has a name such as libz.so or libz.so.1.3.
func isSharedLibrary(at string) bool {
	return strings.HasSuffix(strings.TrimRight(at, "0123456789."), ".so")
}

// A blockFile is a file that is fetched block by block. It implements files.Arriving.
type blockFile struct {
	*machineClient
	entry     view.Entry   // with times by the home's clock
	numMisses atomic.Int64 // on a link that is not far, only those of the current sequential read
	lastNext  atomic.Int64 // the block that follows the latest miss
}

// Lacks implements files.Arriving.
func (f *blockFile) Lacks(at, size int64) (wait func(context.Context) error) {
	var missing []view.Entry
	end := min(at+size, f.entry.Size)
	for number := at / wire.BlockSize; number*wire.BlockSize < end; number++ {
		block := wire.BlockOf(f.entry, number)
		f.addToTrail(block.Path)
		if cached := f.openIfCached(&block); cached != nil {
			cached.Close()
		} else {
			missing = append(missing, block)
		}
	}
	if missing == nil {
		return nil
	}
	f.readAhead(missing, (end-1)/wire.BlockSize+1)
	return func(ctx context.Context) error {
		for i := range missing {
			cached, err := f.open(ctx, &missing[i])
			if err != nil {
				return err
			}
			cached.Close()
		}
		return nil
	}
}

// readAhead prefetches all but the first of the blocks that a read is missing, and some from the number next on. The more of
// a file a command has needed, the more it will probably need. A library's data, which the loader reads, is at its end.
// If round trips are short, guessing costs more than it saves, so only a sequential read gets blocks ahead.
func (f *blockFile) readAhead(missing []view.Entry, next int64) {
	var paths []string
	for _, block := range missing[1:] {
		paths = append(paths, block.Path)
	}
	misses, last := f.numMisses.Add(1), (f.entry.Size-1)/wire.BlockSize
	if misses == 1 {
		paths = append(paths, wire.BlockOf(f.entry, last).Path)
	}
	ahead := min((misses+1)/2, maxBlockReadahead)
	gap := next - int64(len(missing)) - f.lastNext.Swap(next)
	if isSequential := 0 <= gap && gap <= ahead; !isSequential && !f.client.LinkVerdict().Far {
		f.numMisses.Store(1)
		ahead = 0
	}
	for number := next; number <= last && number < next+ahead; number++ {
		paths = append(paths, wire.BlockOf(f.entry, number).Path)
	}
	f.currentPrefetcher().enqueueFirst(missing[0].Path, paths)
}

// ReadAt implements files.Arriving.
func (f *blockFile) ReadAt(b []byte, at int64) (n int, err error) {
	for n < len(b) && err == nil {
		if at >= f.entry.Size {
			return n, io.EOF
		}
		block, offset := wire.BlockOf(f.entry, at/wire.BlockSize), at%wire.BlockSize
		cached := f.openIfCached(&block)
		if cached == nil {
			return n, &os.PathError{Op: "read", Path: f.entry.Path, Err: fs.ErrNotExist}
		}
		var read int
		read, err = cached.ReadAt(b[n:n+int(min(int64(len(b)-n), block.Size-offset))], offset)
		cached.Close()
		n, at = n+read, at+int64(read)
	}
	return n, err
}

// Seek implements files.Contents. The file has no holes.
func (f *blockFile) Seek(at int64, whence int) (int64, error) {
	switch {
	case whence == io.SeekEnd:
		return f.entry.Size + at, nil
	case at >= f.entry.Size:
		return 0, syscall.ENXIO
	case whence == files.SeekHole:
		return f.entry.Size, nil
	}
	return at, nil
}

// Close implements files.Contents.
func (f *blockFile) Close() error { return nil }
