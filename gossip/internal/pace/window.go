package pace

import "time"

const (
	// targetDelay is how long data should wait in buffers. It is well below the half second within which a member must
	// answer a probe, and long enough to keep the link busy.
	targetDelay = 100 * time.Millisecond
	// minWindow takes an eighth of a second at 2 Mbit/s. maxWindow is the window of OpenSSH, so more would not be faster.
	minWindow, maxWindow = 32 << 10, 2 << 20
	// markerDistance is the least number of bytes between two markers. It must be less than minWindow, or the window
	// could fill up without a marker.
	markerDistance = 8 << 10
)

// A window decides how much data may be unconfirmed. Like LEDBAT (RFC 6817), it takes the shortest round trip for the
// delay of the link, and any excess for time spent in queues. It has no clock; callers pass the time.
type window struct {
	size        int // the number of bytes that may be unconfirmed
	unconfirmed int // bytes that were written and that no echo has confirmed yet
	unmarked    int // the part of unconfirmed for which no marker has been sent
	pending     []sentMarker
	shortestRTT time.Duration // 0 before the first echo
}

type sentMarker struct {
	bytes  int // how many bytes its echo confirms
	sentAt time.Time
}

// add counts n written bytes, and reports whether the caller must send a marker.
func (w *window) add(n int, now time.Time) (needsMarker bool) {
	w.unconfirmed += n
	w.unmarked += n
	if w.unmarked < markerDistance {
		return false
	}
	w.pending = append(w.pending, sentMarker{w.unmarked, now})
	w.unmarked = 0
	return true
}

// confirm counts the echo of the oldest marker. In each round trip, a window that is in use doubles if the queues are
// short, and halves if they are not.
func (w *window) confirm(now time.Time) {
	if len(w.pending) == 0 {
		return
	}
	oldest := w.pending[0]
	rtt := now.Sub(oldest.sentAt)
	if w.shortestRTT == 0 || rtt < w.shortestRTT {
		w.shortestRTT = rtt
	}
	switch {
	case rtt > w.shortestRTT+targetDelay:
		w.size = max(w.size-oldest.bytes/2, minWindow)
	case 2*w.unconfirmed >= w.size:
		w.size = min(w.size+oldest.bytes, maxWindow)
	}
	w.pending = w.pending[1:]
	w.unconfirmed -= oldest.bytes
}
