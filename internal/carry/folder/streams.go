package folder

import (
	"bufio"
	"context"
	"encoding/binary"
	"time"

	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/command/input"
)

// This file serves the home's standard input to a command on a peer.

// inputPollTimeout is how long the home waits for input before it replies without any, after which the peer asks again.
// Sending a reply is the only way for the home to find out that a peer is gone.
const inputPollTimeout = 5 * time.Second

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
		return wire.ErrProtocol
	}
	ctx, cancel := context.WithTimeout(f.inputCtx, inputPollTimeout)
	defer cancel()
	buf := copyBuffers.Get().(*[copyBufferSize]byte)
	defer copyBuffers.Put(buf)
	part, err := f.input.Next(ctx, input.Question{At: int64(q[0]), From: int64(q[1]), Most: int(q[2]), Waits: q[3] != 0, Buffer: buf[:]})
	if err != nil {
		return wire.WriteFailure(w, err)
	}
	says := byte(wire.InputData)
	switch {
	case part.End:
		says = wire.InputEnd
	case part.Hidden:
		says = wire.InputHidden
	}
	return writeInput(w, says, part.Data)
}

func writeInput(w *bufio.Writer, says byte, data []byte) error {
	_, err := w.Write(binary.AppendUvarint([]byte{wire.ReplyInput, says}, uint64(len(data))))
	if err == nil {
		_, err = w.Write(data)
	}
	return err
}

func (f *Folder) answerInputFile(w *bufio.Writer) error {
	text, at, ok := f.input.Short()
	if !ok {
		return writeInput(w, wire.InputEnd, nil)
	}
	return writeInput(w, wire.InputData, append(binary.AppendUvarint(nil, uint64(at)), text...))
}

func (f *Folder) answerInputSeek(r *bufio.Reader, w *bufio.Writer) error {
	at, err := binary.ReadUvarint(r)
	if err == nil && (f.input == nil || at > 1<<62) {
		err = wire.ErrProtocol
	}
	if err != nil {
		return err
	}
	if err := f.input.MoveTo(int64(at)); err != nil {
		return wire.WriteFailure(w, err)
	}
	return w.WriteByte(wire.ReplyOK)
}
