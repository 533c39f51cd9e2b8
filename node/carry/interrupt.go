package carry

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"math"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/exec/view"
)

// This file sends home the files of a command that the user has interrupted, such as its checkpoints. A cancelled task
// has no outcome that could carry them, and the peer does not know why the task was cancelled. So the peer offers the
// files on a separate stream, and the home decides:
//
//	peer   requestInterruptedUpload and the index of the task, as soon as the command is told to stop
//	home   replyOK if it wants the files; otherwise it ends the stream, as earlier releases do
//	peer   the length of the changes and the changes, when the command has ended
//	home   ends the stream when the files are in place
const requestInterruptedUpload = 'x'

// interruptedUploadTimeout is how long a peer waits for the home to accept its files. The home may be gone.
const interruptedUploadTimeout = 4 * time.Second

// WhenInterrupted sets a function that is called for each command that is being stopped on a peer. To accept the
// command's files, offered calls receive, which waits for the command to end. The caller passes the result of receive
// to Commit, and closes it. WhenInterrupted must be called before Serve.
func (f *Folder) WhenInterrupted(offered func(index uint64, receive func() (*proc.Capture, error))) {
	f.onInterrupted = offered
}

// receiveInterruptedChanges handles requestInterruptedUpload. It always returns an error, so that Serve ends the stream.
func (f *Folder) receiveInterruptedChanges(r *bufio.Reader, w *bufio.Writer) error {
	index, err := binary.ReadUvarint(r)
	if err != nil {
		return err
	}
	if f.onInterrupted != nil {
		f.onInterrupted(index, func() (*proc.Capture, error) { return receiveChanges(r, w) })
	}
	return io.EOF
}

func receiveChanges(r *bufio.Reader, w *bufio.Writer) (*proc.Capture, error) {
	_ = w.WriteByte(replyOK) // Flush returns its error
	if err := w.Flush(); err != nil {
		return nil, err
	}
	size, err := binary.ReadUvarint(r)
	if err != nil { // the command has changed nothing
		return nil, nil
	}
	spool := proc.NewSpool(maxResultMemory)
	_, err = io.CopyN(spool, r, int64(min(size, math.MaxInt64)))
	changes := spool.Capture()
	if err == nil {
		err = changes.Err()
	}
	if err != nil {
		changes.Close()
		return nil, err
	}
	return changes, nil
}

// runInterruptible calls run, which executes a command. If ctx is cancelled meanwhile and the home wants the command's
// files, it sends them.
func (s *Sandboxes) runInterruptible(ctx context.Context, at Place, run func(context.Context) (proc.Result, *proc.Capture)) (proc.Result, *proc.Capture) {
	wanted, giveUp := context.WithCancel(context.WithoutCancel(ctx)) // lasts as long as the home may want the changes
	accepted := make(chan io.Writer, 1)
	var offering sync.WaitGroup
	defer offering.Wait()
	defer giveUp()
	offering.Go(func() {
		defer giveUp()
		select {
		case <-ctx.Done():
			s.offerInterruptedChanges(wanted, at, accepted)
		case <-wanted.Done():
		}
	})
	res, changes := run(view.WithCollection(ctx, wanted))
	if ctx.Err() == nil || changes == nil {
		return res, changes
	}
	select {
	case home := <-accepted:
		if _, err := home.Write(binary.AppendUvarint(nil, uint64(changes.Len()))); err == nil {
			if _, err := changes.WriteTo(home); err == nil {
				<-wanted.Done() // closing the stream earlier would drop what is in transit
			}
		}
		res.State, res.Err = task.Cancelled, context.Cause(ctx) // an outcome would deliver the files a second time
	case <-wanted.Done():
	}
	if res.State != task.Cancelled {
		return res, changes
	}
	changes.Close()
	return res, nil
}

// offerInterruptedChanges offers the files of a command to its home. If the home wants them, it sends the stream to accepted. It
// returns when the stream has ended.
func (s *Sandboxes) offerInterruptedChanges(ctx context.Context, at Place, accepted chan<- io.Writer) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	late := time.AfterFunc(interruptedUploadTimeout, cancel)
	defer late.Stop()
	home, err := s.Dial(ctx, at.Home, at.Key)
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { home.Close() })
	if _, err := home.Write(binary.AppendUvarint([]byte{requestInterruptedUpload}, at.Task)); err != nil {
		return
	}
	var answer [1]byte
	if _, err := io.ReadFull(home, answer[:]); err != nil || answer[0] != replyOK || !late.Stop() {
		return
	}
	accepted <- home
	_, _ = home.Read(answer[:])
}
