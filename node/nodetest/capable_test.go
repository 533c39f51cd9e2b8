package nodetest_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

// TestWhatNobodyCanRunIsRefusedWithWhy: labels that no node has, more memory than there is, names that exclude each
// other.
func TestWhatNobodyCanRunIsRefusedWithWhy(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 2)
	for says, o := range map[string][]node.CallOption{
		"lack the label gpu=yes":             {node.Require("gpu=yes")},
		"less memory":                        {node.Memory(1 << 60)},
		"fewer cores":                        {node.Cores(1000)},
		"excluded by the At or Zones option": {node.At(c.Node(1).ID()), node.Local()},
	} {
		if _, err := square.Call(t.Context(), c.Node(0), 1, o...); !errors.Is(err, node.ErrNoCapableNode) || !strings.Contains(err.Error(), says) {
			t.Errorf("%q: %v", says, err)
		}
		if _, err := square.MapSlice(t.Context(), c.Node(0), []int{1}, o...); !errors.Is(err, node.ErrNoCapableNode) {
			t.Errorf("%q: %v", says, err)
		}
	}
}

// TestAFunctionThatAPeerDoesNotKnow is refused with the peer's name and the function's, as soon as the peer has told what it
// knows.
func TestAFunctionThatAPeerDoesNotKnow(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 2, func(i int, c *node.Config) {
		if i == 0 { // the others do not have it
			c.Functions = map[string]node.Function{"only-here": func(_ context.Context, b []byte) ([]byte, error) { return b, nil }}
		}
	})
	there := c.Node(1).ID()
	// That it runs something for us shows that its offer is here.
	if _, err := place.Call(t.Context(), c.Node(0), struct{}{}, node.At(there)); err != nil {
		t.Fatal(err)
	}
	var e *node.TaskError
	_, err := c.Node(0).Calls(t.Context(), node.CallOptions{Function: "only-here", Common: node.Common{Where: node.Where{On: []string{there}}}})
	if !errors.As(err, &e) || !errors.Is(err, node.ErrUnknownFunction) || !errors.Is(err, node.ErrNoCapableNode) || e.Node != there || e.Function != "only-here" {
		t.Errorf("%v", err)
	}
}

// TestACallFailsWhenItsNodeIsGone, as soon as the cluster knows that.
func TestACallFailsWhenItsNodeIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.Start(t, 2)
		gone := c.Node(1).ID()
		one := waits.Go(t.Context(), c.Node(0), time.Hour, node.At(gone))
		many := make(chan error, 1)
		go func() {
			_, err := waits.MapSlice(t.Context(), c.Node(0), []time.Duration{time.Hour}, node.At(gone))
			many <- err
		}()
		time.Sleep(time.Second)
		c.Kill(1)
		for m := range c.Node(0).Watch(t.Context()) {
			if m.Node != nil && m.Node.ID == gone && m.Node.State == "failed" {
				break
			}
		}
		failed := time.Now()
		for _, err := range []error{<-many, func() error { _, err := one.Wait(t.Context()); return err }()} {
			if after := time.Since(failed); !errors.Is(err, node.ErrNoCapableNode) || after > time.Second {
				t.Errorf("after %v: %v", after, err)
			}
		}
	})
}

// TestADecisionEndsWithItsTarget: calls that follow it run elsewhere then, each once, and none waits for the target
// to come back.
func TestADecisionEndsWithItsTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.Start(t, 3)
		n := c.Node(0)
		d, err := waits.Decide(t.Context(), n, 0, node.At(c.Node(1).ID()))
		if err != nil || d.Target != c.Node(1).ID() {
			t.Fatalf("%+v, %v", d, err)
		}
		in := []time.Duration{time.Minute, time.Minute}
		one := waits.Go(t.Context(), n, in[0], node.Follow(d))
		bound := waits.Go(t.Context(), n, in[0], node.Follow(d), node.Avoid(n.ID()))
		many := make(chan []string, 1)
		go func() {
			all, err := waits.MapSlice(t.Context(), n, in, node.Follow(d))
			if err != nil {
				t.Errorf("MapSlice: %v", err)
			}
			many <- all
		}()
		time.Sleep(time.Second)
		killed := time.Now()
		c.Kill(1)
		late := waits.Go(t.Context(), n, 0, node.Follow(d)) // nothing is known yet
		for name, f := range map[string]*node.Future[string]{"one": one, "bound": bound, "late": late} {
			at, err := f.Wait(t.Context())
			if err != nil || at == d.Target || name == "bound" && at == n.ID() {
				t.Errorf("%s: at %q, %v", name, at, err)
			}
		}
		for _, at := range <-many {
			if at == "" || at == d.Target {
				t.Errorf("MapSlice: at %q", at)
			}
		}
		if after := time.Since(killed); after > 4*time.Minute {
			t.Errorf("after %v", after)
		}
	})
}
