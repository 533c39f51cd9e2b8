package parallel

import (
	"errors"
	"io"
	"time"
)

// errReadTimeout is returned by a hasty reader when nothing has come for a while.
var errReadTimeout = errors.New("no more input has arrived yet")

// A hasty reader waits for no more than its patience, and then returns errReadTimeout. What comes later is returned by a later Read.
//
// It reads ahead in a goroutine of its own, which ends with the stream. A read of standard input cannot be interrupted, so one that waits lives as long as the process.
type timeoutReader struct {
	timeout time.Duration
	results chan readResult
	pending readResult
}

// A piece is what one read has returned.
type readResult struct {
	data []byte
	err  error
}

func newTimeoutReader(r io.Reader, patience time.Duration) *timeoutReader {
	h := &timeoutReader{timeout: patience, results: make(chan readResult)}
	go func() {
		for {
			b := make([]byte, readBufferSize)
			n, err := r.Read(b)
			h.results <- readResult{b[:n], err}
			if err != nil {
				return
			}
		}
	}()
	return h
}

func (h *timeoutReader) Read(p []byte) (int, error) {
	if len(h.pending.data) == 0 && h.pending.err == nil {
		timer := time.NewTimer(h.timeout)
		defer timer.Stop()
		select {
		case h.pending = <-h.results:
		case <-timer.C:
			return 0, errReadTimeout
		}
	}
	n := copy(p, h.pending.data)
	h.pending.data = h.pending.data[n:]
	if len(h.pending.data) == 0 {
		return n, h.pending.err
	}
	return n, nil
}
