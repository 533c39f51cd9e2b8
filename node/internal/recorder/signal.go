package recorder

import "sync/atomic"

// A Signal wakes a goroutine that watches for changes. That goroutine calls Clear before it reads the state.
type Signal struct {
	isSet atomic.Bool
	Wake  chan struct{} // receives a value when Stir sets the Signal
}

// NewSignal returns a Signal that is not set.
func NewSignal() Signal { return Signal{Wake: make(chan struct{}, 1)} }

// Stir sets the Signal and wakes the goroutine. It costs only one atomic load if the Signal is already set.
func (l *Signal) Stir() {
	if l.isSet.Load() || l.isSet.Swap(true) {
		return
	}
	select {
	case l.Wake <- struct{}{}:
	default:
	}
}

// Clear resets the Signal, and reports whether Stir was called since the last call of Clear.
func (l *Signal) Clear() bool { return l.isSet.Swap(false) }
