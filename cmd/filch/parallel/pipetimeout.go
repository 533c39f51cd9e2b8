package parallel

import (
	"errors"
	"io"
	"time"
)

// errReadTimeout is returned by a timeoutReader when no data has arrived in time.
var errReadTimeout = errors.New("no more input has arrived yet")

// A timeoutReader returns errReadTimeout if no data arrives within its timeout. A later Read returns the data that
// arrives afterwards.
//
// It reads ahead in its own goroutine, which ends with the stream. A read from standard input cannot be interrupted, so
// a blocked goroutine lives as long as the process.
type timeoutReader struct {
	timeout time.Duration
	results chan readResult
	pending readResult
}

// A readResult is the result of one Read of the underlying stream.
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
