//go:build system

package nodetest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

// TestDeadlinesTravel: a call that takes too long ends where it runs, and its caller hears why.
func TestDeadlinesTravel(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 2)
	for _, there := range c.Nodes() {
		_, err := waits.Call(t.Context(), c.Node(0), time.Hour, node.At(there.ID()), node.Timeout(500*time.Millisecond))
		if !errors.Is(err, node.ErrTimedOut) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v", err)
		}
	}
	large := parcel{Data: make([]byte, 16<<20)} // more than an argument may have
	if _, err := echo.Call(t.Context(), c.Node(0), large, node.At(c.Node(1).ID()), node.Timeout(time.Minute)); err == nil || errors.Is(err, context.Canceled) {
		t.Errorf("a call with a time-out that cannot leave: %v", err)
	}
	late, cancel := context.WithDeadline(t.Context(), time.Now().Add(-time.Second))
	defer cancel()
	for name, ask := range map[string]func() error{
		"Call":     func() error { _, err := waits.Call(late, c.Node(0), 0); return err },
		"MapSlice": func() error { _, err := waits.MapSlice(late, c.Node(0), make([]time.Duration, 4)); return err },
	} {
		if err := ask(); !errors.Is(err, node.ErrTimedOut) {
			t.Errorf("%s after the deadline of its context: %v", name, err)
		}
	}
}
