package nodetest_test

import (
	"context"
	"testing"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

// These benchmarks measure what planning costs for calls that have a large input, but do no work.

var (
	makeTable = node.Define("speed.make", func(_ context.Context, size int) ([]byte, error) { return make([]byte, size), nil })
	passTable = node.Define("speed.pass", func(_ context.Context, table []byte) ([]byte, error) { return table, nil })
	readTable = node.Define("speed.read", func(_ context.Context, table []byte) (int, error) { return len(table), nil })
)

func BenchmarkAChainOfLargeResults(b *testing.B) {
	ctx, home := b.Context(), nodetest.Start(b, 3, nodetest.Unencoded).Node(0)
	for b.Loop() {
		table := makeTable.After(ctx, home, node.Ready(128<<10))
		for range 1000 {
			table = passTable.After(ctx, home, table)
		}
		if _, err := table.Wait(ctx); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkCallsThatShareALargeResult(b *testing.B) {
	ctx, home := b.Context(), nodetest.Start(b, 3, nodetest.Unencoded).Node(0)
	for b.Loop() {
		table := makeTable.After(ctx, home, node.Ready(128<<10))
		readers := make([]*node.Future[int], 10_000)
		for i := range readers {
			readers[i] = readTable.After(ctx, home, table)
		}
		if _, err := node.All(readers...).Wait(ctx); err != nil {
			b.Fatal(err)
		}
	}
}
