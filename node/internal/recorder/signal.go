package recorder

import "sync/atomic"

// A Signal wakes a goroutine that looks at the node. That goroutine calls Clear before it looks.
type Signal struct {
	isSet atomic.Bool
	Wake  chan struct{} // has a value after Stir
}

// NewSignal returns a Signal that is not set.
func NewSignal() Signal { return Signal{Wake: make(chan struct{}, 1)} }

// Stir notifies the goroutine of a change. It costs one atomic load when that is awake.
func (l *Signal) Stir() {
	if l.isSet.Load() || l.isSet.Swap(true) {
		return
	}
	select {
	case l.Wake <- struct{}{}:
	default:
	}
}

// Clear reports whether Stir was called since the last call of Clear.
func (l *Signal) Clear() bool { return l.isSet.Swap(false) }
