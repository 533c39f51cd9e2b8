package files

import (
	"context"
	"fmt"
	"io"
	"sync"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/filchsched/filch/exec/view/tree"
)

// maxOpen is how many local files stay open for further reads, beyond those being read.
const maxOpen = 256

// openFiles are the contents that were read last, by node.
type openFiles struct {
	mu       sync.Mutex
	byNode   map[uint64]*openFile
	useCount uint64 // how many there were
}

type openFile struct {
	Contents
	lastUse   uint64 // the number of its last use
	readers   int
	isEvicted bool // closed after the last read
}

// acquireContents returns those of a file, to be released with done.
func (s *Server) acquireContents(c caller, n tree.Node) (*openFile, error) {
	for {
		if f := s.openFiles.acquire(n.ID); f != nil {
			return f, nil
		}
		if s.owner.mayWrite(n.Entry) {
			s.reportOpen(c, n.Path) // a copy-up reads the contents first, and the home serves a log differently
		}
		err := s.singleFlight(c, fmt.Sprint("contents ", n.ID), func(ctx context.Context) error {
			f, err := s.home.Open(ctx, n.Path, n.Entry)
			if err != nil {
				return err
			}
			if size, err := f.Seek(0, io.SeekEnd); err != nil || size != n.Entry.Size {
				_ = f.Close()
				return fmt.Errorf("the file has %d bytes on the job's home node, but the copy that this node fetched has a different size: %w", n.Entry.Size, err)
			}
			s.openFiles.add(n.ID, f)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
}

func (o *openFiles) acquire(id uint64) *openFile {
	o.mu.Lock()
	defer o.mu.Unlock()
	f := o.byNode[id]
	if f != nil {
		o.useCount++
		f.lastUse = o.useCount
		f.readers++
	}
	return f
}

func (o *openFiles) add(id uint64, file Contents) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.byNode) >= maxOpen {
		oldest, at := uint64(0), (*openFile)(nil)
		for other, f := range o.byNode {
			if at == nil || f.lastUse < at.lastUse {
				oldest, at = other, f
			}
		}
		o.remove(oldest)
	}
	o.useCount++
	o.byNode[id] = &openFile{Contents: file, lastUse: o.useCount}
}

// remove has a file closed as soon as no request reads it. The caller holds the lock.
func (o *openFiles) remove(id uint64) {
	if f := o.byNode[id]; f != nil {
		delete(o.byNode, id)
		if f.isEvicted = true; f.readers == 0 {
			_ = f.Close()
		}
	}
}

func (o *openFiles) release(f *openFile) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if f.readers--; f.readers == 0 && f.isEvicted {
		_ = f.Close()
	}
}

func (o *openFiles) closeAll() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for id := range o.byNode {
		o.remove(id)
	}
}

// A part of a file goes to the kernel without a copy in this process.
type splicedRead struct {
	fuse.ReadResult
	cache  *openFiles
	file   *openFile
	fd     uintptr
	offset int64
	size   int
}

func (p *splicedRead) Seekable() (fd uintptr, off int64, sz int) { return p.fd, p.offset, p.size }

func (p *splicedRead) Done() { p.cache.release(p.file) }

// Offer gives the kernel the contents that a file has since the home described it as e, before a process reads them. It does nothing if no process has looked up the file.
func (s *Server) Offer(path string, e *tree.Entry, contents []byte) {
	s.mu.Lock()
	id, ok := s.tree.File(path, e)
	s.mu.Unlock()
	if ok {
		_ = s.fuseServer.InodeNotifyStoreCache(id, 0, contents) // after an error the process asks
	}
}
