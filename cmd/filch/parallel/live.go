package parallel

import (
	"bytes"
	"errors"
	"io"
	"os"
)

// maxPartialLineSize limits the memory for an unfinished line. A longer line is written in pieces, which may interleave with
// other lines. Without the limit, `yes | tr -d '\n'` would use unlimited memory.
const maxPartialLineSize = 1 << 20

// A liveOutput holds the writers of a command that prints its output while it runs.
type liveOutput struct{ out, err *liveWriter }

// Live returns writers that print the output of a row's command while it runs. They print whole lines unless
// Arrange.Pieces is set. When the command has ended, call finish to write the rest, and then Put.
//
// With KeepOrder, only the earliest unfinished row prints at once, and the output of later rows is buffered until their
// turn. A seq of 0 stands for no row and is never buffered. Each writer is for one goroutine, but different writers may
// be used concurrently. Errors are final, like those of Put.
func (s *Sequencer) Live(seq uint64, tag string) (out, err io.Writer, finish func() error) {
	if s.config.Tag {
		tag += "\t"
	}
	l := &liveOutput{&liveWriter{sequencer: s, seq: seq, tag: tag}, &liveWriter{sequencer: s, seq: seq, tag: tag, isStderr: true}}
	if s.config.KeepOrder && seq != 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.liveByRow == nil {
			s.liveByRow = make(map[uint64]*liveOutput)
		}
		s.liveByRow[seq] = l
	}
	return l.out, l.err, func() error {
		return errors.Join(l.out.emit(len(l.out.partialLine)), l.err.emit(len(l.err.partialLine)))
	}
}

// flushBuffered writes the output that was buffered before the command's turn to print. The caller holds Sequencer.mu.
func (l *liveOutput) flushBuffered() error {
	for _, w := range []*liveWriter{l.out, l.err} {
		if w.buffered == nil {
			continue
		}
		_, err := w.buffered.WriteTo(writerFunc(w.write))
		if err = errors.Join(err, w.buffered.Close()); err != nil {
			return err
		}
		w.buffered = nil
	}
	return nil
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

type liveWriter struct {
	sequencer   *Sequencer
	seq         uint64
	tag         string
	isStderr    bool
	midLine     bool         // the last write did not end with a newline
	partialLine []byte       // the start of an unfinished line
	buffered    *spillBuffer // output from before the command's turn to print; guarded by Sequencer.mu
}

func (l *liveWriter) Write(p []byte) (int, error) {
	n := 0
	if bytes.IndexByte(p, '\n') >= 0 { // this search is many times faster than the one from the end
		n = len(l.partialLine) + bytes.LastIndexByte(p, '\n') + 1
	}
	l.partialLine = append(l.partialLine, p...)
	if l.sequencer.config.Pieces || n == 0 && len(l.partialLine) > maxPartialLineSize {
		n = len(l.partialLine)
	}
	return len(p), l.emit(n)
}

// emit writes the first n bytes of partialLine, or buffers them if it is not yet the command's turn to print.
func (l *liveWriter) emit(n int) error {
	if n == 0 {
		return nil
	}
	l.sequencer.mu.Lock()
	defer l.sequencer.mu.Unlock()
	if l.sequencer.firstErr != nil {
		return l.sequencer.firstErr
	}
	if l.sequencer.config.KeepOrder && l.seq != 0 && l.seq != l.sequencer.nextRow {
		if l.buffered == nil {
			l.buffered = &spillBuffer{dir: l.sequencer.config.SpillDir}
		}
		_, l.sequencer.firstErr = l.buffered.Write(l.partialLine[:n])
	} else {
		_, l.sequencer.firstErr = l.write(l.partialLine[:n])
	}
	l.partialLine = l.partialLine[:copy(l.partialLine, l.partialLine[n:])]
	return l.sequencer.firstErr
}

// write writes p, with a tag before each line if tags are enabled. The caller holds Sequencer.mu.
func (l *liveWriter) write(p []byte) (int, error) {
	to := l.sequencer.out
	if l.isStderr {
		to = l.sequencer.err
	}
	var w io.Writer = to
	if l.sequencer.config.Tag {
		t := &tagWriter{w: to, tag: l.tag, midLine: l.midLine, tagsAfterCR: l.sequencer.config.TagReturns}
		defer func() { l.midLine = t.midLine }()
		w = t
	}
	n, err := w.Write(p)
	return n, flush(to, err)
}

// A spillBuffer is a Stream that buffers output in memory, and in an unlinked file beyond maxStreamMemory.
type spillBuffer struct {
	dir  string
	text []byte
	file *os.File
	size int64
}

func (p *spillBuffer) Write(b []byte) (n int, err error) {
	p.size += int64(len(b))
	if p.text = append(p.text, b...); len(p.text) < maxStreamMemory {
		return len(b), nil
	}
	if p.file == nil {
		if p.file, err = createUnlinkedFile(p.dir); err != nil {
			return 0, err
		}
	}
	_, err = p.file.Write(p.text)
	p.text = p.text[:0]
	return len(b), err
}

// Len implements Stream.
func (p *spillBuffer) Len() int64 { return p.size }

// WriteTo implements Stream.
func (p *spillBuffer) WriteTo(w io.Writer) (n int64, err error) {
	if p.file != nil {
		if n, err = io.Copy(w, io.NewSectionReader(p.file, 0, p.size-int64(len(p.text)))); err != nil {
			return n, err
		}
	}
	m, err := w.Write(p.text)
	return n + int64(m), err
}

// Close implements Stream.
func (p *spillBuffer) Close() error {
	if p.file == nil {
		return nil
	}
	return p.file.Close()
}

// preferBuffered returns p and closes s if p is not nil, and otherwise returns s. A command that used Live has no
// output in s.
func preferBuffered(p *spillBuffer, s Stream) Stream {
	if p == nil {
		return s
	}
	if s != nil {
		s.Close()
	}
	return p
}
