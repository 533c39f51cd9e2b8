package carry

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"time"

	"github.com/filchsched/filch/exec/input"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/steal/core"
)

// This file passes the standard input of the home on to a command: see package input. On the stream a question is askInput, how much the command has read, how
// much it was sent, the most that is to come, and 1 if the command waits; an answer is replyInput, a byte for what it says, its length and the data.
const (
	requestInput = 'i'
	replyInput   = 'I'
)

// What an answer says.
const (
	inputData = iota
	inputEnd
	inputHidden
)

// inputPollTimeout is how long a question waits for input. Then it is asked again: the home learns only by its answers that a peer is gone.
const inputPollTimeout = 5 * time.Second

// A short file is sent as a whole (input.Source.Short). The question is askFile. The answer is replyInput, inputEnd for another kind of input or inputData, the length, and
// the data: the position in the file, and all of its text. When the command has moved the position, requestInputSeek tells the home the new one; the answer is replyOK.
const (
	requestInputFile = 'f'
	requestInputSeek = 'm'
)

// Give has commands at peers read s as their standard input, until ctx is done. It comes before the folder is used.
func (f *Folder) Give(ctx context.Context, s *input.Source) { f.input, f.inputCtx = s, ctx }

func (f *Folder) answerInput(r *bufio.Reader, w *bufio.Writer) error {
	var q [4]uint64
	for i := range q {
		var err error
		if q[i], err = binary.ReadUvarint(r); err != nil {
			return err
		}
	}
	if f.input == nil || q[0] > q[1] || q[1] > 1<<62 || q[2] > input.MaxPart {
		return errProtocol
	}
	ctx, cancel := context.WithTimeout(f.inputCtx, inputPollTimeout)
	defer cancel()
	part, err := f.input.Next(ctx, input.Question{At: int64(q[0]), From: int64(q[1]), Most: int(q[2]), Waits: q[3] != 0})
	if err != nil {
		return writeFailure(w, err)
	}
	says := byte(inputData)
	switch {
	case part.End:
		says = inputEnd
	case part.Hidden:
		says = inputHidden
	}
	return writeInput(w, says, part.Data)
}

func writeInput(w *bufio.Writer, says byte, data []byte) error {
	_, err := w.Write(binary.AppendUvarint([]byte{replyInput, says}, uint64(len(data))))
	if err == nil {
		_, err = w.Write(data)
	}
	return err
}

// readInput reads what writeInput has written.
func (t *homeStream) readInput(most int) (says byte, data []byte, err error) {
	what, err := t.readReplyKind()
	if err == nil && what != replyInput {
		err = errProtocol
	}
	if err != nil {
		return 0, nil, err
	}
	if says, err = t.r.ReadByte(); err != nil {
		return 0, nil, err
	}
	n, err := binary.ReadUvarint(t.r)
	if err != nil || n > uint64(most) {
		return 0, nil, errors.Join(err, errProtocol)
	}
	data = make([]byte, n)
	_, err = io.ReadFull(t.r, data)
	return says, data, err
}

// askInput asks the home for what follows in the standard input of a command.
func (s *homeClient) askInput(ctx context.Context, q input.Question) (part input.Part, err error) {
	waits := uint64(0)
	if q.Waits {
		waits = 1
	}
	b := []byte{requestInput}
	for _, n := range []uint64{uint64(q.At), uint64(q.From), uint64(q.Most), waits} {
		b = binary.AppendUvarint(b, n)
	}
	err = s.ask(ctx, func() []byte { return b }, func(t *homeStream) error {
		says, data, err := t.readInput(q.Most)
		part = input.Part{Data: data, End: says == inputEnd, Hidden: says == inputHidden}
		return err
	})
	return part, err
}

// withInput has run execute c with the standard input of its home. It returns nil, or why the command has no result: it could not read on.
func (s *homeClient) withInput(ctx context.Context, c proc.Command, run func(context.Context, proc.Command) *proc.Result) *proc.Result {
	running, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	p, err := input.Open(s.askInput, fail)
	if err != nil {
		res := cannotRunResult(err)
		return &res
	}
	c.Stdin = p.File
	ran := run(running, c)
	if err = p.Close(ctx); running.Err() != nil {
		err = context.Cause(running)
	}
	if err == nil || ctx.Err() != nil {
		return nil
	}
	ran.Stdout.Close()
	ran.Stderr.Close()
	res := notStartedResult(&proc.Failure{Op: core.AtHome, Err: err}) // there the command finds out itself what is wrong with it
	return &res
}

func (f *Folder) answerInputFile(w *bufio.Writer) error {
	text, at, ok := f.input.Short()
	if !ok {
		return writeInput(w, inputEnd, nil)
	}
	return writeInput(w, inputData, append(binary.AppendUvarint(nil, uint64(at)), text...))
}

func (f *Folder) answerInputSeek(r *bufio.Reader, w *bufio.Writer) error {
	at, err := binary.ReadUvarint(r)
	if err == nil && (f.input == nil || at > 1<<62) {
		err = errProtocol
	}
	if err != nil {
		return err
	}
	if err := f.input.MoveTo(int64(at)); err != nil {
		return writeFailure(w, err)
	}
	return w.WriteByte(replyOK)
}

// askInputFile returns a copy of a short file, and the position in it; nil: the input is something else.
func (s *homeClient) askInputFile(ctx context.Context) (copied *os.File, at int64, err error) {
	err = s.ask(ctx, func() []byte { return []byte{requestInputFile} }, func(t *homeStream) error {
		says, data, err := t.readInput(binary.MaxVarintLen64 + input.MaxShort)
		if err != nil || says != inputData {
			return err
		}
		from, n := binary.Uvarint(data)
		if n <= 0 || from > 1<<62 {
			return errProtocol
		}
		at = int64(from)
		copied, err = input.Copy(data[n:], at)
		return err
	})
	return copied, at, err
}

// withInputFile is withInput for a short file. It returns false if the home has none any more.
func (s *homeClient) withInputFile(ctx context.Context, c proc.Command, run func(context.Context, proc.Command) *proc.Result) bool {
	file, from, err := s.askInputFile(ctx)
	if err != nil || file == nil {
		return false
	}
	defer file.Close()
	c.Stdin = file
	run(ctx, c)
	if at, err := file.Seek(0, io.SeekCurrent); err == nil && at != from && ctx.Err() == nil {
		_ = s.askOK(ctx, binary.AppendUvarint([]byte{requestInputSeek}, uint64(at))) // an error: the home is gone, and its input with it
	}
	return true
}
