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
	mu   sync.Mutex
	all  map[uint64]*openFile
	uses uint64 // how many there were
}

type openFile struct {
	Contents
	used    uint64 // the number of its last use
	reading int
	gone    bool // closed after the last read
}

// contents returns those of a file, to be released with done.
func (s *Server) contents(c caller, n tree.Node) (*openFile, error) {
	for {
		if f := s.open.use(n.ID); f != nil {
			return f, nil
		}
		if s.owner.mayWrite(n.Entry) {
			s.noteOpen(c, n.Path) // a copy-up reads the contents first, and the home serves a log differently
		}
		err := s.share(c, fmt.Sprint("contents ", n.ID), func(ctx context.Context) error {
			f, err := s.home.Open(ctx, n.Path, n.Entry)
			if err != nil {
				return err
			}
			if size, err := f.Seek(0, io.SeekEnd); err != nil || size != n.Entry.Size {
				_ = f.Close()
				return fmt.Errorf("the file has %d bytes on the job's home node, but the copy that this node fetched has a different size: %w", n.Entry.Size, err)
			}
			s.open.add(n.ID, f)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
}

func (o *openFiles) use(id uint64) *openFile {
	o.mu.Lock()
	defer o.mu.Unlock()
	f := o.all[id]
	if f != nil {
		o.uses++
		f.used = o.uses
		f.reading++
	}
	return f
}

func (o *openFiles) add(id uint64, file Contents) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.all) >= maxOpen {
		oldest, at := uint64(0), (*openFile)(nil)
		for other, f := range o.all {
			if at == nil || f.used < at.used {
				oldest, at = other, f
			}
		}
		o.remove(oldest)
	}
	o.uses++
	o.all[id] = &openFile{Contents: file, used: o.uses}
}

// remove has a file closed as soon as no request reads it. The caller holds the lock.
func (o *openFiles) remove(id uint64) {
	if f := o.all[id]; f != nil {
		delete(o.all, id)
		if f.gone = true; f.reading == 0 {
			_ = f.Close()
		}
	}
}

func (o *openFiles) done(f *openFile) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if f.reading--; f.reading == 0 && f.gone {
		_ = f.Close()
	}
}

func (o *openFiles) closeAll() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for id := range o.all {
		o.remove(id)
	}
}

// A part of a file goes to the kernel without a copy in this process.
type part struct {
	fuse.ReadResult
	from *openFiles
	file *openFile
	fd   uintptr
	at   int64
	size int
}

func (p *part) Seekable() (fd uintptr, off int64, sz int) { return p.fd, p.at, p.size }

func (p *part) Done() { p.from.done(p.file) }

// Offer gives the kernel the contents that a file has since the home described it as e, before a process reads them. It does nothing if no process has looked up the file.
func (s *Server) Offer(path string, e *tree.Entry, contents []byte) {
	s.mu.Lock()
	id, ok := s.tree.File(path, e)
	s.mu.Unlock()
	if ok {
		_ = s.raw.InodeNotifyStoreCache(id, 0, contents) // after an error the process asks
	}
}
