//go:build (!linux || !amd64 || race) && !stepper

package deque

import "errors"

// useMembarrier reports whether owners may leave fences to thieves.
const useMembarrier = false

func membarrier() error { return errors.ErrUnsupported }
