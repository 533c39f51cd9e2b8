package command

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// This file is about commands of a job with a snapshot that need what may not leave the machine with the files, its origin. The job's home passes them on to that machine:
//
//	home     a frame with a Passed, in MessagePack
//	origin   a frame with a Result; then the standard output, the standard error and what the command has changed, each behind its length in eight bytes
//
// The command ends if the stream does.

// A Passed is such a command. The origin runs it only if it has submitted it.
type Passed struct {
	Key     carry.Key     `msgpack:"k"` // as Away.Key
	Body    []byte        `msgpack:"b"`
	Try     int           `msgpack:"t"` // from 1
	Timeout time.Duration `msgpack:"o,omitempty"`
	Memory  int64         `msgpack:"m,omitempty"` // bytes
}

// A PassOn calls talk with a stream to the origin of a job. The error is a *KeptAway, or says that the origin does not answer.
type PassOn func(ctx context.Context, t *core.Terms, to *Away, talk func(steal.Stream) error) error

// A KeptAway says why the terms of a job keep its commands from its origin.
type KeptAway struct{ Why string }

func (k *KeptAway) Error() string { return k.Why }

const (
	maxPassedSize  = 17 << 20 // bytes: the longest body, and the rest
	maxSpoolMemory = 64 << 10
)

// needsOrigin reports whether a command was ended because it needs what the origin does not give out.
func needsOrigin(r *proc.Result) bool {
	why := failureReason(r)
	return strings.HasPrefix(why, core.AtHome) && !strings.Contains(why, core.Away)
}

// runAtOrigin has the origin run a command, in place of what it has ended in here. If the origin does not answer, the task waits for it.
func (x *Executor) runAtOrigin(ctx context.Context, t *core.Terms, to *Away, p Passed, here proc.Result) (res proc.Result, files *proc.Capture) {
	err := x.PassOn(ctx, t, to, func(s steal.Stream) error {
		b, err := msgpack.Marshal(&p)
		if err == nil {
			err = steal.WriteFrame(s, b)
		}
		if err == nil {
			res, files, err = readOriginResult(s)
		}
		return err
	})
	needs := strings.TrimPrefix(failureReason(&here), core.AtHome+": ")
	switch {
	case err == nil:
		return res, files
	case ctx.Err() != nil:
		here.State, here.Err = task.Cancelled, context.Cause(ctx)
	case errors.As(err, new(*KeptAway)):
		here.Err = &proc.Failure{Op: core.AtHome, Err: fmt.Errorf("%w: %s", err, needs)}
	default:
		x.log.Debug("a command is waiting for the machine that has its files", "node", to.Name, "err", err)
		here.Err = &proc.Failure{Op: core.AtHome, Err: fmt.Errorf("%s: %s", carry.WithoutAdvice(needs, func(string) bool { return true }), core.Away)}
	}
	return here, nil
}

// readOriginResult reads the answer of an origin. files is nil if the command has changed nothing.
func readOriginResult(from io.Reader) (res proc.Result, files *proc.Capture, err error) {
	b, err := steal.ReadFrame(from, MaxResult)
	if err != nil {
		return res, nil, err
	}
	v, err := DecodeResult(b)
	if err != nil {
		return res, nil, err
	}
	res = proc.Result{Start: v.Start, Outcome: task.Outcome{State: v.State, Exit: v.Exit, Signal: v.Signal, Wall: v.Wall, Usage: v.Usage}}
	if v.Reason != "" {
		res.Err = errors.New(v.Reason)
	} else if v.State == task.Failed {
		res.Err = &proc.ExitError{Code: v.Exit, Signal: syscall.Signal(v.Signal)}
	}
	for _, to := range []**proc.Capture{&res.Stdout, &res.Stderr, &files} {
		var size int64
		if err = binary.Read(from, binary.BigEndian, &size); err != nil {
			break
		}
		spool := proc.NewSpool(maxSpoolMemory)
		_, err = io.CopyN(spool, from, size)
		if *to = spool.Capture(); err != nil {
			break
		}
		if bad := (*to).Err(); bad != nil { // the command has run, so it does not wait to run again
			res.State, res.Exit, res.Err = task.Failed, proc.ExitFilchFailed, fmt.Errorf("cannot save the command's result files: %w", bad)
		}
	}
	if err != nil || files.Len() == 0 || files.Err() != nil {
		files.Close()
		files = nil
	}
	if err != nil {
		res.Stdout.Close()
		res.Stderr.Close()
	}
	return res, files, err
}

// AnswerPassed reads a command that a home passes on, and answers with what run returns for it: the command's end, and what run has written to changes. An error of run is
// the end of the task. The context of run ends with the stream.
func AnswerPassed(ctx context.Context, s steal.Stream, run func(ctx context.Context, p *Passed, changes io.Writer) (proc.Result, error)) error {
	var p Passed
	b, err := steal.ReadFrame(s, maxPassedSize)
	if err == nil {
		err = msgpack.Unmarshal(b, &p)
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	over := make(chan struct{})
	go func() { // the home says nothing more, so all that can come is its end
		defer close(over)
		_, _ = s.Read(make([]byte, 1))
		cancel()
	}()
	defer func() { s.Reset(); <-over }()
	spool := proc.NewSpool(maxSpoolMemory)
	res, err := run(ctx, &p, spool)
	changes := spool.Capture()
	defer func() { res.Stdout.Close(); res.Stderr.Close(); changes.Close() }()
	if res.State == task.Cancelled || ctx.Err() != nil {
		return context.Canceled
	}
	sent := []*proc.Capture{res.Stdout, res.Stderr, changes}
	if err = errors.Join(err, changes.Err()); err != nil {
		res.State, res.Exit, res.Err, sent[2] = task.Failed, proc.ExitFilchFailed, err, nil
	}
	v := Result{State: res.State, Exit: res.Exit, Signal: res.Signal, Reason: failureReason(&res), Start: res.Start, Wall: res.Wall, Usage: res.Usage}
	if b, err = v.Append(nil); err == nil {
		err = steal.WriteFrame(s, b)
	}
	for _, c := range sent {
		if err == nil {
			err = binary.Write(s, binary.BigEndian, c.Len())
		}
		if err == nil {
			_, err = c.WriteTo(s)
		}
	}
	if err == nil {
		<-over // the home ends the stream when it has read all
	}
	return err
}

// RunPassed runs a command in the folder that h carries, which is on this machine, with the environment of that.
func (h Header) RunPassed(ctx context.Context, runner *proc.Runner, p *Passed, b *Body) proc.Result {
	h.Env, h.Timeout, h.Memory = h.Carry.Env, p.Timeout, p.Memory
	return h.withLocalDir().Run(ctx, runner, h.command(b, p.Try))
}
