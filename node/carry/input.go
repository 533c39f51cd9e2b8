package carry

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path"
	"time"

	"github.com/filchsched/filch/exec/input"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/machine"
)

// This file forwards the home's standard input to a command on a peer (see package input). A request is requestInput
// and four numbers: how much the command has read, how much the peer has received, the maximum size of the reply, and 1
// if the command is waiting. A reply is replyInput, a status byte, the length of the data, and the data.
const (
	requestInput = 'i'
	replyInput   = 'I'
)

// These are the values of the status byte in a replyInput.
const (
	inputData = iota
	inputEnd
	inputHidden
)

// inputPollTimeout is how long the home waits for input before it replies without any, after which the peer asks again.
// Sending a reply is the only way for the home to find out that a peer is gone.
const inputPollTimeout = 5 * time.Second

// If the standard input is a short file (see input.Source.Short), the peer fetches all of it with requestInputFile. The
// reply is a replyInput with the status inputData, and its data is the file offset followed by the contents. For any
// other kind of input, the status is inputEnd. If the command has moved the offset, the peer sends the new one with
// requestInputSeek, and the reply is replyOK.
const (
	requestInputFile = 'f'
	requestInputSeek = 'm'
)

// Give makes s the standard input of commands on peers, until ctx is done. It must be called before the Folder is used.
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

// readInput reads a reply that writeInput has written. most limits the length of its data.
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

// askInput asks the home for the next part of a command's standard input.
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

// withInput calls run to execute c with the home's standard input. It returns nil, unless forwarding the input has
// failed. In that case it returns a result that replaces the command's own.
//
// The input may refer to a file that was written just before it. So in machine mode, the command's view learns of the
// home's changes before the command gets each part. In directory mode, the home would have to walk the whole directory.
func (s *homeClient) withInput(ctx context.Context, c proc.Command, inMachineMode bool, run func(context.Context, proc.Command) *proc.Result) *proc.Result {
	running, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	ask := s.askInput
	if inMachineMode {
		files := &view.Rechecker{Ignore: mayStayOutdated}
		running, ask = files.Attach(running), func(ctx context.Context, q input.Question) (input.Part, error) {
			part, err := s.askInput(ctx, q)
			if err == nil && (len(part.Data) > 0 || part.End) {
				err = files.Recheck(context.WithValue(ctx, skipReadCheckKey{}, true))
			}
			return part, err
		}
	}
	p, err := input.Open(ask, fail)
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
	res := notStartedResult(sendHome(err)) // at home, the command sees the input's error itself
	return &res
}

// mayStayOutdated reports whether a command may keep its version of a path after the home's has changed.
func mayStayOutdated(at string) bool {
	return machine.HasCacheName(at) || machine.IsInternalName(path.Base(at))
}

// skipReadCheckKey marks the context of a call of machineClient.Changed that sets machineQuery.SkipReadCheck.
type skipReadCheckKey struct{}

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

// askInputFile returns a local copy of the home's standard input and the offset in it. The file is nil if the input is
// not a short file.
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

// withInputFile is like withInput for an input that is a short file. It returns false, without calling run, if it
// cannot get such a file from the home.
func (s *homeClient) withInputFile(ctx context.Context, c proc.Command, run func(context.Context, proc.Command) *proc.Result) bool {
	file, from, err := s.askInputFile(ctx)
	if err != nil || file == nil {
		return false
	}
	defer file.Close()
	c.Stdin = file
	run(ctx, c)
	if at, err := file.Seek(0, io.SeekCurrent); err == nil && at != from && ctx.Err() == nil {
		// An error means that the home is gone, and its input too.
		_ = s.askOK(ctx, binary.AppendUvarint([]byte{requestInputSeek}, uint64(at)))
	}
	return true
}
