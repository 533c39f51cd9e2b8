package transfer

import (
	"testing"
	"time"
)

// TestALineIsMeasuredWhileItIsBusy checks that pauses, first writes and small answers are not part of any sample.
func TestALineIsMeasuredWhileItIsBusy(t *testing.T) {
	var bytes int64
	var took time.Duration
	l := speedMeter{report: func(n int64, d time.Duration) { bytes, took = bytes+n, took+d }}
	at := time.Unix(1000, 0)
	write := func(n int, d time.Duration) {
		l.recordWrite(n, at, at.Add(d))
		at = at.Add(d)
	}
	for range 2 {
		for range 65 {
			write(64<<10, 5*time.Millisecond) // 64 of them, after the first: 4 MiB in 320 ms
		}
		at = at.Add(time.Second)
		write(1000, 0)
		at = at.Add(time.Second)
	}
	l.flush()
	if bytes != 100*64<<10 || took != 500*time.Millisecond { // after 250 ms, the rest of a burst is too short to count
		t.Errorf("%d bytes in %v", bytes, took)
	}
}
