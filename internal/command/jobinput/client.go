package jobinput

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/filchsched/filch/internal/base/again"
	"github.com/filchsched/filch/internal/command/input"
)

// minPause and maxPause are the initial and maximum pauses between attempts to reach the run, and between checks
// whether a command waits for input.
const minPause, maxPause = 5 * time.Millisecond, time.Second

// A Link is a node's way to the run that has the input.
type Link struct {
	// Dial opens a stream to the run. The stream must fail once it has made no progress for StallTimeout.
	Dial func(context.Context) (io.ReadWriteCloser, error)
	// Patience is how long the run may be unreachable before a command that needs more input fails.
	Patience time.Duration

	local *Source // replaces the other fields in the process of the run
}

// StallTimeout is how long a stream to the run may be silent before the node opens another one.
const StallTimeout = 5 * pollTimeout

// A client fetches the input of one command. It is not safe for concurrent use.
type client struct {
	Link
	isNeeded func() bool // reports whether the command is waiting for input

	stream  io.ReadWriteCloser // nil before the first request and after an error
	wasIdle bool               // the latest answer of nextForPipe had no input
}

// ask returns the run's answer to q, and connects again as often as necessary. It gives up only while the command
// needs input, because a command that ignores its input must keep running while its node is cut off.
func (c *client) ask(ctx context.Context, q input.Question) (part input.Part, err error) {
	if c.local != nil {
		if part, err = c.local.answer(ctx, q); err != nil {
			return part, sourceError(err.Error())
		}
		return part, ctx.Err()
	}
	began := time.Now()
	err = again.Until(ctx, minPause, maxPause, func() (done bool, err error) {
		part, err = c.askOnce(ctx, q)
		if err == nil || errors.As(err, new(sourceError)) {
			return true, err
		}
		c.close()
		if time.Since(began) >= c.Patience && c.isNeeded() {
			// The error is not wrapped, because it may be io.EOF.
			return true, fmt.Errorf("the run that has the standard input has been unreachable for %v: %v", c.Patience, err)
		}
		return false, nil
	})
	return part, err
}

func (c *client) askOnce(ctx context.Context, q input.Question) (input.Part, error) {
	if c.stream == nil {
		dialCtx, cancel := context.WithTimeout(ctx, StallTimeout)
		defer cancel()
		stream, err := c.Dial(dialCtx)
		if err != nil {
			return input.Part{}, err
		}
		c.stream = stream
	}
	stream := c.stream
	defer context.AfterFunc(ctx, func() { stream.Close() })()
	return roundTrip(stream, q)
}

// nextForPipe is like ask for an input.Pipe. It tells the run whether the command is waiting. It also handles hidden
// input, because the Pipe would overlook a reader that it may not inspect, such as "sudo tee".
func (c *client) nextForPipe(ctx context.Context, q input.Question) (input.Part, error) {
	q.Waits = c.wasIdle && c.isNeeded()
	part, err := c.ask(ctx, q)
	if err == nil && part.Hidden {
		if err := again.Until(ctx, minPause, maxPause, func() (bool, error) { return c.isNeeded(), nil }); err != nil {
			return input.Part{}, err
		}
		q.Waits = true
		part, err = c.ask(ctx, q)
	}
	c.wasIdle = len(part.Data) == 0 && q.At == q.From
	return part, err
}

func (c *client) close() {
	if c.stream != nil {
		c.stream.Close()
		c.stream = nil
	}
}

// A fileReader reads an input of the kind File from the run.
type fileReader struct {
	ctx     context.Context
	client  *client
	fetched int64  // the number of bytes that have arrived
	latest  []byte // the latest part, whose memory is reused
	unread  []byte // the rest of that part
}

// Read implements io.Reader.
func (r *fileReader) Read(b []byte) (int, error) {
	if len(r.unread) == 0 {
		part, err := r.client.ask(r.ctx, input.Question{At: r.fetched, From: r.fetched, Most: input.MaxPart, Buffer: r.latest})
		r.fetched += int64(len(part.Data))
		switch {
		case err != nil:
			return 0, err
		case part.End:
			return 0, io.EOF
		case len(part.Data) == 0 || r.fetched > MaxFile:
			return 0, errProtocol
		}
		r.latest, r.unread = part.Data, part.Data
	}
	n := copy(b, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}
