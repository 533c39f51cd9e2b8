package parallel

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"
)

// A Stream is the output of a command on standard output or standard error. A nil Stream is empty.
type Stream interface {
	Len() int64
	io.WriterTo // writes everything, from the start, at every call
	io.Closer   // frees it
}

// Headed is a stream with a text before it.
type Headed struct {
	Head string
	Stream
}

// Len implements Stream.
func (h Headed) Len() int64 { return int64(len(h.Head)) + streamLength(h.Stream) }

// WriteTo implements Stream.
func (h Headed) WriteTo(w io.Writer) (int64, error) {
	n, err := io.WriteString(w, h.Head)
	if err != nil || streamLength(h.Stream) == 0 {
		return int64(n), err
	}
	m, err := h.Stream.WriteTo(w)
	return int64(n) + m, err
}

// Output is the result of one row's command. The Sequencer that gets it owns it from then on and closes the streams.
type Output struct {
	Seq            uint64 // the row's
	Tag            string // put before each line, with a TAB, if Arrange.Tag is set
	Color          string // put before each line and its tag; the end of the line ends it. "" for none
	Stdout, Stderr Stream
	Note           string // a message from filch for standard error, after the command's; "" for none
}

// A WriteError reports that output could not be written.
type WriteError struct {
	Stream string // "standard output" or "standard error"
	Err    error
}

func (e *WriteError) Error() string { return fmt.Sprintf("cannot write to %s: %v", e.Stream, e.Err) }
func (e *WriteError) Unwrap() error { return e.Err }

// A sink marks the errors of a writer, to distinguish them from errors of the source that is copied to it.
type namedWriter struct {
	name string
	w    io.Writer
}

func (s namedWriter) Write(p []byte) (int, error) {
	n, err := s.w.Write(p)
	if named := new(WriteError); err != nil && !errors.As(err, &named) {
		err = &WriteError{s.name, err}
	}
	return n, err
}

// Arrange configures a Sequencer.
type Arrange struct {
	KeepOrder  bool
	Tag        bool
	TagReturns bool   // the tag stands after each carriage return, too
	Pieces     bool   // Live writes what it gets at once, and does not wait for the end of a line
	SpillDir   string // directory for output held back; "" is the default directory for temporary files
}

// A Sequencer writes the output of commands that end in any order, each command's as a whole: its standard
// output, then its standard error. It is safe for concurrent use. Put blocks while the reader of filch's output
// does; that keeps commands from producing output that is not read.
type Sequencer struct {
	config   Arrange
	out, err *bufio.Writer

	mu        sync.Mutex // guards the fields below, and the order of writes
	nextRow   uint64     // the first row not yet written, in order
	backlog   backlog
	liveByRow map[uint64]*liveOutput // by row, with KeepOrder: commands that run
	firstErr  error                  // the first failure; nothing is written after it
}

// outputBufferSize collects the small writes of tagged lines.
const outputBufferSize = 32 << 10

// NewSequencer makes a Sequencer that writes to out and err.
func NewSequencer(out, err io.Writer, a Arrange) *Sequencer {
	return &Sequencer{
		config:  a,
		out:     bufio.NewWriterSize(namedWriter{"standard output", out}, outputBufferSize),
		err:     bufio.NewWriterSize(namedWriter{"standard error", err}, outputBufferSize),
		nextRow: 1,
		backlog: newBacklog(a.SpillDir),
	}
}

// Put passes on the output of one row. Its error is final: the output could not be written or held back, and
// all later calls fail, too.
func (s *Sequencer) Put(o Output) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.firstErr != nil {
		o.close()
		return s.firstErr
	}
	if l := s.liveByRow[o.Seq]; l != nil { // it has printed before its turn
		delete(s.liveByRow, o.Seq)
		o.Stdout, o.Stderr = preferBuffered(l.out.buffered, o.Stdout), preferBuffered(l.err.buffered, o.Stderr)
	}
	if s.config.KeepOrder && o.Seq != s.nextRow {
		s.firstErr = s.postpone(o)
		return s.firstErr
	}
	s.firstErr = s.write(o)
	for s.nextRow++; s.config.KeepOrder && s.firstErr == nil; s.nextRow++ {
		found, err := s.backlog.release(s.nextRow, s)
		if err != nil {
			s.firstErr = err
		}
		if !found {
			if l := s.liveByRow[s.nextRow]; l != nil && err == nil {
				s.firstErr = l.flushBuffered()
			}
			break
		}
	}
	return s.firstErr
}

// Drain writes the output that is held back, in order, and skips missing rows: for the end of a run that was cut short.
func (s *Sequencer) Drain() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for last := s.backlog.lastRow(); s.firstErr == nil && s.nextRow <= last; s.nextRow++ {
		_, s.firstErr = s.backlog.release(s.nextRow, s)
	}
	return s.firstErr
}

// Close drops the output that is still held back.
func (s *Sequencer) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.backlog.close()
}

// postpone stores o until its turn.
func (s *Sequencer) postpone(o Output) error {
	if o.isEmpty() {
		o.close()
		s.backlog.setState(o.Seq, rowSilent)
		return nil
	}
	return s.backlog.add(o, s)
}

// write writes o and closes it.
func (s *Sequencer) write(o Output) error {
	defer o.close()
	if streamLength(o.Stdout) > 0 {
		if err := flush(s.out, s.render(s.out, o.Stdout, "", &o)); err != nil {
			return fmt.Errorf("task %d: %w", o.Seq, err)
		}
	}
	if streamLength(o.Stderr) > 0 || o.Note != "" {
		if err := flush(s.err, s.render(s.err, o.Stderr, o.Note, &o)); err != nil {
			return fmt.Errorf("task %d: %w", o.Seq, err)
		}
	}
	return nil
}

// writeRendered writes output that is rendered already.
func (s *Sequencer) writeRendered(out, errs *io.SectionReader) error {
	_, err := io.Copy(s.out, out)
	if err := flush(s.out, err); err != nil {
		return err
	}
	_, err = io.Copy(s.err, errs)
	return flush(s.err, err)
}

// flush flushes w, unless writing to it has failed already.
func flush(w *bufio.Writer, err error) error {
	if err != nil {
		return err
	}
	return w.Flush()
}

func streamLength(s Stream) int64 {
	if s == nil {
		return 0
	}
	return s.Len()
}

// render writes a stream and a note to w in their final form.
func (s *Sequencer) render(w io.Writer, stream Stream, note string, o *Output) (err error) {
	if s.config.Tag || o.Color != "" {
		t := &tagWriter{w: w, tag: o.Color, tagsAfterCR: s.config.TagReturns}
		if s.config.Tag {
			t.tag += o.Tag + "\t"
		}
		if o.Color != "" {
			t.lineSuffix = colorReset
			defer func() { err = errors.Join(err, t.finish()) }()
		}
		w = t
	}
	if stream != nil {
		if _, err := stream.WriteTo(w); err != nil {
			return err
		}
	}
	if note != "" {
		_, err := io.WriteString(w, note+"\n")
		return err
	}
	return nil
}

func (o *Output) isEmpty() bool {
	return o.Note == "" && streamLength(o.Stdout) == 0 && streamLength(o.Stderr) == 0
}

// close frees the streams, which were read already, or are not needed.
func (o *Output) close() {
	if o.Stdout != nil {
		o.Stdout.Close()
	}
	if o.Stderr != nil {
		o.Stderr.Close()
	}
}

// A tagger puts a tag before each line that passes through.
type tagWriter struct {
	w           io.Writer
	tag         string
	lineSuffix  string // put before the end of each line
	tagsAfterCR bool   // a line ends at a carriage return, too
	midLine     bool
}

// Tagged returns a writer that puts a tag and a TAB before each line, and after each carriage return, as GNU parallel does.
func Tagged(w io.Writer, tag string) io.Writer {
	return &tagWriter{w: w, tag: tag + "\t", tagsAfterCR: true}
}

// colorReset returns to the colours of the terminal.
const colorReset = "\x1b[m"

// finish ends a line that has no newline.
func (t *tagWriter) finish() error {
	if !t.midLine {
		return nil
	}
	_, err := io.WriteString(t.w, t.lineSuffix)
	return err
}

func (t *tagWriter) Write(p []byte) (int, error) {
	n := 0
	for n < len(p) {
		if !t.midLine {
			if _, err := io.WriteString(t.w, t.tag); err != nil {
				return n, err
			}
		}
		line := p[n:]
		if i := bytes.IndexByte(line, '\n'); i >= 0 {
			line = line[:i+1]
		}
		if i := bytes.IndexByte(line, '\r'); i >= 0 && t.tagsAfterCR {
			line = line[:i+1]
		}
		t.midLine = line[len(line)-1] != '\n' && (!t.tagsAfterCR || line[len(line)-1] != '\r')
		if t.lineSuffix != "" && line[len(line)-1] == '\n' {
			if _, err := io.WriteString(t.w, string(line[:len(line)-1])+t.lineSuffix+"\n"); err != nil {
				return n, err
			}
			n += len(line)
			continue
		}
		m, err := t.w.Write(line)
		n += m
		if err != nil {
			return n, err
		}
	}
	return n, nil
}
