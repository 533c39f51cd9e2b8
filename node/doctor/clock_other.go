//go:build !linux

package doctor

import "time"

// readClock returns only the time, because this system does not report whether its clock is synchronized.
func readClock(now time.Time) clockFacts { return clockFacts{now: now} }
