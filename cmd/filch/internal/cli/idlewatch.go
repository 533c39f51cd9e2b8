package cli

import (
	"context"
	"sync"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/node/control"
)

const (
	// IdleCheckDelay is how long commands wait before the run asks what keeps idle nodes from them. Most runs end sooner.
	IdleCheckDelay = 2 * time.Second
	// maxIdleCheckInterval is the longest pause between two questions; each pause is twice the one before.
	maxIdleCheckInterval = time.Minute
)

// An IdleWatch asks a node why idle nodes do not take the waiting tasks, and what the first task waits for. It reports
// each reason once.
type IdleWatch struct {
	Node interface {
		Explain(ctx context.Context, task string) (control.Explanation, error)
	}
	Task func() (name string, ok bool) // one that waits, if any does: the one that would start last
	Say  func(text string)
}

// A NoEligibleNodeError reports that no node of the cluster can run the waiting tasks.
type NoEligibleNodeError struct{ reason string }

func (e *NoEligibleNodeError) Error() string { return e.reason }

// Watch polls the node until ctx is done, and then returns nil. It returns a *NoEligibleNodeError as soon as no node
// can run the tasks.
func (w *IdleWatch) Watch(ctx context.Context) error {
	reported, reportedWait := map[string]bool{}, false
	for pause := IdleCheckDelay; ; pause = min(2*pause, maxIdleCheckInterval) {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
		task, ok := w.Task()
		if !ok {
			continue
		}
		e, err := w.Node.Explain(ctx, task)
		if err != nil || ctx.Err() != nil {
			continue // a notice may be left out
		}
		if e.Hopeless != "" {
			return &NoEligibleNodeError{e.Hopeless}
		}
		if e.NotBegun != "" && !reportedWait {
			reportedWait = true
			w.Say("nothing has started yet: " + render.Sanitize(e.NotBegun))
		}
		for _, u := range e.Unable {
			if !reported[u.Hint] {
				reported[u.Hint] = true
				w.Say(u.String())
			}
		}
	}
}

// InBackground calls f in a new goroutine. Calling end cancels the context of f and waits for f to return.
func InBackground(parent context.Context, f func(context.Context)) (end func()) {
	ctx, cancel := context.WithCancel(parent)
	var runs sync.WaitGroup
	runs.Go(func() { f(ctx) })
	return func() {
		cancel()
		runs.Wait()
	}
}
