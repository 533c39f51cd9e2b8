package retained

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
)

// ErrKeeperSilent ends a call that is to be made again, because a node that keeps one of its inputs does not answer.
var ErrKeeperSilent = errors.New("the node that keeps an input does not answer")

// A Watch protects a call with Offload from the nodes that keep its inputs. Duplicates on peers cannot do that, because
// they all wait for the same keeper. When the call is overdue, the Watch probes the keepers. If one is silent, it has
// that keeper's inputs brought to the home node, so that the call can be made again. It is safe for concurrent use.
type Watch struct {
	overdue      chan struct{} // receives a value when the call is overdue
	localAttempt atomic.Bool
	decided      atomic.Bool // the call has finished, or Run has decided that it is made again
}

// NewWatch returns a Watch for one call.
func NewWatch() *Watch { return &Watch{overdue: make(chan struct{}, 1)} }

// Overdue records that the call is overdue. It does not block.
func (w *Watch) Overdue() {
	select {
	case w.overdue <- struct{}{}:
	default:
	}
}

// LocalAttempt records that an attempt has started on the home node. That attempt deals with silent keepers itself.
func (w *Watch) LocalAttempt() { w.localAttempt.Store(true) }

// Finish records that the call has its outcome. It returns false if the outcome does not count, because the call is made
// again.
func (w *Watch) Finish() bool { return w.decided.CompareAndSwap(false, true) }

// Run reports whether the call must be made again. ctx must come from Urgent, and must end with the call. bring is called
// with the peer IDs of the silent keepers, and must make their results available on this node.
func (w *Watch) Run(ctx context.Context, x Exchange, holes []Hole, bring func(silent map[string]bool) error) bool {
	select {
	case <-w.overdue:
	case <-ctx.Done():
		return false
	}
	silent := x.silentKeepers(ctx, holes)
	if len(silent) == 0 || w.localAttempt.Load() {
		return false
	}
	// If bring fails, the call may still succeed, or will report the error itself.
	return bring(silent) == nil && !w.localAttempt.Load() && w.Finish()
}

// silentKeepers returns the nodes that keep parts of an argument and are TooSlow. It ignores parts that this node has lent.
func (x Exchange) silentKeepers(ctx context.Context, holes []Hole) map[string]bool {
	var keepers []string
	for _, h := range holes {
		if !slices.Contains(keepers, h.Location.Node) && !x.store.has(h.Location.Key) {
			keepers = append(keepers, h.Location.Node)
		}
	}
	var mu sync.Mutex
	silent := make(map[string]bool)
	_ = TransferAll(ctx, len(keepers), func(ctx context.Context, i int) error {
		if x.TooSlow(ctx, keepers[i]) && ctx.Err() == nil {
			mu.Lock()
			defer mu.Unlock()
			silent[keepers[i]] = true
		}
		return nil
	})
	return silent
}
