package checkpoint

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/internal/framing"
	"github.com/filchsched/filch/node/carry/internal/wire"
)

const (
	// IntervalVariable is the environment variable of a job that replaces defaultInterval.
	IntervalVariable = "FILCH_CHECKPOINT_EVERY"
	// defaultInterval is the pause between two versions of a running command.
	defaultInterval = 3 * time.Minute
	// retryDelay is the pause after a failed transfer, and maxLastTries limits the transfers after a command has ended.
	retryDelay, maxLastTries = 2 * time.Second, 5
)

// Interval returns the value of IntervalVariable in an environment. With an error, it returns the default.
func Interval(env []string) (time.Duration, error) {
	for _, kv := range slices.Backward(env) {
		if text, ok := strings.CutPrefix(kv, IntervalVariable+"="); ok && text != "" {
			d, err := time.ParseDuration(text)
			if err != nil || d < time.Second {
				return defaultInterval, fmt.Errorf("%s=%.40q: use a duration of at least 1s, such as 30s or 10m", IntervalVariable, text)
			}
			return d, nil
		}
	}
	return defaultInterval, nil
}

// A Dial opens a stream to the folder that serves a job.
type Dial func(context.Context) (io.ReadWriteCloser, error)

// An Outbox sends the versions of one attempt home. Set its exported fields, and call Begin. If that succeeds, call Run in
// a goroutine, Watch for each execution of the command, and finally End.
type Outbox struct {
	Dial    Dial
	Job     wire.Key
	Task    uint64
	Attempt Attempt
	// Hurry, unless it is nil, is closed when the latest version should not wait for the end of the interval.
	Hurry <-chan struct{}

	found chan struct{} // receives a value when unsent is set
	ended chan struct{}

	mu        sync.Mutex // guards the fields below
	unsent    *Version   // the latest version, unless the home has it
	problem   error      // why a later state of the checkpoint has not been saved, or nil
	isStopped bool
}

// A RefusalError is an error that the home has reported.
type RefusalError struct{ text string }

func (e *RefusalError) Error() string { return e.text }

// Begin waits until the latest checkpoint is among the home's files, and returns its place. With isAtHome, the command
// works in these files, and no other method may be called.
func (o *Outbox) Begin(ctx context.Context, isAtHome bool) (Paths, error) {
	o.Attempt.Nonce, o.found, o.ended = rand.Text(), make(chan struct{}, 1), make(chan struct{})
	return o.exchange(ctx, Request{Kind: kindBegin, IsLast: isAtHome}, nil)
}

// Watch watches the checkpoint at a path below dir, where the command's writes arrive. isStopping reports whether the
// command may have been told to stop. The caller calls Stop on the result.
func (o *Outbox) Watch(dir, path string, isStopping func() bool) *Watcher {
	w, err := watch(dir, path, isStopping, o.offer)
	if err != nil {
		o.offer(nil, err)
	}
	return w
}

// offer records a new version, or why there is none.
func (o *Outbox) offer(v *Version, problem error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.problem = problem; v == nil {
		return
	}
	o.unsent.release()
	o.unsent = v
	select {
	case o.found <- struct{}{}:
	default:
	}
}

// End makes Run send the last version and return. It does not block. state says what has become of the attempt.
func (o *Outbox) End(state Ending) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.isStopped = state == Stopped; state == Succeeded {
		o.unsent.release()
		o.unsent, o.problem = nil, nil
	}
	close(o.ended)
}

// An Ending is the way in which an attempt has ended.
type Ending uint8

// These are the endings.
const (
	Succeeded Ending = iota // its results have the checkpoint
	Failed                  // its results have the checkpoint, but they are discarded if the task is retried
	Stopped                 // it has no results
)

// Run sends a version after each interval, and the last one after End. It gives up when ctx is done.
func (o *Outbox) Run(ctx context.Context, interval time.Duration) {
	running, stop := context.WithCancel(ctx)
	defer stop()
	var sending sync.WaitGroup
	sending.Go(func() { o.sendPeriodically(running, interval) })
	<-o.ended
	stop()
	sending.Wait()
	for tries := 1; ; tries++ {
		err := o.sendLatest(ctx, true)
		if err == nil || errors.Is(err, ErrOutdated) || tries == maxLastTries || !sleep(ctx, retryDelay) {
			break
		}
	}
	o.unsent.release()
}

func (o *Outbox) sendPeriodically(ctx context.Context, interval time.Duration) {
	for hurry := o.Hurry; ; {
		select {
		case <-time.After(interval):
		case <-hurry:
			hurry = nil
		case <-ctx.Done():
			return
		}
		select {
		case <-o.found:
		case <-ctx.Done():
			return
		}
		for pause := retryDelay; ; pause = min(2*pause, interval) {
			err := o.sendLatest(ctx, false)
			if err == nil {
				break
			}
			if errors.Is(err, ErrOutdated) || !sleep(ctx, pause) {
				return
			}
		}
	}
}

// sendLatest sends the unsent version, if there is one. If the version cannot be copied or the home refuses it, the
// problem is reported instead.
func (o *Outbox) sendLatest(ctx context.Context, isLast bool) error {
	o.mu.Lock()
	v, q := o.unsent, Request{Kind: kindVersion, IsLast: isLast, IsStopped: isLast && o.isStopped}
	if v != nil {
		v.refs.Add(1)
		defer v.release()
	}
	if o.problem != nil {
		q.Problem = o.problem.Error()
	}
	o.mu.Unlock()
	if v != nil {
		_, err := o.exchange(ctx, q, v)
		if refusal := new(RefusalError); errors.As(err, &refusal) {
			q.Problem = refusal.text
		} else if err != nil {
			return err
		}
		o.mu.Lock()
		if o.unsent == v {
			o.unsent = nil
			v.release()
		}
		o.mu.Unlock()
		if err == nil {
			return nil
		}
	}
	if !isLast && (q.Problem == "" || q.Problem == errChanged.Error() || q.Problem == errWriting.Error()) {
		return nil // a later version is on its way
	}
	q.Kind = kindEnd
	_, err := o.exchange(ctx, q, nil)
	return err
}

// ReportDiscarded tells the home that an attempt without a checkpoint was stopped. A home
// of an earlier release ends the stream.
func (o *Outbox) ReportDiscarded(ctx context.Context) {
	_, _ = o.exchange(ctx, Request{Kind: KindDiscarded}, nil) // it only leads to a hint
}

// exchange sends a request, followed by v unless that is nil, and waits for the reply.
func (o *Outbox) exchange(ctx context.Context, q Request, v *Version) (Paths, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stalled := time.AfterFunc(stallTimeout, cancel)
	defer stalled.Stop()
	home, err := o.Dial(ctx)
	if err != nil {
		return Paths{}, err
	}
	defer home.Close()
	defer context.AfterFunc(ctx, func() { home.Close() })()
	q.Job, q.Task, q.Attempt = o.Job, o.Task, o.Attempt
	if _, err := home.Write([]byte{wire.RequestCheckpoint}); err != nil {
		return Paths{}, err
	}
	if err := send(home, q); err != nil {
		return Paths{}, err
	}
	if q.Kind == kindBegin { // the home may be waiting for a large version of the previous attempt
		stalled.Stop()
	}
	// The home may refuse a version before it has read all of it.
	var copyErr error
	var sending sync.WaitGroup
	if v != nil {
		sending.Go(func() {
			if copyErr = sendVersion(ctx, home, v, func() { stalled.Reset(stallTimeout) }); copyErr != nil {
				cancel()
			}
		})
	}
	var a reply
	err = receive(home, &a)
	cancel()
	sending.Wait()
	switch {
	case err != nil && copyErr != nil:
		return Paths{}, &RefusalError{copyErr.Error()}
	case err != nil:
		return Paths{}, err
	case a.IsOutdated:
		return Paths{}, ErrOutdated
	case a.Refusal != "":
		return Paths{}, &RefusalError{a.Refusal}
	}
	return a.Paths, nil
}

// sendVersion copies a version and sends the copy, because the command may rewrite the file during a slow transfer. It
// returns an error only if the copy fails. The caller notices a broken stream when it reads the reply.
func sendVersion(ctx context.Context, home io.Writer, v *Version, progress func()) error {
	spool := proc.NewSpool(wire.MaxResultMemory)
	err := v.archive(progressWriter{ctx, spool, progress})
	archive := spool.Capture()
	defer archive.Close()
	if ctx.Err() != nil {
		return nil
	}
	if err = errors.Join(err, archive.Err()); err != nil {
		return err
	}
	r, chunk := archive.Reader(), make([]byte, maxChunkSize)
	for {
		n, err := io.ReadFull(r, chunk)
		if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
			return err
		}
		if framing.Write(home, chunk[:n]) != nil || n == 0 {
			return nil
		}
		progress()
	}
}

// A progressWriter reports each write, and fails when its context is done.
type progressWriter struct {
	ctx      context.Context
	to       io.Writer
	progress func()
}

func (w progressWriter) Write(b []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	w.progress()
	return w.to.Write(b)
}

// sleep waits for the given time, and returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
