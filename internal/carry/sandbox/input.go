package sandbox

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path"

	"github.com/filchsched/filch/internal/carry/homeconn"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/command/input"
	"github.com/filchsched/filch/internal/command/proc"
)

// This file forwards the home's standard input to a command on a peer (see package input).

// readInput reads a wire.ReplyInput. q limits the length of its data, and provides the memory.
func readInput(reply *bufio.Reader, q input.Question) (says byte, data []byte, err error) {
	what, err := wire.ReadReplyKind(reply)
	if err == nil && what != wire.ReplyInput {
		err = wire.ErrProtocol
	}
	if err != nil {
		return 0, nil, err
	}
	if says, err = reply.ReadByte(); err != nil {
		return 0, nil, err
	}
	n, err := binary.ReadUvarint(reply)
	if err != nil || n > uint64(q.Most) {
		return 0, nil, errors.Join(err, wire.ErrProtocol)
	}
	data = q.Room(int(n))
	_, err = io.ReadFull(reply, data)
	return says, data, err
}

// askInput asks the home for the next part of a command's standard input.
func askInput(ctx context.Context, home *homeconn.Conn, q input.Question) (part input.Part, err error) {
	waits := uint64(0)
	if q.Waits {
		waits = 1
	}
	b := []byte{wire.RequestInput}
	for _, n := range []uint64{uint64(q.At), uint64(q.From), uint64(q.Most), waits} {
		b = binary.AppendUvarint(b, n)
	}
	err = home.Ask(ctx, func() []byte { return b }, func(reply *bufio.Reader) error {
		says, data, err := readInput(reply, q)
		part = input.Part{Data: data, End: says == wire.InputEnd, Hidden: says == wire.InputHidden}
		return err
	})
	return part, err
}

// withInput calls run to execute c with the home's standard input. It returns nil, unless forwarding the input has
// failed. In that case it returns a result that replaces the command's own.
//
// The input may refer to a file that was written just before it. So in machine mode, the command's view learns of the
// home's changes before the command gets each part. In directory mode, the home would have to walk the whole directory.
func withInput(ctx context.Context, home *homeconn.Conn, c proc.Command, inMachineMode bool, run func(context.Context, proc.Command) *proc.Result) *proc.Result {
	running, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	ask := func(ctx context.Context, q input.Question) (input.Part, error) { return askInput(ctx, home, q) }
	if inMachineMode {
		files := &view.Rechecker{Ignore: mayStayOutdated}
		running, ask = files.Attach(running), func(ctx context.Context, q input.Question) (input.Part, error) {
			part, err := askInput(ctx, home, q)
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

// skipReadCheckKey marks the context of a call of machineClient.Changed that sets wire.MachineQuery.SkipReadCheck.
type skipReadCheckKey struct{}

// askInputFile returns a local copy of the home's standard input and the offset in it. The file is nil if the input is
// not a short file.
func askInputFile(ctx context.Context, home *homeconn.Conn) (copied *os.File, at int64, err error) {
	err = home.Ask(ctx, func() []byte { return []byte{wire.RequestInputFile} }, func(reply *bufio.Reader) error {
		says, data, err := readInput(reply, input.Question{Most: binary.MaxVarintLen64 + input.MaxShort})
		if err != nil || says != wire.InputData {
			return err
		}
		from, n := binary.Uvarint(data)
		if n <= 0 || from > 1<<62 {
			return wire.ErrProtocol
		}
		at = int64(from)
		copied, err = input.Copy(data[n:], at)
		return err
	})
	return copied, at, err
}

// withInputFile is like withInput for an input that is a short file. It returns false, without calling run, if it
// cannot get such a file from the home.
func withInputFile(ctx context.Context, home *homeconn.Conn, c proc.Command, run func(context.Context, proc.Command) *proc.Result) bool {
	file, from, err := askInputFile(ctx, home)
	if err != nil || file == nil {
		return false
	}
	defer file.Close()
	c.Stdin = file
	run(ctx, c)
	if at, err := file.Seek(0, io.SeekCurrent); err == nil && at != from && ctx.Err() == nil {
		// An error means that the home is gone, and its input too.
		_ = home.AskOK(ctx, binary.AppendUvarint([]byte{wire.RequestInputSeek}, uint64(at)))
	}
	return true
}
