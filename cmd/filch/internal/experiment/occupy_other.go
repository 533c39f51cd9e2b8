//go:build !linux

package experiment

import "time"

// occupyCore is never called on this system, because containers run Linux.
func occupyCore(duration time.Duration) { time.Sleep(duration) }
