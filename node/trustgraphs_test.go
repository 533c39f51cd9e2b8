package node

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/gossip/memnet"
	"github.com/filchsched/filch/node/internal/envelope"
	"github.com/filchsched/filch/node/internal/gate"
	"github.com/filchsched/filch/node/internal/retained"
)

var (
	largeFrame = Define("trust.frame", func(context.Context, []byte) ([]byte, error) { return make([]byte, 2*minRetainedSize), nil })
	// nestedGraph returns the names of the nodes that have run its calls.
	nestedGraph = Define("trust.graph", func(ctx context.Context, calls int) ([]string, error) {
		var names []*Future[string]
		for range calls {
			names = append(names, closedName.After(ctx, nil, Ready(0)))
		}
		return All(names...).Wait(ctx)
	})
)

// withTwoCameras runs a test on the trusted nodes n0 and n1 and the restricted nodes n2 and n3.
func withTwoCameras(t *testing.T, test func(t *testing.T, nodes []*Node)) {
	synctest.Test(t, func(t *testing.T) {
		nodes := inMemory(t, memnet.New(1), 4, func(c *Config) { c.sleepHoldsCores = true })
		oneCluster(t, nodes)
		trust(t, identity.NewOperator(), nodes[:2]...)
		test(t, nodes)
	})
}

// TestARestrictedMemberCannotReplaceItsInput: it learns the input's key from the call that it runs.
func TestARestrictedMemberCannotReplaceItsInput(t *testing.T) {
	withTwoCameras(t, func(t *testing.T, nodes []*Node) {
		home, keeper, camera, key := nodes[0], nodes[1], nodes[2], retainedKey{1}
		for _, n := range []*Node{camera, keeper} {
			retainedExchange(n).Put(key, retained.Result{Size: 2, Home: home.ID(), Encode: func() ([]byte, error) { return []byte(n.Name()), nil }})
		}
		if _, err := largeFrame.d.encodeAnswer(keeper, &envelope.Envelope{ResultKey: key}, camera.ID(), &largeFrame.d.codecs, make([]byte, minRetainedSize)); err != nil {
			t.Fatal(err)
		}
		for _, n := range []*Node{camera, keeper} {
			got, err := retainedExchange(home).FetchShared(t.Context(), t.Context(), retained.Request{Ref: retainedRef{Node: n.ID(), Key: key}})
			if string(got) != n.Name() {
				t.Errorf("trust: the result on %s is %.8q: %v", n.Name(), got, err)
			}
		}
	})
}

func TestGraphsRunOnRestrictedMembers(t *testing.T) {
	withTwoCameras(t, func(t *testing.T, nodes []*Node) {
		ctx, home, start := t.Context(), nodes[0], time.Now()
		first := largeFrame.After(ctx, home, Ready([]byte{}), At("n2"), AllowRestricted())
		if _, err := largeFrame.After(ctx, home, first, At("n3"), AllowRestricted()).Wait(ctx); err != nil || time.Since(start) > time.Second {
			t.Errorf("a result has taken %v from one camera to another: %v", time.Since(start), err)
		}
		if names, err := nestedGraph.Call(ctx, home, 100, Local(), AllowRestricted()); !slices.Contains(names, "n2") {
			t.Errorf("a nested graph has not inherited the consent, and ran on %v: %v", names, err)
		}
		if names, err := nestedGraph.Call(ctx, home, 100, Local()); err != nil || slices.Contains(names, "n2") {
			t.Errorf("trust: a nested graph without consent ran on %v: %v", names, err)
		}
	})
}

func TestCallsThatShareAFetchShareItsFailure(t *testing.T) {
	withTwoCameras(t, func(t *testing.T, nodes []*Node) {
		nodes[1].network.Wire.HandleStreams(gate.WireName("/filch/pieces/1"), func(gossip.Stream) {}) // it never answers
		start := time.Now()
		var calls sync.WaitGroup
		for range 20 {
			calls.Go(func() {
				_, err := retainedExchange(nodes[0]).FetchShared(t.Context(), t.Context(), retained.Request{Ref: retainedRef{Node: nodes[1].ID()}})
				if err == nil || time.Since(start) > 2*time.Minute {
					t.Errorf("a fetch has ended after %v with the error %v", time.Since(start), err)
				}
			})
		}
		calls.Wait()
	})
}
