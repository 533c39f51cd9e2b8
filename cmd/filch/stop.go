package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"github.com/filchsched/filch/cmd/filch/parallel"
)

// A signalled is the cause of a run that a signal ended.
type signalled struct {
	signal syscall.Signal
	exit   int // code of filch; 0: 128 and the signal
}

func (s signalled) Error() string { return "stopped by signal: " + s.signal.String() }

// A stopper is how a run ends before its inputs do. There are three degrees: finish
// starts no more and lets what runs come to its end; stop ends that, too; abandon
// gives up even what is still to be written. The first cause of each counts. It is safe for
// concurrent use.
type stopper struct {
	write context.Context // ends with abandon
	run   context.Context // ends with stop, or abandon
	feed  context.Context // ends with any of them

	abandon context.CancelCauseFunc
	stop    context.CancelCauseFunc
	finish  context.CancelCauseFunc

	impatient chan struct{} // has a value after a signal that came when the run was already abandoned
}

func newStopper(parent context.Context) *stopper {
	if parent == nil {
		parent = context.Background()
	}
	s := &stopper{impatient: make(chan struct{}, 1)}
	s.write, s.abandon = context.WithCancelCause(parent)
	s.run, s.stop = context.WithCancelCause(s.write)
	s.feed, s.finish = context.WithCancelCause(s.run)
	return s
}

// onSignals ends the run when the user or the system wants us to: an interrupt
// finishes it, and a second one abandons it, as any other signal does at once. What is to
// be said of that goes to notices.
//
// A signal that we were started to ignore (nohup, a background job) stays ignored.
// SIGPIPE is caught, because the Go runtime dies of one otherwise, and with
// it the chance to end our commands; the write that caused it fails and
// tells. To ignore it instead would pass the ignoring on to the commands.
//
// With the rules of GNU parallel it is HUP that finishes the run, whose exit code is that of the commands then, and an interrupt ends them at once.
// An interrupt also ends the single command of filch exec at once.
func (s *stopper) onSignals(d *dialect, single bool, notices io.Writer) {
	wanted := make(chan os.Signal, 2)
	for _, sig := range []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT} {
		if !signal.Ignored(sig) {
			signal.Notify(wanted, sig)
		}
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	go func() {
		for sig := range wanted {
			cause := signalled{signal: sig.(syscall.Signal)}
			if d.interrupts {
				cause.exit = parallel.ExitError
			}
			if d.interrupts && sig == syscall.SIGHUP {
				s.finish(errNoMore)
				go fmt.Fprintln(notices, "parallel: SIGHUP received: starting no more commands and waiting for the running ones to finish; send SIGTERM to stop them")
				continue
			}
			if sig == syscall.SIGINT && s.feed.Err() == nil && !d.interrupts && !single {
				s.finish(cause)
				// Not here: a terminal that is stopped must not keep the next signal from us.
				go fmt.Fprintln(notices, "filch: interrupted: starting no more commands and waiting for the running ones to finish; interrupt again to stop them")
				continue
			}
			if s.write.Err() != nil && len(s.impatient) == 0 {
				s.impatient <- struct{}{}
			}
			s.abandon(cause)
		}
	}()
}

// errNoMore is the cause of a run that was to start no more commands. It is no failure.
var errNoMore = errors.New("no more commands will start")

// outcome turns how a run ended into the error to report. err is what
// the run itself returned; if the run was stopped, the reason for that is what counts.
func (s *stopper) outcome(err error) error {
	cause := err
	for _, ctx := range []context.Context{s.feed, s.run, s.write} {
		if c := context.Cause(ctx); c != nil && c != errNoMore {
			cause = c
		}
	}
	var sig signalled
	if errors.As(cause, &sig) {
		return exitCode(cmp.Or(sig.exit, 128+int(sig.signal)))
	}
	var w *parallel.WriteError
	if errors.As(cause, &w) && errors.Is(w, syscall.EPIPE) {
		return exitCode(128 + int(syscall.SIGPIPE)) // quietly: the reader has closed the pipe
	}
	return cause
}

// A stallable writes to a pipe or terminal that may stop being read, and gives up
// when the run is abandoned, so that a run can always be ended. What
// remains is a goroutine in the kernel, until the process ends or the reader goes on.
// It is safe for concurrent use.
type stallable struct {
	abandoned context.Context
	w         io.Writer

	mu      sync.Mutex // held during a write
	copied  []byte     // of the caller's bytes, since the caller may reuse them after we gave up
	work    chan []byte
	written chan written
}

type written struct {
	n   int
	err error
}

// untilAbandoned returns a writer to w, which goes to file, that gives up when the run is abandoned. A
// file on a disk does not stall.
func (s *stopper) untilAbandoned(w io.Writer, file *os.File) io.Writer {
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
		return w
	}
	return &stallable{abandoned: s.write, w: w}
}

func (s *stallable) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.abandoned.Err() != nil {
		return 0, context.Cause(s.abandoned)
	}
	if s.work == nil {
		s.work = make(chan []byte, 1) // for a goroutine that has just ended
		s.written = make(chan written, 1)
		go s.write()
	}
	s.copied = append(s.copied[:0], p...)
	s.work <- s.copied // the goroutine is idle: after giving up once, Write does not come here
	select {
	case r := <-s.written:
		return r.n, r.err
	case <-s.abandoned.Done():
		return 0, context.Cause(s.abandoned)
	}
}

func (s *stallable) write() {
	for {
		select {
		case p := <-s.work:
			n, err := s.w.Write(p)
			s.written <- written{n, err}
		case <-s.abandoned.Done():
			return
		}
	}
}
