package parallel

import (
	"errors"
	"io"
	"time"
)

// errLate is returned by a hasty reader when nothing has come for a while.
var errLate = errors.New("no more input has arrived yet")

// A hasty reader waits for no more than its patience, and then returns errLate. What comes later is returned by a later Read.
//
// It reads ahead in a goroutine of its own, which ends with the stream. A read of standard input cannot be interrupted, so one that waits lives as long as the process.
type hasty struct {
	patience time.Duration
	pieces   chan piece
	rest     piece
}

// A piece is what one read has returned.
type piece struct {
	data []byte
	err  error
}

func newHasty(r io.Reader, patience time.Duration) *hasty {
	h := &hasty{patience: patience, pieces: make(chan piece)}
	go func() {
		for {
			b := make([]byte, readBuffer)
			n, err := r.Read(b)
			h.pieces <- piece{b[:n], err}
			if err != nil {
				return
			}
		}
	}()
	return h
}

func (h *hasty) Read(p []byte) (int, error) {
	if len(h.rest.data) == 0 && h.rest.err == nil {
		timer := time.NewTimer(h.patience)
		defer timer.Stop()
		select {
		case h.rest = <-h.pieces:
		case <-timer.C:
			return 0, errLate
		}
	}
	n := copy(p, h.rest.data)
	h.rest.data = h.rest.data[n:]
	if len(h.rest.data) == 0 {
		return n, h.rest.err
	}
	return n, nil
}
