//go:build (!linux || !amd64 || race) && !stepper

package deque

import "errors"

// useMembarrier reports whether the goroutine that owns a deque may omit memory fences, which thieves then force with
// membarrier(2).
const useMembarrier = false

func membarrier() error { return errors.ErrUnsupported }
