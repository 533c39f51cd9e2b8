package carry

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"sync"

	"github.com/filchsched/filch/exec/proc"
)

// This file connects a command with the standard streams of its home: see input.go for the first one. What the command prints while it runs is shown there. On
// the stream a question is askShow, 0 for standard output or 1 for standard error, where the text begins in that, its length and the text; the answer is
// replyOK, or replyFailed if the home wants no more. All output is in the result as well, and the home leaves out what it has shown.
const requestOutput = 'o'

// maxOutputChunk bounds the text of a question, in bytes.
const maxOutputChunk = 1 << 20

// Show has show called with what commands at peers print while they run: see proc.Printed.Follow. It comes before the folder is used.
func (f *Folder) Show(show func(stream int, at int64, text []byte) error) { f.onOutput = show }

func (f *Folder) answerShow(r *bufio.Reader, w *bufio.Writer) error {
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

// askOK tells the home something, and returns when it has taken that in.
func (s *homeClient) askOK(ctx context.Context, b []byte) error {
	return s.ask(ctx, func() []byte { return b }, func(t *homeStream) error {
		what, err := t.readReplyKind()
		if err == nil && what != replyOK {
			err = errProtocol
		}
		return err
	})
}

// withStreams has run execute c, connected with the standard streams of its home. Each home has its own, also if it shares the folder with others. It returns
// nil, or why the command has no result.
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
