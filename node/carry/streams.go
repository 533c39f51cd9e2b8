package carry

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"sync"

	"github.com/filchsched/filch/exec/proc"
)

// This file connects a command to the standard streams of its home, which displays the command's output while it runs.
// For standard input, see input.go.
//
// A request is requestOutput, 0 for standard output or 1 for standard error, the offset of the text in that stream, its
// length, and the text. The reply is replyOK, or replyFailed if the home wants no more. The command's result also has
// the complete output, and the home skips the part that it has already displayed.
const requestOutput = 'o'

// maxOutputChunk limits the text in one requestOutput, in bytes.
const maxOutputChunk = 1 << 20

// Show sets a function that receives the output of commands on peers while they run (see proc.Printed.Follow). It must
// be called before the Folder is used.
func (f *Folder) Show(show func(stream int, at int64, text []byte) error) { f.onOutput = show }

func (f *Folder) receiveOutput(r *bufio.Reader, w *bufio.Writer) error {
	var q [3]uint64
	for i := range q {
		var err error
		if q[i], err = binary.ReadUvarint(r); err != nil {
			return err
		}
	}
	if f.onOutput == nil || q[0] > 1 || q[1] > 1<<62 || q[2] > maxOutputChunk {
		return errProtocol
	}
	text := make([]byte, q[2])
	if _, err := io.ReadFull(r, text); err != nil {
		return err
	}
	if err := f.onOutput(int(q[0]), int64(q[1]), text); err != nil {
		return writeFailure(w, err)
	}
	return w.WriteByte(replyOK)
}

func (s *homeClient) sendOutput(ctx context.Context, stream int, at int64, text []byte) error {
	b := []byte{requestOutput}
	for _, n := range []uint64{uint64(stream), uint64(at), uint64(len(text))} {
		b = binary.AppendUvarint(b, n)
	}
	return s.askOK(ctx, append(b, text...))
}

// askOK sends a request to the home, and waits for its replyOK.
func (s *homeClient) askOK(ctx context.Context, b []byte) error {
	return s.ask(ctx, func() []byte { return b }, func(t *homeStream) error {
		what, err := t.readReplyKind()
		if err == nil && what != replyOK {
			err = errProtocol
		}
		return err
	})
}

// withStreams calls run to execute c, connected to the standard streams of its home. It uses a separate client, because
// homes that share a carried directory have different streams. It returns nil, unless forwarding the input has failed.
// In that case it returns a result that replaces the command's own.
func (s *Sandboxes) withStreams(ctx context.Context, at Place, c proc.Command, run func(context.Context, proc.Command) *proc.Result) *proc.Result {
	shows := c.Printed != nil && at.Shows != [2]int64{}
	if !at.Input && !shows {
		run(ctx, c)
		return nil
	}
	home := &homeClient{key: at.Key, dial: func(ctx context.Context, key Key) (io.ReadWriteCloser, error) { return s.Dial(ctx, at.Home, key) }}
	defer home.close()
	if shows {
		ctx, cancel := context.WithCancel(ctx)
		var showing sync.WaitGroup
		showing.Go(func() {
			c.Printed.Follow(ctx, at.Shows, func(stream int, at int64, text []byte) error { return home.sendOutput(ctx, stream, at, text) })
		})
		defer showing.Wait()
		defer cancel()
	}
	if !at.Input {
		run(ctx, c)
		return nil
	}
	if at.Short && home.withInputFile(ctx, c, run) {
		return nil
	}
	return home.withInput(ctx, c, run)
}
