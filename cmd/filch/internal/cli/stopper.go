package cli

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

// A SignalError is the cause with which a signal ends a run.
type SignalError struct {
	signal   syscall.Signal
	exitCode int // code of filch; 0: 128 and the signal
}

func (s SignalError) Error() string { return "stopped by signal: " + s.signal.String() }

// A Stopper ends a run before its inputs are exhausted. There are three degrees. Finish starts no more commands and
// lets the running ones complete, Stop also terminates the running commands, and abandoning the run, which only a
// signal does, also drops output that has not been written. The first cause given for each degree counts. A Stopper
// is safe for concurrent use.
type Stopper struct {
	Writing context.Context // ends when the run is abandoned
	Running context.Context // ends with Stop, or when the run is abandoned
	Feeding context.Context // ends with any of the three degrees

	abandon context.CancelCauseFunc
	Stop    context.CancelCauseFunc
	Finish  context.CancelCauseFunc

	Impatient chan struct{} // has a value after a signal that came when the run was already abandoned
}

// NewStopper returns a Stopper that derives its contexts from parent, which may be nil.
func NewStopper(parent context.Context) *Stopper {
	if parent == nil {
		parent = context.Background()
	}
	s := &Stopper{Impatient: make(chan struct{}, 1)}
	s.Writing, s.abandon = context.WithCancelCause(parent)
	s.Running, s.Stop = context.WithCancelCause(s.Writing)
	s.Feeding, s.Finish = context.WithCancelCause(s.Running)
	return s
}

// HandleSignals ends the run when the user or the system wants us to: an interrupt
// finishes it, and a second one abandons it, as any other signal does at once. What is to
// be said of that goes to notices.
//
// A signal that we were started to ignore (nohup, a background job) stays ignored.
// SIGPIPE is caught, because the Go runtime dies of one otherwise, and with
// it the chance to end our commands; the write that caused it fails and
// tells. To ignore it instead would pass the ignoring on to the commands.
//
// With gnu, the rules of GNU parallel apply: SIGHUP finishes the run and leaves the exit code to the commands, and an
// interrupt ends the commands at once.
// With single, an interrupt also ends the one command of filch exec at once.
func (s *Stopper) HandleSignals(gnu, single bool, notices io.Writer) {
	wanted := make(chan os.Signal, 2)
	for _, sig := range []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT} {
		if !signal.Ignored(sig) {
			signal.Notify(wanted, sig)
		}
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	go func() {
		for sig := range wanted {
			cause := SignalError{signal: sig.(syscall.Signal)}
			if gnu {
				cause.exitCode = parallel.ExitError
			}
			if gnu && sig == syscall.SIGHUP {
				s.Finish(ErrNoMoreCommands)
				go fmt.Fprintln(notices, "parallel: SIGHUP received: starting no more commands and waiting for the running ones to finish; send SIGTERM to stop them")
				continue
			}
			if sig == syscall.SIGINT && s.Feeding.Err() == nil && !gnu && !single {
				s.Finish(cause)
				// Not here: a terminal that is stopped must not keep the next signal from us.
				go fmt.Fprintln(notices, "filch: interrupted: starting no more commands and waiting for the running ones to finish; interrupt again to stop them")
				continue
			}
			if s.Writing.Err() != nil && len(s.Impatient) == 0 {
				s.Impatient <- struct{}{}
			}
			s.abandon(cause)
		}
	}()
}

// ErrNoMoreCommands is the cause of a run that was asked to start no more commands. It is not a failure.
var ErrNoMoreCommands = errors.New("no more commands will start")

// Outcome returns the error to report for a run that returned err. If the run was stopped, the cause of the stop takes
// precedence.
func (s *Stopper) Outcome(err error) error {
	cause := err
	for _, ctx := range []context.Context{s.Feeding, s.Running, s.Writing} {
		if c := context.Cause(ctx); c != nil && c != ErrNoMoreCommands {
			cause = c
		}
	}
	var sig SignalError
	if errors.As(cause, &sig) {
		return ExitCode(cmp.Or(sig.exitCode, 128+int(sig.signal)))
	}
	var w *parallel.WriteError
	if errors.As(cause, &w) && errors.Is(w, syscall.EPIPE) {
		return ExitCode(128 + int(syscall.SIGPIPE)) // quietly: the reader has closed the pipe
	}
	return cause
}

// A stallable writes to a pipe or terminal that may stop being read, and gives up
// when the run is abandoned, so that a run can always be ended. What
// remains is a goroutine in the kernel, until the process ends or the reader goes on.
// It is safe for concurrent use.
type cancelableWriter struct {
	ctx context.Context
	w   io.Writer

	mu       sync.Mutex // held during a write
	buf      []byte     // of the caller's bytes, since the caller may reuse them after we gave up
	requests chan []byte
	results  chan writeResult
}

type writeResult struct {
	n   int
	err error
}

// UntilAbandoned returns a writer to w, which goes to file, that gives up when the run is abandoned. A
// file on a disk does not stall.
func (s *Stopper) UntilAbandoned(w io.Writer, file *os.File) io.Writer {
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
		return w
	}
	return &cancelableWriter{ctx: s.Writing, w: w}
}

func (s *cancelableWriter) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return 0, context.Cause(s.ctx)
	}
	if s.requests == nil {
		s.requests = make(chan []byte, 1) // for a goroutine that has just ended
		s.results = make(chan writeResult, 1)
		go s.writeLoop()
	}
	s.buf = append(s.buf[:0], p...)
	s.requests <- s.buf // the goroutine is idle: after giving up once, Write does not come here
	select {
	case r := <-s.results:
		return r.n, r.err
	case <-s.ctx.Done():
		return 0, context.Cause(s.ctx)
	}
}

func (s *cancelableWriter) writeLoop() {
	for {
		select {
		case p := <-s.requests:
			n, err := s.w.Write(p)
			s.results <- writeResult{n, err}
		case <-s.ctx.Done():
			return
		}
	}
}
