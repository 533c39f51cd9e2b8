//go:build !linux

package input

import (
	"context"
	"errors"
	"os"
	"time"
)

// A Source is implemented only on Linux.
type Source struct{}

// New returns nil.
func New(*os.File) *Source { return nil }

// IsTerminal returns false.
func (*Source) IsTerminal() bool { return false }

// IsStream returns false.
func (*Source) IsStream() bool { return false }

// StaysIdle returns false.
func (*Source) StaysIdle(time.Duration) bool { return false }

// IsAwaited returns false.
func IsAwaited(*os.File, []int) bool { return false }

// IsShort returns false.
func (*Source) IsShort() bool { return false }

// Short returns false.
func (*Source) Short() ([]byte, int64, bool) { return nil, 0, false }

// MoveTo returns an error.
func (*Source) MoveTo(int64) error { return errors.ErrUnsupported }

// Next returns an error.
func (*Source) Next(context.Context, Question) (Part, error) { return Part{}, errors.ErrUnsupported }

// Open returns an error.
func (*Source) Open(func(error)) (*os.File, error) { return nil, errors.ErrUnsupported }

// Close does nothing.
func (*Source) Close() error { return nil }

// A Pipe is implemented only on Linux.
type Pipe struct{ File *os.File }

// Copy returns an error.
func Copy([]byte, int64) (*os.File, error) { return nil, errors.ErrUnsupported }

// Open returns an error.
func Open(func(context.Context, Question) (Part, error), func(error)) (*Pipe, error) {
	return nil, errors.ErrUnsupported
}

// Close does nothing.
func (*Pipe) Close(context.Context) error { return nil }

// StopSaving does nothing on this system.
func (*Source) StopSaving() {}
