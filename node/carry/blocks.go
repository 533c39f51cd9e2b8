package carry

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/files"
)

// This file fetches only the parts of a large installed file that commands read, if the link is narrow. A program uses
// little of most libraries.
//
// Each block is treated as a small file with the path FILE//NUMBER/SIZE, in which SIZE is the size of the whole file. So
// blocks are cached, prefetched, relayed and recorded in trails like other small files. No real path has two slashes.

const (
	// blockSize is the size of a block in bytes. The kernel reads that much around a page that it needs.
	blockSize = 128 << 10
	// maxBlockReadahead limits the blocks that are prefetched after one that a command has had to wait for.
	maxBlockReadahead = 8
)

// blockOf returns the entry of a file's block with the given number.
func blockOf(file view.Entry, number int64) view.Entry {
	block := file
	block.Path = fmt.Sprintf("%s//%d/%d", file.Path, number, file.Size)
	block.Size = min(blockSize, file.Size-number*blockSize)
	return block
}

// parseBlockPath splits the path of a block. ok is false for any other path.
func parseBlockPath(at string) (file string, number, fileSize int64, ok bool) {
	file, numbers, isBlock := strings.Cut(at, "//")
	if !isBlock {
		return at, 0, 0, false
	}
	first, second, _ := strings.Cut(numbers, "/")
	number, err1 := strconv.ParseInt(first, 10, 64)
	fileSize, err2 := strconv.ParseInt(second, 10, 64)
	return file, number, fileSize, err1 == nil && err2 == nil && number >= 0 && fileSize > 0 && number <= (fileSize-1)/blockSize
}

func isBlockPath(at string) bool { return strings.Contains(at, "//") }

// fileOfBlock returns the file to which a block belongs, and the block's offset in it. It returns any other entry unchanged.
func fileOfBlock(e view.Entry) (file view.Entry, offset int64) {
	if at, number, size, ok := parseBlockPath(e.Path); ok {
		e.Path, e.Size, offset = at, size, number*blockSize
	}
	return e, offset
}

// readsInBlocks reports whether a file is fetched block by block. The times of file are by the home's clock.
func (o *machineClient) readsInBlocks(file *view.Entry) bool {
	if file.Size < largeFileSize || o.client.cache.store == nil || !o.isInstalledDir(path.Dir(file.Path)) {
		return false
	}
	first := blockOf(*file, 0)
	if _, hasBegun := o.client.knownHashes(&first); !hasBegun && !o.client.linkVerdict().Narrow {
		return false
	}
	_, appends := o.appendOnly.Load(file.Path)
	_, isKnown := o.client.knownHashes(file)
	_, mayBeCached := o.client.cache.likelyHashes(file)
	return !appends && !isKnown && !mayBeCached && !hasMatchingLocalFile(file)
}

// A blockFile is a file that is fetched block by block. It implements files.Arriving.
type blockFile struct {
	*machineClient
	entry     view.Entry // with times by the home's clock
	numMisses atomic.Int64
}

// Lacks implements files.Arriving.
func (f *blockFile) Lacks(at, size int64) (wait func(context.Context) error) {
	var missing []view.Entry
	end := min(at+size, f.entry.Size)
	for number := at / blockSize; number*blockSize < end; number++ {
		block := blockOf(f.entry, number)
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
	f.readAhead(missing, (end-1)/blockSize+1)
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
func (f *blockFile) readAhead(missing []view.Entry, next int64) {
	var paths []string
	for _, block := range missing[1:] {
		paths = append(paths, block.Path)
	}
	misses, last := f.numMisses.Add(1), (f.entry.Size-1)/blockSize
	if misses == 1 {
		paths = append(paths, blockOf(f.entry, last).Path)
	}
	for number := next; number <= last && number < next+min((misses+1)/2, maxBlockReadahead); number++ {
		paths = append(paths, blockOf(f.entry, number).Path)
	}
	f.currentPrefetcher().enqueueFirst(missing[0].Path, paths)
}

// ReadAt implements files.Arriving.
func (f *blockFile) ReadAt(b []byte, at int64) (n int, err error) {
	for n < len(b) && err == nil {
		if at >= f.entry.Size {
			return n, io.EOF
		}
		block, offset := blockOf(f.entry, at/blockSize), at%blockSize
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
