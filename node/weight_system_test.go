//go:build system

package node

import (
	"context"
	"slices"
	"testing"
)

// pair has two calls that end only when both run: one of them at a peer, where a node has one worker.
var pair = make(chan struct{})

// weightOf returns the weight that it has where it runs.
var weightOf = Define("test/weight", func(ctx context.Context, pairs bool) (int, error) {
	if pairs {
		select {
		case pair <- struct{}{}:
		case <-pair:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
	return attemptOf(ctx).nice(), nil
})

// weights calls children without options, with some, and with a weight of their own.
var weights = Define("test/weights", func(ctx context.Context, peer string) (all []int, err error) {
	children := []*Future[int]{weightOf.Go(ctx, nil, true), weightOf.Go(ctx, nil, true), weightOf.Go(ctx, nil, false, At(peer)), weightOf.Go(ctx, nil, false, At(peer), Weight(0))}
	for _, f := range children {
		w, err := f.Wait(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, w)
	}
	return all, nil
})

// TestChildrenHaveTheWeightOfTheirParent, also those that leave the node.
func TestChildrenHaveTheWeightOfTheirParent(t *testing.T) {
	t.Parallel()
	nodes := cluster(t, Config{Workers: 1}, Config{Workers: 1})
	got, err := weights.Call(t.Context(), nodes[0], "n1", Weight(7), Local())
	if err != nil {
		t.Fatal(err)
	}
	if want := []int{7, 7, 7, 0}; !slices.Equal(got, want) {
		t.Errorf("children have weights %v, want %v", got, want)
	}
}
