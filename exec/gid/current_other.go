//go:build !amd64 && !arm64

package gid

import "runtime"

// Current returns a nonzero value that is unique to the calling goroutine among all live goroutines. It is safe for
// concurrent use.
func Current() uintptr { return idFromStackTrace() }

// Stack returns about how many bytes of its stack the calling goroutine uses, or 0 if it is a few megabytes at most. It
// is safe for concurrent use.
func Stack() uintptr {
	const frames, usual = 1 << 15, 512
	n := 0
	for runtime.Callers(n+frames, make([]uintptr, 1)) > 0 {
		n += frames
	}
	return uintptr(n) * usual
}

// Locked reports whether the calling goroutine is locked to its thread, by runtime.LockOSThread or by a call from C. It
// is safe for concurrent use.
func Locked() bool { return lockedFromStackTrace() }
