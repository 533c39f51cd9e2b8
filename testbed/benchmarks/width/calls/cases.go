package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"hash/crc32"
	"io"
	"iter"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"

	"github.com/filchsched/filch/exec/fork"
	"github.com/filchsched/filch/node"
)

const peerName = "peer"

// A benchmarkCase computes one checksum from random values, with filch and with plain goroutines.
type benchmarkCase struct {
	filch     func(ctx context.Context, n *node.Node, values []uint64) (uint64, error)
	baseline  func(values []uint64) (uint64, error)
	noCluster bool // filch gets a nil node
}

var cases = map[string]benchmarkCase{
	"map":            {filch: mapOnPeer, baseline: goroutineForEach},
	"map-slices":     {filch: mapSlicesOnPeer, baseline: slicesOverPipe},
	"callers":        {filch: callAtOnce, baseline: goroutineForEach},
	"chain":          {filch: chainOnPeer, baseline: chainOfGoroutines},
	"deep-recursion": {filch: recurseDeeply, baseline: chainOfGoroutines},
	"wide-recursion": {filch: recurseWidely, baseline: treeOfGoroutines},
	"fork":           {filch: forkTree, baseline: treeOfGoroutines, noCluster: true},
	"queue":          {filch: queueToPeer, baseline: queueInFile},
	"file":           {filch: sendFile, baseline: copyFile},
}

// mix is the work of one call. It takes a few nanoseconds, so the rows measure only overhead.
func mix(x uint64) uint64 { return (x^x>>31)*0x9e3779b97f4a7c15 + 1 }

var mixCall = node.Define("mix", func(_ context.Context, x uint64) (uint64, error) { return mix(x), nil })

// ordered returns a checksum that depends on the order of the results.
func ordered(results []uint64) (checksum uint64) {
	for _, result := range results {
		checksum = mix(checksum + result)
	}
	return checksum
}

func mapOnPeer(ctx context.Context, n *node.Node, values []uint64) (uint64, error) {
	results, err := mixCall.MapSlice(ctx, n, values, node.At(peerName))
	return ordered(results), err
}

// sliceLength is the number of elements in each argument of mapSlicesOnPeer.
const sliceLength = 10_000

var orderedCall = node.Define("ordered", func(_ context.Context, slice []uint64) (uint64, error) { return ordered(slice), nil })

// slicesOf yields a large slice for each value. It reuses one buffer, as a reader of a stream would.
func slicesOf(values []uint64) iter.Seq[[]uint64] {
	return func(yield func([]uint64) bool) {
		slice := make([]uint64, sliceLength)
		for _, value := range values {
			for i := range slice {
				slice[i] = mix(value + uint64(i))
			}
			if !yield(slice) {
				return
			}
		}
	}
}

func mapSlicesOnPeer(ctx context.Context, n *node.Node, values []uint64) (uint64, error) {
	var results []uint64
	for outcome := range orderedCall.Map(ctx, n, slicesOf(values), node.At(peerName)) {
		if outcome.Err != nil {
			return 0, outcome.Err
		}
		results = append(results, outcome.Value)
	}
	return ordered(results), nil
}

// slicesOverPipe sends each slice to another goroutine, encoded with gob.
func slicesOverPipe(values []uint64) (uint64, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return 0, err
	}
	defer reader.Close()
	go func() {
		defer writer.Close() // the reader then fails if slices are missing
		encoder := gob.NewEncoder(writer)
		for slice := range slicesOf(values) {
			if encoder.Encode(slice) != nil {
				return
			}
		}
	}()
	decoder, results := gob.NewDecoder(reader), make([]uint64, len(values))
	for i := range results {
		var slice []uint64
		if err := decoder.Decode(&slice); err != nil {
			return 0, err
		}
		results[i] = ordered(slice)
	}
	return ordered(results), nil
}

func callAtOnce(ctx context.Context, n *node.Node, values []uint64) (uint64, error) {
	results, failures := make([]uint64, len(values)), make([]error, len(values))
	var callers sync.WaitGroup
	for i, value := range values {
		callers.Go(func() { results[i], failures[i] = mixCall.Call(ctx, n, value, node.At(peerName)) })
	}
	callers.Wait()
	return ordered(results), errors.Join(failures...)
}

func goroutineForEach(values []uint64) (uint64, error) {
	results := make([]uint64, len(values))
	var callers sync.WaitGroup
	for i, value := range values {
		callers.Go(func() { results[i] = mix(value) })
	}
	callers.Wait()
	return ordered(results), nil
}

func chainOnPeer(ctx context.Context, n *node.Node, values []uint64) (uint64, error) {
	state := node.Ready(values[0])
	for range values {
		state = mixCall.After(ctx, n, state, node.At(peerName))
	}
	return state.Wait(ctx)
}

// A Descent asks for Value to be mixed Depth times.
type Descent struct {
	Value uint64
	Depth int
}

var descend = node.DefineSelf("descend", func(ctx context.Context, self node.Func[Descent, uint64], d Descent) (uint64, error) {
	if d.Depth == 0 {
		return d.Value, nil
	}
	return self.Go(ctx, nil, Descent{mix(d.Value), d.Depth - 1}).Wait(ctx)
})

func recurseDeeply(ctx context.Context, n *node.Node, values []uint64) (uint64, error) {
	return descend.Call(ctx, n, Descent{values[0], len(values)})
}

func chainOfGoroutines(values []uint64) (uint64, error) {
	state := make(chan uint64, 1)
	state <- values[0]
	for range values {
		previous, next := state, make(chan uint64, 1)
		go func() { next <- mix(<-previous) }()
		state = next
	}
	return <-state, nil
}

// A Tree is a binary tree of calls, whose shape depends on Seed.
type Tree struct {
	Seed   uint64
	Leaves int
}

// newTree returns a tree with a hundred leaves for each value, so that drawing the values costs little beside it.
func newTree(values []uint64) Tree { return Tree{values[0], 100 * len(values)} }

func (t Tree) split() (left, right Tree) {
	leaves := 1 + int(t.Seed>>8%uint64(t.Leaves-1))
	return Tree{mix(t.Seed), leaves}, Tree{mix(t.Seed + 1), t.Leaves - leaves}
}

var sumTree = node.DefineSelf("sum-tree", func(ctx context.Context, self node.Func[Tree, uint64], t Tree) (uint64, error) {
	if t.Leaves == 1 {
		return t.Seed, nil
	}
	left, right := t.split()
	sums, err := self.MapSlice(ctx, nil, []Tree{left, right})
	if err != nil {
		return 0, err
	}
	return sums[0] + sums[1], nil
})

func recurseWidely(ctx context.Context, n *node.Node, values []uint64) (uint64, error) {
	return sumTree.Call(ctx, n, newTree(values))
}

func forkTree(ctx context.Context, _ *node.Node, values []uint64) (uint64, error) {
	var forked *fork.Func[Tree, uint64]
	var sum func(*fork.Task, Tree) uint64
	sum = func(task *fork.Task, t Tree) uint64 {
		if t.Leaves == 1 {
			return t.Seed
		}
		left, right := t.split()
		child := forked.Spawn(task, left)
		return sum(task, right) + child.Join(task)
	}
	forked = fork.Define(sum)
	return fork.Run(ctx, forked, newTree(values))
}

// treeOfGoroutines uses plain recursion for small subtrees, as a program without filch would.
func treeOfGoroutines(values []uint64) (uint64, error) {
	const cutoff = 1000
	var sum func(Tree) uint64
	sum = func(t Tree) uint64 {
		if t.Leaves == 1 {
			return t.Seed
		}
		left, right := t.split()
		if t.Leaves < cutoff {
			return sum(left) + sum(right)
		}
		child := make(chan uint64, 1)
		go func() { child <- sum(left) }()
		return sum(right) + <-child
	}
	return sum(newTree(values)), nil
}

// stored is the checksum of the values that the peer has taken from the queue.
var stored atomic.Uint64

var (
	store = node.Define("store", func(_ context.Context, x uint64) (bool, error) {
		stored.Store(mix(stored.Load() + x))
		return true, nil
	}, node.Version(1))
	readStored = node.Define("read-stored", func(context.Context, bool) (uint64, error) { return stored.Load(), nil })
)

func queueToPeer(ctx context.Context, n *node.Node, values []uint64) (uint64, error) {
	queue, err := store.Queue(n, "values", node.At(peerName))
	if err != nil {
		return 0, err
	}
	for _, value := range values {
		if _, err := queue.Put(ctx, value); err != nil {
			return 0, err
		}
	}
	if err := queue.Flush(ctx); err != nil {
		return 0, err
	}
	return readStored.Call(ctx, n, true, node.At(peerName))
}

// queueInFile appends each value to a file, syncs it, and then reads the values back.
func queueInFile(values []uint64) (uint64, error) {
	file, err := os.CreateTemp("/run", "queue")
	if err != nil {
		return 0, err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	for _, value := range values {
		if err := errors.Join(binary.Write(file, binary.LittleEndian, value), file.Sync()); err != nil {
			return 0, err
		}
	}
	read := make([]uint64, len(values))
	err = binary.Read(bufio.NewReader(io.NewSectionReader(file, 0, int64(8*len(read)))), binary.LittleEndian, read)
	return ordered(read), err
}

// contents returns a kilobyte of random data for each value.
func contents(values []uint64) io.Reader {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], values[0])
	return io.LimitReader(rand.NewChaCha8(seed), 1000*int64(len(values)))
}

func checksumOf(r io.Reader) (uint64, error) {
	hash := crc32.NewIEEE()
	_, err := io.Copy(hash, r)
	return uint64(hash.Sum32()), err
}

var checkFile = node.Define("check-file", func(ctx context.Context, file node.File) (uint64, error) {
	reader, err := file.Open(ctx)
	if err != nil {
		return 0, err
	}
	defer reader.Close()
	return checksumOf(reader)
})

func sendFile(ctx context.Context, n *node.Node, values []uint64) (uint64, error) {
	file, err := n.NewFile("data", contents(values))
	if err != nil {
		return 0, err
	}
	return checkFile.Call(ctx, n, file, node.At(peerName))
}

func copyFile(values []uint64) (uint64, error) {
	file, err := os.CreateTemp("/run", "data")
	if err != nil {
		return 0, err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	size, err := io.Copy(file, contents(values))
	if err != nil {
		return 0, err
	}
	return checksumOf(io.NewSectionReader(file, 0, size))
}
