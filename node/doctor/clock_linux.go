package doctor

import (
	"time"

	"golang.org/x/sys/unix"
)

// clockUnsynchronized is the kernel's STA_UNSYNC, the status bit of a clock that is not synchronized.
const clockUnsynchronized = 0x40

// readClock asks the kernel whether its clock is synchronized.
func readClock(now time.Time) clockFacts {
	var t unix.Timex
	if _, err := unix.Adjtimex(&t); err != nil {
		return clockFacts{now: now}
	}
	return clockFacts{now: now, synchronized: t.Status&clockUnsynchronized == 0, syncStatusKnown: true}
}
