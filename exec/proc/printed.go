package proc

import (
	"context"
	"io"
	"sync"
	"time"
)

// A Printed lets goroutines read a command's captured output while the command runs. It stores nothing itself; readers
// use the buffers (Spool) that will become the captured output of the Result. Without readers, it costs one uncontended
// lock per 64 KiB. The zero value is ready to use for one Run.
type Printed struct {
	mu        sync.Mutex
	streams   [2]*Spool     // standard output and standard error; written under mu; nil if not captured or not started
	ended     bool          // End was called, so all reads fail
	newOutput chan struct{} // signals new output; nil unless Follow was called
}

// End makes all further reads fail. Call it before closing or handing over the captures of the Result. Until then, the
// output of a finished command remains readable.
func (p *Printed) End() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended = true
}

// Streams returns readers for the standard output and standard error written so far. After End, reads fail and ok is
// false.
func (p *Printed) Streams() (stdout, stderr *io.SectionReader, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var all [2]*io.SectionReader
	for i, s := range p.streams {
		if s == nil {
			s = new(Spool)
		}
		all[i] = io.NewSectionReader(spoolReader{p, s}, 0, s.storedBytes)
	}
	return all[0], all[1], !p.ended
}

// attach makes the output that a command's destinations (outlets) capture visible to the readers of p.
func (p *Printed) attach(outlets ...*outlet) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, o := range outlets {
		if k, ok := o.to.(spoolSink); ok {
			p.streams[i], o.to = k.Spool, sharedSpoolSink{k, p}
		}
	}
}

// A sharedSpoolSink captures a command's output stream while other goroutines read it through a Printed.
type sharedSpoolSink struct {
	spoolSink
	printed *Printed
}

func (w sharedSpoolSink) Write(b []byte) (int, error) {
	w.printed.mu.Lock()
	defer w.printed.mu.Unlock()
	select {
	case w.printed.newOutput <- struct{}{}:
	default:
	}
	return w.spoolSink.Write(b)
}

const (
	// followChunkBytes is the most that Follow passes on at once, in bytes.
	followChunkBytes = 256 << 10
	// followInterval is how long Follow lets output accumulate.
	followInterval = 50 * time.Millisecond
)

// Follow passes a command's output to pass as it is written, from the beginning of each stream, until ctx is done or
// pass returns an error. It passes nothing of stream i until that stream has from[i] bytes; 0 means never. stream is 0
// for standard output and 1 for standard error, and at is the offset of text, which pass must not retain. Follow may be
// called once, even before the command starts, and must return before End is called.
func (p *Printed) Follow(ctx context.Context, from [2]int64, pass func(stream int, at int64, text []byte) error) {
	news := make(chan struct{}, 1)
	p.mu.Lock()
	p.newOutput = news
	p.mu.Unlock()
	var at [2]int64
	var part []byte
	for ctx.Err() == nil {
		stdout, stderr, ok := p.Streams()
		if !ok {
			return
		}
		all := true // all output so far has been passed on
		for i, s := range [2]*io.SectionReader{stdout, stderr} {
			if from[i] == 0 || s.Size() < from[i] || s.Size() == at[i] {
				continue
			}
			if part == nil {
				part = make([]byte, followChunkBytes)
			}
			n, _ := s.ReadAt(part[:min(s.Size()-at[i], followChunkBytes)], at[i])
			if n == 0 || pass(i, at[i], part[:n]) != nil {
				return
			}
			at[i] += int64(n)
			all = all && at[i] == s.Size()
		}
		if !all {
			continue
		}
		select {
		case <-news:
		case <-ctx.Done():
			return
		}
		select {
		case <-time.After(followInterval):
		case <-ctx.Done():
		}
	}
}

// A spoolReader reads from a Spool that may grow meanwhile.
type spoolReader struct {
	p *Printed
	s *Spool
}

func (r spoolReader) ReadAt(b []byte, at int64) (n int, err error) {
	r.p.mu.Lock()
	defer r.p.mu.Unlock()
	switch {
	case r.p.ended:
		return 0, errCaptureClosed
	case r.s.file != nil:
		return r.s.file.ReadAt(b, r.s.fileOffset+at)
	}
	if n = copy(b, r.s.mem[min(at, int64(len(r.s.mem))):]); n < len(b) {
		err = io.EOF
	}
	return n, err
}
