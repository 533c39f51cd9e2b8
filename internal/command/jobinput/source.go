package jobinput

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/filchsched/filch/internal/command/input"
)

// pollTimeout is how long a run waits for input before it replies without any, after which the node asks again.
const pollTimeout = 2 * time.Second

// signalDelay is how long after the end of a pipe a signal still counts as its cause. The writer of the pipe can die
// before this process has handled the same signal.
const signalDelay = 200 * time.Millisecond

var errInterrupted = errors.New("the run was interrupted, which has probably also ended the program that was writing its standard input")

// ErrTooLarge is returned for a file that exceeds the caller's limit.
var ErrTooLarge = errors.New("the file on standard input is too large")

// A Source is the user's standard input. Any number of commands may read it concurrently, each from its beginning.
type Source struct {
	Description
	// OnLongWait, if not nil, is called whenever a command has waited for input in vain for a few seconds.
	OnLongWait func()

	file   *tempFile     // set for the kind File
	stream *input.Source // set for the kind Stream

	signals chan os.Signal // see WatchSignals
	endOnce sync.Once      // sets endErr when a command first reaches the end of the stream
	endErr  error
}

// ReadFile returns a Source with the contents of f from its offset on, without moving that offset. It takes a copy, because a
// command on this machine may overwrite the file. It returns nil unless f is a regular file with something left to read. The
// caller must close the Source.
func ReadFile(f *os.File, maxBytes int64) (*Source, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("cannot examine standard input: %w", err)
	}
	if !info.Mode().IsRegular() {
		return nil, nil
	}
	offset, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil, fmt.Errorf("cannot examine standard input: %w", err)
	}
	if info.Size()-offset > maxBytes {
		return nil, ErrTooLarge
	}
	// The size is only a hint, because the file may be growing or belong to /proc.
	contents := io.NewSectionReader(f, offset, maxBytes+1)
	head, err := io.ReadAll(io.LimitReader(contents, MaxInline+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("cannot read standard input: %w", err)
	case len(head) == 0:
		return nil, nil
	case len(head) <= MaxInline:
		return &Source{Description: Description{Kind: Inline, Contents: head}}, nil
	}
	file, size, err := copyToTempFile(io.MultiReader(bytes.NewReader(head), contents))
	if err != nil {
		return nil, err
	}
	if size > maxBytes {
		file.discard()
		return nil, ErrTooLarge
	}
	return &Source{Description: Description{Kind: File}, file: file}, nil
}

// IsStream reports whether f is a pipe, a socket, or a device other than a terminal and the null device.
func IsStream(f *os.File) bool {
	info, err := f.Stat()
	if err != nil || info.Mode().IsRegular() || info.IsDir() {
		return false
	}
	if info.Mode()&os.ModeDevice == 0 {
		return true
	}
	device := input.New(f)
	defer device.Close()
	return device != nil && !device.IsTerminal()
}

// OpenStream returns a Source that consumes f as far as the fastest command has read it. It returns nil if f is no stream,
// or has nothing to read. The caller must close the Source.
func OpenStream(f *os.File) *Source {
	if !IsStream(f) {
		return nil
	}
	stream := input.New(f)
	if stream == nil {
		return nil
	}
	return &Source{Description: Description{Kind: Stream}, stream: stream}
}

// WatchSignals makes the end of a stream an error once this process has been interrupted, because Ctrl-C ends all
// programs of a pipeline. The process must already be handling the signals. s may be nil.
func (s *Source) WatchSignals() {
	if s == nil || s.Kind != Stream {
		return
	}
	s.signals = make(chan os.Signal, 1)
	for _, sig := range []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT} {
		if !signal.Ignored(sig) {
			signal.Notify(s.signals, sig)
		}
	}
}

// checkEnd returns an error if a signal may have ended the stream. All commands get the same answer.
func (s *Source) checkEnd() error {
	s.endOnce.Do(func() {
		time.Sleep(signalDelay)
		if len(s.signals) > 0 {
			s.endErr = errInterrupted
		}
	})
	return s.endErr
}

// LocalLink returns the link for a command that the run executes itself.
func (s *Source) LocalLink() Link { return Link{local: s} }

// answer returns the part of the input that a node has asked for.
func (s *Source) answer(ctx context.Context, q input.Question) (input.Part, error) {
	if s.Kind == File {
		data := q.Room(q.Most)
		n, err := s.file.ReadAt(data, q.From)
		if err == io.EOF {
			return input.Part{Data: data[:n], End: n == 0}, nil
		}
		return input.Part{Data: data[:n]}, err
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	part, err := s.stream.Next(ctx, q)
	if q.Waits && ctx.Err() == context.DeadlineExceeded && s.OnLongWait != nil {
		s.OnLongWait()
	}
	if part.End {
		err = s.checkEnd()
	}
	mayGoUnnoticed := err == errInterrupted || errors.Is(err, errors.ErrUnsupported)
	if mayGoUnnoticed && !q.Waits { // a command that reads no further must not fail
		return input.Part{Hidden: true}, nil
	}
	return part, err
}

// Close frees the copy of the input. It must not be called concurrently with Serve. s may be nil.
func (s *Source) Close() {
	switch {
	case s == nil:
	case s.Kind == File:
		s.file.discard()
	case s.Kind == Stream:
		signal.Stop(s.signals)
		s.stream.Close()
	}
}
