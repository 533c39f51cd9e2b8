package carry

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/node/live"
)

// This file connects a command to the standard streams of its home. For standard input, see input.go.
//
// The output of a running command normally travels through package live. With a home or a peer of an earlier release,
// the peer sends requestOutput instead: 0 for standard output or 1 for standard error, the offset of the text in that
// stream, its length, and the text. The reply is replyOK, or replyFailed if the home wants no more.
const requestOutput = 'o'

// maxOutputChunk limits the text in one requestOutput, in bytes.
const maxOutputChunk = 1 << 20

// Show sets a function that receives the output of commands on peers of earlier releases while they run. It must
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

// An outputSender is the live.Receiver that sends requestOutput to a home of an earlier release.
type outputSender struct {
	ctx    context.Context
	home   *homeClient
	failed bool
}

// Begin implements live.Receiver.
func (s *outputSender) Begin(live.Attempt, bool) ([2]int64, live.Verdict) {
	if s.failed {
		return [2]int64{}, live.Stop
	}
	return [2]int64{}, live.Send
}

// Alive implements live.Receiver.
func (*outputSender) Alive(live.Attempt, bool) {}

// Show implements live.Receiver.
func (s *outputSender) Show(_ live.Attempt, stream int, at int64, text []byte) error {
	b := []byte{requestOutput}
	for _, n := range []uint64{uint64(stream), uint64(at), uint64(len(text))} {
		b = binary.AppendUvarint(b, n)
	}
	err := s.home.askOK(s.ctx, append(b, text...))
	s.failed = err != nil
	return err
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

var errChannelNeedsView = errors.New(`this node cannot run the Python of another machine: "filch nodes" says why`)

// withStreams calls run to execute c, connected to the standard streams of its home. It uses a separate client, because
// homes that share a carried directory have different streams. It returns nil, unless forwarding the input has failed.
// In that case it returns a result that replaces the command's own.
func (s *Sandboxes) withStreams(ctx context.Context, at Place, c proc.Command, inMachineMode bool, run func(context.Context, proc.Command) *proc.Result) *proc.Result {
	if at.Channel {
		return s.withChannel(ctx, at, c, run)
	}
	shows := c.Printed != nil && at.Shows != [2]int64{} && !at.Live
	if !at.Input && !shows {
		run(ctx, c)
		return nil
	}
	home := &homeClient{key: at.Key, dial: func(ctx context.Context, key Key) (io.ReadWriteCloser, error) { return s.Dial(ctx, at.Home, key) }}
	defer home.close()
	if shows {
		ctx, cancel := context.WithCancel(ctx)
		defer live.Follow(&c, at.Task, &live.Settings{From: at.Shows}, &outputSender{ctx: ctx, home: home})()
		defer cancel()
	}
	if !at.Input {
		run(ctx, c)
		return nil
	}
	if at.Short && home.withInputFile(ctx, c, run) {
		return nil
	}
	return home.withInput(ctx, c, inMachineMode, run)
}
