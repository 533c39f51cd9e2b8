package parallel

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// A stream is the standard input of a command, which reads it through a pipe.
type pipeInput struct {
	size  int64
	write func(io.Writer) error // from the start; an error of the writer is no failure: the command has read as much as it wanted
	free  func()

	writers   sync.WaitGroup
	writeEnds []*os.File // of the pipes that are written to
}

// minPipeCapacity is how many bytes a pipe takes at least before anything reads it.
const minPipeCapacity = 4 << 10

// Open implements Input.
func (s *pipeInput) Open() (*os.File, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	r.Fd() // has reads wait, as commands expect it
	if s.size <= minPipeCapacity {
		return r, errors.Join(s.write(w), w.Close())
	}
	s.writeEnds = append(s.writeEnds, w)
	s.writers.Go(func() {
		_ = s.write(w)
		w.Close()
	})
	return r, nil
}

// Close implements Input.
func (s *pipeInput) Close() error {
	for _, w := range s.writeEnds {
		w.Close() // a write that waits for a reader returns
	}
	s.writers.Wait()
	if s.free != nil {
		s.free()
	}
	return nil
}

// Len implements Input.
func (s *pipeInput) Len() int64 { return s.size }

// Named is a Feed whose commands find their input in a file, of which the name is their value, and read nothing on standard input.
type Named struct {
	Feed
	dir    string
	mkfifo func(path string) error // nil: files are regular
}

// Name has the commands of a feed read files in a new directory, which Close removes. With mkfifo, these are named pipes.
func Name(from Feed, mkfifo func(path string) error) (*Named, error) {
	dir, err := os.MkdirTemp("", "filch-pipe-")
	if err != nil {
		return nil, errors.Join(err, from.Close())
	}
	return &Named{Feed: from, dir: dir, mkfifo: mkfifo}, nil
}

// Next implements Feed.
func (n *Named) Next() (Row, error) {
	row, err := n.Feed.Next()
	if err != nil {
		return row, err
	}
	name := filepath.Join(n.dir, strconv.FormatUint(row.Seq, 10))
	row.Stdin = &namedInput{Input: row.Stdin, name: name, mkfifo: n.mkfifo}
	row.Columns, row.Sources = []string{name}, 1
	return row, nil
}

// Close implements Feed.
func (n *Named) Close() error { return errors.Join(n.Feed.Close(), os.RemoveAll(n.dir)) }

// A namedInput is the file of a command.
type namedInput struct {
	Input
	name    string
	mkfifo  func(path string) error
	writers sync.WaitGroup
}

// Open makes the file, and returns one that is empty.
func (n *namedInput) Open() (*os.File, error) {
	in, err := n.Input.Open()
	if err != nil {
		return nil, err
	}
	if err := n.remove(); err != nil { // that of an earlier attempt
		in.Close()
		return nil, err
	}
	if n.mkfifo != nil {
		if err := n.mkfifo(n.name); err != nil {
			in.Close()
			return nil, fmt.Errorf("--fifo: %w", err)
		}
		n.writers.Go(func() { _ = copyTo(n.name, in) }) // an error is the command's: it has not read all
		return os.Open(os.DevNull)
	}
	if err := copyTo(n.name, in); err != nil {
		return nil, fmt.Errorf("--cat: %w", err)
	}
	return os.Open(os.DevNull)
}

func copyTo(name string, in *os.File) error {
	defer in.Close()
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, in)
	return errors.Join(err, f.Close())
}

// remove removes the file, after what writes to it has ended.
func (n *namedInput) remove() error {
	if n.mkfifo != nil {
		n.stopWriter()
	}
	if err := os.Remove(n.name); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// stopWriter opens the pipe and closes it until its writer has ended. The writer may be about to open it, which waits for a reader, or to write, which fails without one.
func (n *namedInput) stopWriter() {
	ended := make(chan struct{})
	go func() {
		n.writers.Wait()
		close(ended)
	}()
	again := time.NewTicker(time.Millisecond)
	defer again.Stop()
	for {
		if f, err := os.OpenFile(n.name, os.O_RDONLY|syscall.O_NONBLOCK, 0); err == nil {
			f.Close()
		}
		select {
		case <-ended:
			return
		case <-again.C:
		}
	}
}

// Close implements Input.
func (n *namedInput) Close() error { return errors.Join(n.Input.Close(), n.remove()) }
