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

// A SignalError is the cancellation cause of a run that was stopped by a signal.
type SignalError struct {
	signal   syscall.Signal
	exitCode int // filch's exit code; 0 means 128 plus the signal's number
}

func (s SignalError) Error() string { return "stopped by signal: " + s.signal.String() }

// A Stopper ends a run before its inputs are exhausted, in one of three stages. Finish starts no more commands and lets
// the running ones complete. Stop also terminates the running commands. Abandoning the run, which only a signal does,
// also drops output that has not been written yet. Each stage records the first cause that it is given. A Stopper is
// safe for concurrent use.
type Stopper struct {
	OutputCtx  context.Context // cancelled when the run is abandoned
	CommandCtx context.Context // cancelled by Stop, or when the run is abandoned
	StartCtx   context.Context // cancelled at any of the three stages

	cancelOutputCtx context.CancelCauseFunc
	Stop            context.CancelCauseFunc
	Finish          context.CancelCauseFunc

	RepeatedSignal chan struct{} // receives a value if another signal arrives after the run was abandoned
}

// NewStopper returns a Stopper that derives its contexts from parent, which may be nil.
func NewStopper(parent context.Context) *Stopper {
	if parent == nil {
		parent = context.Background()
	}
	s := &Stopper{RepeatedSignal: make(chan struct{}, 1)}
	s.OutputCtx, s.cancelOutputCtx = context.WithCancelCause(parent)
	s.CommandCtx, s.Stop = context.WithCancelCause(s.OutputCtx)
	s.StartCtx, s.Finish = context.WithCancelCause(s.CommandCtx)
	return s
}

// HandleSignals makes signals stop the run. The first interrupt calls Finish. A second interrupt abandons the run, and
// so does the first SIGTERM, SIGHUP or SIGQUIT. Messages for the user go to notices.
//
// A signal that was ignored when the process started (under nohup or in a background job) stays ignored. SIGPIPE is
// caught, because the Go runtime would otherwise exit before filch could stop its commands; the failed write reports
// the error instead. Ignoring SIGPIPE is not an option, because the commands would inherit that setting.
//
// If gnu is set, the rules of GNU parallel apply: SIGHUP calls Finish and lets the commands determine the exit code,
// and an interrupt stops the commands immediately. If single is set, as it is for "filch exec", an interrupt also stops
// the command immediately.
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
			if sig == syscall.SIGINT && s.StartCtx.Err() == nil && !gnu && !single {
				s.Finish(cause)
				// Print in a goroutine, so that a blocked terminal cannot delay the handling of the next signal.
				go fmt.Fprintln(notices, "filch: interrupted: starting no more commands and waiting for the running ones to finish; interrupt again to stop them")
				continue
			}
			if s.OutputCtx.Err() != nil && len(s.RepeatedSignal) == 0 {
				s.RepeatedSignal <- struct{}{}
			}
			s.cancelOutputCtx(cause)
		}
	}()
}

// ErrNoMoreCommands is the cause of a run that was asked to start no more commands. It is not a failure.
var ErrNoMoreCommands = errors.New("no more commands will start")

// Outcome returns the error to report for a run that returned err. If the run was stopped, the cause of the stop takes
// precedence.
func (s *Stopper) Outcome(err error) error {
	cause := err
	for _, ctx := range []context.Context{s.StartCtx, s.CommandCtx, s.OutputCtx} {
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
		return ExitCode(128 + int(syscall.SIGPIPE)) // the reader closed the pipe, so exit without a message
	}
	return cause
}

// A cancelableWriter writes to a pipe or terminal that may block indefinitely. Write returns as soon as ctx is
// cancelled, so that a run can always be abandoned. The goroutine that does the actual write then stays blocked until
// the reader continues or the process exits. A cancelableWriter is safe for concurrent use.
type cancelableWriter struct {
	ctx context.Context
	w   io.Writer

	mu       sync.Mutex // held during a write
	buf      []byte     // a copy of the data, which the caller may reuse after a cancelled Write
	requests chan []byte
	results  chan writeResult
}

type writeResult struct {
	n   int
	err error
}

// CancelableWriter wraps w, which must write to file, so that blocked writes return when the run is abandoned. It returns
// w unchanged if file is a regular file, because writes to a disk do not block indefinitely.
func (s *Stopper) CancelableWriter(w io.Writer, file *os.File) io.Writer {
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
		return w
	}
	return &cancelableWriter{ctx: s.OutputCtx, w: w}
}

func (s *cancelableWriter) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return 0, context.Cause(s.ctx)
	}
	if s.requests == nil {
		s.requests = make(chan []byte, 1) // buffered, because writeLoop may have just exited
		s.results = make(chan writeResult, 1)
		go s.writeLoop()
	}
	s.buf = append(s.buf[:0], p...)
	// This send cannot block: the previous write has completed, since Write returns early once ctx is cancelled.
	s.requests <- s.buf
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
