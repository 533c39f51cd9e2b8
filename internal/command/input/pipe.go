package input

import (
	"context"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// A Pipe feeds a command's standard input from a Source, which may be in another process.
type Pipe struct {
	File *os.File // the read end, to be given to the command
	// Anchor is set by OpenAnchored on Linux. While another process holds it, the death of this process does not look
	// like the end of the input.
	Anchor *os.File

	requestPart  func(context.Context, Question) (Part, error)
	writeEnd     *os.File // the write end
	cancel       context.CancelFunc
	fillDone     chan struct{} // closed when fill has returned
	reportedRead int64         // bytes read by the command, as last reported to the Source
	sent         int64         // bytes written to the pipe
}

const (
	// firstPartSize is the size of the first request. It is small because most commands read nothing.
	firstPartSize = 4 << 10

	// minEmptyPollInterval and maxEmptyPollInterval are the initial and maximum pauses between checks whether the pipe is empty.
	minEmptyPollInterval, maxEmptyPollInterval = 100 * time.Microsecond, 100 * time.Millisecond
)

// Open returns a Pipe that fetches input by calling ask, until Close is called. If fetching fails, the Pipe calls
// failed with the error. The caller must then stop the command, which would otherwise wait forever.
func Open(ask func(context.Context, Question) (Part, error), failed func(error)) (*Pipe, error) {
	return openPipe(ask, failed, false)
}

// OpenAnchored is like Open, but also sets the field Anchor.
func OpenAnchored(ask func(context.Context, Question) (Part, error), failed func(error)) (*Pipe, error) {
	return openPipe(ask, failed, true)
}

func openPipe(ask func(context.Context, Question) (Part, error), failed func(error), isAnchored bool) (*Pipe, error) {
	fds, err := newPipe()
	if err != nil {
		return nil, err
	}
	var anchor *os.File
	err = unix.SetNonblock(fds[1], true)
	if err == nil && isAnchored {
		anchor, err = newAnchor(fds[1])
	}
	if err != nil {
		unix.Close(fds[0])
		unix.Close(fds[1])
		return nil, err
	}
	// The command may run as another user, and has to be able to open /dev/stdin. Only its own processes have a path to
	// the pipe.
	_ = unix.Fchmod(fds[0], 0o666)
	p := &Pipe{File: os.NewFile(uintptr(fds[0]), "input"), writeEnd: os.NewFile(uintptr(fds[1]), "input"), requestPart: ask, fillDone: make(chan struct{})}
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel, p.Anchor = cancel, anchor
	go func() {
		defer close(p.fillDone)
		if err := p.fill(ctx); err != nil && ctx.Err() == nil {
			failed(err)
		}
	}()
	return p, nil
}

// fill copies the input into the pipe until it ends. After an error it leaves the write end open, so that the command
// does not mistake partial input for the whole.
func (p *Pipe) fill(ctx context.Context) error {
	q := Question{Most: firstPartSize}
	for {
		part, err := p.requestPart(ctx, q)
		if err != nil || ctx.Err() != nil {
			return err
		}
		p.reportedRead = q.At
		switch {
		case part.End:
			return p.endInput()
		case part.Hidden:
			if q.Waits, err = p.awaitReader(ctx); err != nil {
				return err
			}
			continue
		case len(part.Data) > 0:
			n, err := p.writeEnd.Write(part.Data)
			if p.sent += int64(n); err != nil {
				return err
			}
			q = Question{From: p.sent, Most: min(4*q.Most, MaxPart), Buffer: part.Data}
		}
		// After a short part no more input is ready, and asking ahead would only delay the next line of a dialogue. A
		// command that has read nothing may never read at all.
		if len(part.Data) < firstPartSize || p.reportedRead == 0 {
			if err := p.waitUntilEmpty(ctx); err != nil {
				return err
			}
		}
		q.At = p.sent - p.unreadBytes()
	}
}

// endInput closes every copy of the write end, so that the command sees the end of its input.
func (p *Pipe) endInput() error {
	if p.Anchor != nil {
		// The kernel closes the descriptor of a message that is read without room for it.
		if _, err := p.Anchor.Read(make([]byte, 1)); err != nil {
			return err
		}
	}
	return p.writeEnd.Close()
}

// unreadBytes returns the number of bytes in the pipe.
func (p *Pipe) unreadBytes() int64 {
	n, err := unix.IoctlGetInt(int(p.File.Fd()), unreadBytesRequest())
	if err != nil {
		return 0
	}
	return int64(n)
}

// Close reports to the Source how much the command has read, and closes the pipe. Call it after the command has exited.
func (p *Pipe) Close(ctx context.Context) error {
	p.cancel()
	_ = p.writeEnd.SetWriteDeadline(time.Unix(1, 0)) // so that fill returns
	<-p.fillDone
	defer p.File.Close()
	defer p.writeEnd.Close()
	defer p.Anchor.Close()
	if at := p.sent - p.unreadBytes(); at > p.reportedRead && ctx.Err() == nil {
		_, err := p.requestPart(ctx, Question{At: at, From: at})
		return err
	}
	return nil
}

// Copy returns a file without a name that contains text and is positioned at offset at. The caller must close it.
func Copy(text []byte, at int64) (*os.File, error) {
	f, err := createCopy()
	if err != nil {
		return nil, err
	}
	if _, err = f.Write(text); err == nil {
		_, err = f.Seek(at, io.SeekStart)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}
