//go:build amd64 || arm64

package gid

// Current returns a nonzero value that is unique to the calling goroutine among all live goroutines. It is safe for
// concurrent use.
func Current() uintptr

// Stack returns how many bytes of its stack the calling goroutine uses. It is safe for concurrent use.
func Stack() uintptr
