//go:build system

package stealbench

import (
	"bytes"
	"context"
	cryptorand "crypto/rand"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/filchsched/filch/node"
)

// A job is one instance of a workload.
type job struct {
	work, span time.Duration // all computation, and its critical path
	bytes      int           // the input that begins on the first node and must travel in proportion to the work
	run        func(ctx context.Context, home *node.Node) error
}

// A workload makes a job of about seven seconds for a number of cores.
type workload func(cores int) job

var workloads = map[string]workload{
	"search": defineSearch(), "uts": defineUTS(), "sort": defineSort(), "loop": defineLoop(),
	"blocking": defineBlocking(), "bigmap": defineBigmap(), "kmeans": defineKmeans(),
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	cryptorand.Read(b)
	return b
}

func expect[T comparable](got, want T, err error) error {
	if err == nil && got != want {
		err = fmt.Errorf("the result is %v, and should be %v", got, want)
	}
	return err
}

// defineSearch defines the testbed's search: an unbalanced tree with a call of 20 ms and 64 KiB for each position.
func defineSearch() workload {
	const step = 20 * time.Millisecond
	type subtree struct {
		First, End int
		State      []byte
	}
	split := func(t subtree) (parts []subtree) {
		sizes := rand.New(rand.NewPCG(uint64(t.First), 0))
		for first := t.First + 1; first < t.End; {
			end := t.End
			if len(parts) < 2 {
				end = first + 1 + sizes.IntN(t.End-first)
			}
			parts, first = append(parts, subtree{first, end, t.State}), end
		}
		return parts
	}
	search := node.DefineSelf("search", func(ctx context.Context, self node.Func[subtree, []int], t subtree) ([]int, error) {
		compute(ctx, step)
		var children []*node.Future[[]int]
		for _, part := range split(t) {
			children = append(children, self.Go(ctx, nil, part))
		}
		visited := []int{t.First}
		for i := len(children) - 1; i >= 0; i-- {
			found, err := children[i].Wait(ctx)
			if err != nil {
				return nil, err
			}
			visited = append(visited, found...)
		}
		return visited, nil
	})
	var span func(subtree) time.Duration
	span = func(t subtree) (longest time.Duration) {
		for _, part := range split(t) {
			longest = max(longest, span(part))
		}
		return step + longest
	}
	return func(cores int) job {
		root := subtree{0, 3000 * cores / 9, randomBytes(64 << 10)}
		return job{work: time.Duration(root.End) * step, span: span(root), run: func(ctx context.Context, home *node.Node) error {
			visited, err := search.Call(ctx, home, root)
			return expect(len(visited), root.End, err)
		}}
	}
}

// defineUTS defines a workload that counts a geometric tree as in Unbalanced Tree Search. Arguments are tiny, and children are made with MapSlice.
func defineUTS() workload {
	const step = 20 * time.Millisecond
	type vertex struct {
		Seed   uint64
		Levels int
	}
	children := func(v vertex) (all []vertex) {
		r := rand.New(rand.NewPCG(v.Seed, 1))
		for n := int(math.Log(1-r.Float64()) / math.Log(0.75)); n > 0 && v.Levels > 0; n-- { // three on average
			all = append(all, vertex{r.Uint64(), v.Levels - 1})
		}
		return all
	}
	uts := node.DefineSelf("uts", func(ctx context.Context, self node.Func[vertex, int], v vertex) (int, error) {
		compute(ctx, step)
		counts, err := self.MapSlice(ctx, nil, children(v))
		sum := 1
		for _, n := range counts {
			sum += n
		}
		return sum, err
	})
	var count func(vertex) int
	count = func(v vertex) int {
		sum := 1
		for _, c := range children(v) {
			sum += count(c)
		}
		return sum
	}
	return func(cores int) job {
		wanted := 350 * cores
		root, size := vertex{0, int(math.Log(float64(wanted)) / math.Log(3))}, 0
		for size < wanted*95/100 || size > wanted*105/100 {
			root.Seed++
			size = count(root)
		}
		return job{work: time.Duration(size) * step, span: time.Duration(root.Levels+1) * step, run: func(ctx context.Context, home *node.Node) error {
			got, err := uts.Call(ctx, home, root)
			return expect(got, size, err)
		}}
	}
}

// defineSort defines a workload that has the calls and the traffic of a merge sort of 8 MiB with an expensive key: halves go down, and come back at the same
// size. It only reverses the data, which is quicker to simulate.
func defineSort() workload {
	const size, mergePerByte = 8 << 20, 4 * time.Nanosecond
	type part struct {
		Data   []byte
		Levels int
		Leaf   time.Duration
	}
	sort := node.DefineSelf("sort", func(ctx context.Context, self node.Func[part, []byte], p part) ([]byte, error) {
		if p.Levels == 0 {
			compute(ctx, p.Leaf)
			out := slices.Clone(p.Data)
			slices.Reverse(out)
			return out, nil
		}
		half := len(p.Data) / 2
		left := self.Go(ctx, nil, part{p.Data[:half], p.Levels - 1, p.Leaf})
		b, err := self.Call(ctx, nil, part{p.Data[half:], p.Levels - 1, p.Leaf})
		if err != nil {
			return nil, err
		}
		a, err := left.Wait(ctx)
		if err != nil {
			return nil, err
		}
		compute(ctx, time.Duration(len(p.Data))*mergePerByte)
		return slices.Concat(b, a), nil
	})
	return func(cores int) job {
		root := part{Data: randomBytes(size)}
		for 1<<root.Levels < 100*cores {
			root.Levels++
		}
		root.Leaf = 7 * time.Second * time.Duration(cores) >> root.Levels
		work := root.Leaf<<root.Levels + time.Duration(root.Levels)*size*mergePerByte
		return job{work: work, span: root.Leaf + 2*size*mergePerByte, bytes: size, run: func(ctx context.Context, home *node.Node) error {
			got, err := sort.Call(ctx, home, root)
			slices.Reverse(got)
			return expect(bytes.Equal(got, root.Data), true, err)
		}}
	}
}

// defineBlocking defines a workload that has calls that wait for a server inside node.Blocking, and then compute. Nine calls at once fill a core.
func defineBlocking() workload {
	const wait, each = 200 * time.Millisecond, 25 * time.Millisecond
	query := node.Define("blocking", func(ctx context.Context, _ int) (int, error) {
		node.Blocking(ctx, func() { time.Sleep(wait) })
		compute(ctx, each)
		return 1, nil
	})
	return func(cores int) job {
		calls := 280 * cores
		return job{work: time.Duration(calls) * each, span: wait + each, run: func(ctx context.Context, home *node.Node) error {
			ones, err := query.MapSlice(ctx, home, make([]int, calls))
			sum := 0
			for _, n := range ones {
				sum += n
			}
			return expect(sum, calls, err)
		}}
	}
}

// defineBigmap defines the testbed's bag as a MapSlice: calls of 250 ms, each with an argument of 256 KiB.
func defineBigmap() workload {
	const each, size = 250 * time.Millisecond, 256 << 10
	first := node.Define("bigmap", func(ctx context.Context, data []byte) (byte, error) {
		compute(ctx, each)
		return data[0], nil
	})
	return func(cores int) job {
		inputs := make([][]byte, 240*cores/9)
		pool := randomBytes(size + len(inputs))
		for i := range inputs {
			inputs[i] = pool[i : i+size]
		}
		return job{work: time.Duration(len(inputs)) * each, span: each, bytes: len(inputs) * size, run: func(ctx context.Context, home *node.Node) error {
			got, err := first.MapSlice(ctx, home, inputs)
			return expect(string(got) == string(pool[:len(inputs)]), true, err)
		}}
	}
}

// defineKmeans defines a workload that makes ten passes over the same 18 MiB, with a barrier after each. There are eight shards for each core. They are
// Files, as the manual advises, so each needs to travel only once.
func defineKmeans() workload {
	const passes, each, size = 10, 100 * time.Millisecond, 18 << 20
	type task struct {
		Shard   node.File
		Centres []byte
	}
	assign := node.Define("kmeans", func(ctx context.Context, t task) (int64, error) {
		f, err := t.Shard.Open(ctx)
		if err != nil {
			return 0, err
		}
		defer f.Close()
		compute(ctx, each)
		return f.Size(), nil
	})
	return func(cores int) job {
		shards := 8 * cores
		return job{work: time.Duration(passes*shards) * each, span: passes * each, bytes: size, run: func(ctx context.Context, home *node.Node) error {
			tasks := make([]task, shards)
			for i := range tasks {
				f, err := home.NewFile("shard", bytes.NewReader(randomBytes(size/shards)))
				if err != nil {
					return err
				}
				defer f.Release()
				tasks[i] = task{f, randomBytes(256)}
			}
			for range passes {
				sizes, err := assign.MapSlice(ctx, home, tasks)
				sum := 0
				for _, n := range sizes {
					sum += int(n)
				}
				if err := expect(sum, size/shards*shards, err); err != nil {
					return err
				}
			}
			return nil
		}}
	}
}

// defineLoop defines a workload in which one call spawns all others, so that only one node has children to give away.
func defineLoop() workload {
	const each = 20 * time.Millisecond
	leaf := node.Define("loop.leaf", func(ctx context.Context, _ int) (int, error) {
		compute(ctx, each)
		return 1, nil
	})
	loop := node.Define("loop", func(ctx context.Context, calls int) (int, error) {
		ones, err := leaf.MapSlice(ctx, nil, make([]int, calls))
		return len(ones), err
	})
	return func(cores int) job {
		calls := 350 * cores
		return job{work: time.Duration(calls) * each, span: each, run: func(ctx context.Context, home *node.Node) error {
			got, err := loop.Call(ctx, home, calls)
			return expect(got, calls, err)
		}}
	}
}
