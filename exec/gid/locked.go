//go:build amd64 || arm64

package gid

import (
	"runtime"
	"sync"
)

// Locked reports whether the calling goroutine is locked to its thread, by runtime.LockOSThread or by a call from C. It
// is safe for concurrent use.
func Locked() bool {
	i := lockedWordIndex()
	if i < 0 {
		return lockedFromStackTrace()
	}
	return word(i) != 0
}

// word returns the i-th word of the calling goroutine's structure in the Go runtime (g).
func word(i int) uintptr

// lockedWordIndex returns the index of the word in the runtime's goroutine structure (g) that is nonzero only while the
// goroutine is locked, or -1 if it cannot find exactly one such word.
var lockedWordIndex = sync.OnceValue(func() int {
	const (
		words = 50 // how many words to examine; the goroutine structure has more
		times = 8  // how often to lock and unlock, because some words change for other reasons
	)
	var follows [words]int
	look := func(locked bool) {
		for i := range follows {
			if (word(i) != 0) == locked {
				follows[i]++
			}
		}
	}
	done := make(chan struct{})
	go func() { // the caller may be locked already
		defer close(done)
		for range times {
			look(false)
			runtime.LockOSThread()
			look(true)
			runtime.UnlockOSThread()
		}
	}()
	<-done
	at := -1
	for i, n := range follows {
		if n == 2*times {
			if at >= 0 {
				return -1
			}
			at = i
		}
	}
	return at
})
