package proc

import (
	"fmt"
	"io"
	"os"
)

// An outlet is the destination of one output stream of a command: either a file that the command writes to directly, or
// a sink that this process copies the stream into.
type outlet struct {
	file *os.File // if nil, the stream goes to the sink
	to   sink
}

// A sink receives an output stream that this process copies. Only one goroutine may use it at a time.
type sink interface {
	// Write copies p. It may block to apply backpressure to the command. After an error, the sink accepts no more data.
	io.Writer

	// Err returns nil if all of the command's output was delivered.
	Err() error

	// Capture closes the sink and returns the stored output, or nil if the stream was forwarded. It is called once.
	Capture() *Capture
}

// outlet returns the outlet that sends a command's stream to w, or captures it if w is nil. The caller closes gone
// after it has stopped the command, which aborts any wait for w.
func (r *Runner) outlet(w io.Writer, gone <-chan struct{}) (outlet, error) {
	switch w := w.(type) {
	case nil:
		return outlet{to: kept{r.newSpool()}}, nil
	case *os.File:
		if w.Fd() == noFile {
			return outlet{}, &Failure{Op: "cannot connect a command's output", Err: os.ErrClosed}
		}
		return outlet{file: w}, nil
	}
	return outlet{to: &live{w: w, gone: gone}}, nil
}

// capture closes the outlet and returns the captured output, if any.
func (o *outlet) capture() *Capture {
	if o.file != nil {
		return nil
	}
	return o.to.Capture()
}

// Err returns an error if any output was lost.
func (o *outlet) Err() error {
	if o.file != nil {
		return nil
	}
	return o.to.Err()
}

// A kept is a sink that writes to a Spool. If the disk is full, the command can still finish, unless it prints more
// than maxLost further bytes.
type kept struct{ *Spool }

// maxLost is how many bytes of a stream may be lost before the command gets SIGPIPE.
const maxLost = 1 << 30

func (k kept) Write(p []byte) (int, error) {
	if k.lost >= maxLost {
		return 0, k.err
	}
	return k.Spool.Write(p)
}

// A live is a sink that forwards a stream to a Writer while the command runs. It calls the Writer on a separate
// goroutine, so a blocked Writer blocks the command once its pipe is full, but does not block a caller that stops the
// command.
type live struct {
	w    io.Writer
	gone <-chan struct{}

	handed  []byte      // buffer in use by w during Write, and possibly forever once gone is closed
	work    chan []byte // nil before the first Write
	written chan error
	err     error
}

// Write returns when w has taken p, or when the command was stopped.
func (l *live) Write(p []byte) (int, error) {
	if l.err != nil {
		return 0, l.err
	}
	if l.work == nil {
		l.work, l.written = make(chan []byte), make(chan error, 1)
		go l.deliver(l.work)
	}
	l.handed = append(l.handed[:0], p...)
	l.work <- l.handed // the goroutine is idle
	select {
	case l.err = <-l.written:
	case <-l.gone:
		l.err = &stuckError{len(p)}
	}
	if l.err != nil {
		return 0, l.err
	}
	return len(p), nil
}

func (l *live) deliver(work <-chan []byte) {
	for p := range work {
		n, err := l.w.Write(p)
		if err == nil && n != len(p) {
			err = io.ErrShortWrite
		}
		l.written <- err
	}
}

func (l *live) Err() error {
	if l.err == nil {
		return nil
	}
	return &Failure{Op: "cannot forward a command's output", Err: l.err}
}

func (l *live) Capture() *Capture {
	if l.work != nil {
		close(l.work)
		l.work = nil
	}
	return nil
}

// A stuckError is the error of a Writer that did not return in time.
type stuckError struct{ bytes int }

func (e *stuckError) Error() string {
	return fmt.Sprintf("the reader did not accept the next %d bytes, even after the command was stopped", e.bytes)
}
