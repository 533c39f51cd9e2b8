package node_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/filchsched/filch/node"
)

var mirror = node.Define("mirror", func(_ context.Context, pixels []byte) ([]byte, error) {
	mirrored := slices.Clone(pixels)
	slices.Reverse(mirrored)
	return mirrored, nil
})

// A gateway gives each frame a deadline, and drops the frames that no node can process in time.
func ExampleOffload() {
	ctx := context.Background()
	n := single(ctx)
	defer n.Drain(ctx)

	frame, err := mirror.Call(ctx, n, []byte{1, 2, 3}, node.Offload(), node.Timeout(time.Minute))
	switch {
	case errors.Is(err, node.ErrTooLate):
		fmt.Println("the frame was dropped, and has used no core")
	case err != nil:
		fmt.Println(err)
	default:
		fmt.Println(frame)
	}
	// Output: [3 2 1]
}

// A device on a battery accepts ten seconds of delay for each second that its own processor stays idle. Without a peer,
// it still runs the call itself.
func ExampleEnergy() {
	ctx := context.Background()
	n := single(ctx)
	defer n.Drain(ctx)

	report := node.OnPlacement(func(p node.Placement) { fmt.Println("local:", p.Local) })
	fmt.Println(mirror.Call(ctx, n, []byte{1, 2, 3}, node.Offload(), node.Energy(10), report))
	// Output:
	// local: true
	// [3 2 1] <nil>
}

// All combines futures of one type. You can wait for the combination, or pass it to Func.After.
func ExampleAll() {
	ctx := context.Background()
	n := single(ctx)
	defer n.Drain(ctx)

	left := mirror.Go(ctx, n, []byte{1, 2}, node.Offload())
	right := mirror.Go(ctx, n, []byte{3, 4}, node.Offload())
	fmt.Println(node.All(left, right).Wait(ctx))
	// Output: [[2 1] [4 3]] <nil>
}

// Both combines two futures of different types.
func ExampleBoth() {
	ctx := context.Background()
	n := single(ctx)
	defer n.Drain(ctx)

	pair, err := node.Both(node.Ready("front door"), mirror.Go(ctx, n, []byte{1, 2})).Wait(ctx)
	fmt.Println(pair.First, pair.Second, err)
	// Output: front door [2 1] <nil>
}
