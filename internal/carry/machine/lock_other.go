//go:build !linux && !darwin

package machine

import (
	"errors"
	"os"
)

// TryLock fails on this system, so a command that takes a lock runs at home.
func TryLock(f *os.File, record, exclusive bool) error { return errors.ErrUnsupported }

// Unlock does nothing.
func Unlock(*os.File) {}
