//go:build system

package stealbench

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/node"
)

// The tests of this file replace atLeaf, so they do not run in parallel.
var atLeaf func(ctx context.Context, number int)

var leaf = node.Define("test.leaf", func(ctx context.Context, number int) (int, error) {
	atLeaf(ctx, number)
	return 1, nil
})

// leaves is the argument of tree: the leaves from First to End-1, and their data.
type leaves struct {
	First, End int
	Data       []byte
}

// tree halves its argument until it reaches a leaf, and returns the number of leaves. It visits the last leaf first.
var tree = node.DefineSelf("test.tree", func(ctx context.Context, self node.Func[leaves, int], l leaves) (int, error) {
	if l.End-l.First == 1 {
		atLeaf(ctx, l.First)
		return 1, nil
	}
	middle, half := (l.First+l.End)/2, len(l.Data)/2
	left := self.Go(ctx, nil, leaves{l.First, middle, l.Data[:half]})
	right, err := self.Call(ctx, nil, leaves{middle, l.End, l.Data[half:]})
	if err != nil {
		return 0, err
	}
	count, err := left.Wait(ctx)
	return count + right, err
})

var loopOfLeaves = node.Define("test.loop", func(ctx context.Context, count int) ([]int, error) {
	return leaf.MapSlice(ctx, nil, make([]int, count))
})

func treeJob(root leaves, work time.Duration) job {
	return job{work: work, run: func(ctx context.Context, home *node.Node) error {
		got, err := tree.Call(ctx, home, root)
		return expect(got, root.End, err)
	}}
}

// TestBlockedCallsHoldNoCore starts calls on one core that all wait for each other.
func TestBlockedCallsHoldNoCore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const calls = 200
		c := startCluster(t, shape{1, 1}, linkSets["lan"], labelled)
		var waiting atomic.Int32
		allWait := make(chan struct{})
		atLeaf = func(ctx context.Context, _ int) {
			if waiting.Add(1) == calls {
				close(allWait)
			}
			node.Blocking(ctx, func() {
				select {
				case <-allWait:
				case <-ctx.Done():
				}
			})
		}
		if _, err := leaf.MapSlice(limited(t), c.nodes[0], make([]int, calls)); err != nil {
			t.Errorf("only %d of %d calls were blocked at once: %v", waiting.Load(), calls, err)
		}
	})
}

// TestAShortWaitDoesNotLetOneNodeStartAllCalls matters because a call that has started cannot move.
func TestAShortWaitDoesNotLetOneNodeStartAllCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const calls = 30
		c := startCluster(t, shape{3, 1}, linkSets["lan"], labelled)
		var started atomic.Int32
		atLeaf = func(ctx context.Context, _ int) {
			started.Add(1)
			node.Blocking(ctx, func() { time.Sleep(5 * time.Millisecond) })
			compute(ctx, time.Second)
		}
		time.AfterFunc(time.Second/2, func() {
			if n := started.Load(); n > calls/2 {
				t.Errorf("three cores have started %d of %d calls at once", n, calls)
			}
		})
		if _, err := leaf.MapSlice(limited(t), c.nodes[0], make([]int, calls)); err != nil {
			t.Fatal(err)
		}
	})
}

// chain computes a number of steps one after the other, each as a child.
var chain = node.Define("test.chain", func(ctx context.Context, steps int) (int, error) {
	for range steps {
		if _, err := leaf.Call(ctx, nil, -1); err != nil {
			return 0, err
		}
	}
	return steps, nil
})

// TestASubtreeIsNotRepeated gives a peer a subtree that takes far longer than all others, while the other nodes are idle.
func TestASubtreeIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count, steps, each = 32, 300, 100 * time.Millisecond
		c := startCluster(t, shape{3, 1}, linkSets["lan"], labelled)
		var chains atomic.Int32
		atLeaf = func(ctx context.Context, number int) {
			compute(ctx, each)
			if number == count/2-1 { // the first leaf of the first thief
				chains.Add(1)
				_, _ = chain.Call(ctx, nil, steps) // only a second attempt would be cancelled
			}
		}
		for range 2 {
			r := c.run(t, treeJob(leaves{End: count}, (count+steps)*each))
			if n := chains.Swap(0); n != 1 || r.repeated != 0 {
				t.Errorf("the long subtree ran %d times, and %.0f %% of the work was repeated", n, 100*r.repeated)
			}
		}
	})
}

// wrapper makes one inner call with an option, which puts that call into the job table of the wrapper's node.
var wrapper = node.Define("test.wrapper", func(ctx context.Context, number int) (int, error) {
	return leaf.Call(ctx, nil, number, node.Retries(1))
})

// TestALeafThatHangsOnALivePeerIsRepeated covers leaves that were stolen by themselves, that lie inside a stolen subtree, and
// that a peer has started from its own job table.
func TestALeafThatHangsOnALivePeerIsRepeated(t *testing.T) {
	wrappers := job{run: func(ctx context.Context, home *node.Node) error {
		_, err := wrapper.MapSlice(ctx, home, make([]int, 64))
		return err
	}}
	for k, test := range []struct {
		nodes   int
		job     job
		hanging int32 // which of the leaves that start on peers hangs
	}{
		{2, treeJob(leaves{End: 2}, 0), 1},
		{2, treeJob(leaves{End: 64}, 0), 1},
		{4, treeJob(leaves{End: 64}, 0), 7},
		{4, treeJob(leaves{End: 64}, 0), 25},
		{3, wrappers, 7},
		{3, wrappers, 13},
	} {
		t.Run(fmt.Sprint(k), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, shape{test.nodes, 1}, linkSets["lan"], labelled)
				var onPeers atomic.Int32
				atLeaf = func(ctx context.Context, _ int) {
					if node.Here(ctx) != c.nodes[0] && onPeers.Add(1) == test.hanging {
						<-t.Context().Done()
					}
					compute(ctx, 100*time.Millisecond)
				}
				c.run(t, test.job)
				if onPeers.Load() < test.hanging {
					t.Errorf("no leaf has hung, because only %d started on peers", onPeers.Load())
				}
			})
		})
	}
}

// TestCallsThatBeginWithAWaitSpread covers a flat job and a recursion. One node could start all calls during the first wait.
func TestCallsThatBeginWithAWaitSpread(t *testing.T) {
	const calls = 32
	flatJob := job{run: func(ctx context.Context, home *node.Node) error {
		_, err := leaf.MapSlice(ctx, home, make([]int, calls))
		return err
	}}
	for _, j := range []job{flatJob, treeJob(leaves{End: calls}, 0)} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, shape{3, 1}, linkSets["lan"], labelled)
			var atHome atomic.Int32
			atLeaf = func(ctx context.Context, _ int) {
				if node.Here(ctx) == c.nodes[0] {
					atHome.Add(1)
				}
				node.Blocking(ctx, func() { time.Sleep(500 * time.Millisecond) })
				compute(ctx, 100*time.Millisecond)
			}
			time.AfterFunc(400*time.Millisecond, func() {
				if n := atHome.Load(); n > calls*3/4 {
					t.Errorf("the home node has started %d of %d calls", n, calls)
				}
			})
			c.run(t, j)
		})
	}
}

// TestTheChildrenOfOneLoopReachEveryNode has more nodes than have a lifeline to the loop's node.
func TestTheChildrenOfOneLoopReachEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes = 7
		c := startCluster(t, shape{nodes, 1}, linkSets["lan"], flat)
		atLeaf = func(ctx context.Context, _ int) { compute(ctx, 5*time.Second) }
		if _, err := loopOfLeaves.Call(limited(t), c.nodes[0], 3*nodes); err != nil {
			t.Fatal(err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if len(c.busy) != nodes {
			t.Errorf("only %d of %d nodes got a child", len(c.busy), nodes)
		}
	})
}

// nest calls itself until its argument is 0. It then spawns the leaf with its original argument, and computes for a while.
var nest = node.DefineSelf("test.nest", func(ctx context.Context, self node.Func[[2]int, int], depths [2]int) (int, error) {
	if left := depths[0]; left > 0 {
		return self.Call(ctx, nil, [2]int{left - 1, depths[1]})
	}
	compute(ctx, time.Second) // until all workers are busy
	child := leaf.Go(ctx, nil, depths[1])
	compute(ctx, 30*time.Second)
	return child.Wait(ctx)
})

// TestAThiefGetsTheShallowestChild has children at four depths in the deques of one node, when a peer's core becomes free.
func TestAThiefGetsTheShallowestChild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, shape{2, 4}, linkSets["lan"], labelled)
		var mu sync.Mutex
		var order []int
		atLeaf = func(ctx context.Context, number int) {
			if number < 0 {
				compute(ctx, time.Duration(-number)*time.Second)
				return
			}
			mu.Lock()
			order = append(order, number)
			mu.Unlock()
			compute(ctx, time.Second)
		}
		var calls []*node.Future[int]
		for _, seconds := range []int{5, 30, 30, 30} {
			calls = append(calls, leaf.Go(limited(t), c.nodes[1], -seconds, node.Local()))
		}
		if _, err := nest.MapSlice(limited(t), c.nodes[0], [][2]int{{6, 6}, {2, 2}, {8, 8}, {4, 4}}, node.Local()); err != nil {
			t.Fatal(err)
		}
		for _, call := range calls {
			if _, err := call.Wait(limited(t)); err != nil {
				t.Fatal(err)
			}
		}
		if !slices.Equal(order, []int{2, 4, 6, 8}) {
			t.Errorf("the thief got the children at the depths %v", order)
		}
	})
}

// TestLargeArgumentsOfLittleWorkStayBehindANarrowLink runs a job that one node finishes before half of its data could cross.
func TestLargeArgumentsOfLittleWorkStayBehindANarrowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count, each = 64, 5 * time.Millisecond
		narrow := linkSets["wan"][acrossZones]
		c := startCluster(t, shape{2, 1}, [3]link{narrow, narrow, narrow}, unlabelled)
		atLeaf = func(ctx context.Context, _ int) { compute(ctx, each) }
		before := c.net.traffic()[inRack]
		c.run(t, treeJob(leaves{End: count, Data: randomBytes(8 << 20)}, count*each))
		if sent := c.net.traffic()[inRack] - before; sent > 1<<20 {
			t.Errorf("%d bytes have crossed the link", sent)
		}
	})
}

// TestEveryNodeGetsItsShareOfCallsThatWaitFirst has more nodes than have a lifeline to the home node. All calls start
// during the first wait, and cannot move afterwards.
func TestEveryNodeGetsItsShareOfCallsThatWaitFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes, share = 9, 10
		c := startCluster(t, shape{nodes, 1}, linkSets["lan"], labelled)
		var started [nodes]atomic.Int32
		atLeaf = func(ctx context.Context, _ int) {
			started[slices.Index(c.nodes, node.Here(ctx))].Add(1)
			node.Blocking(ctx, func() { time.Sleep(time.Second) })
		}
		if _, err := leaf.MapSlice(limited(t), c.nodes[0], make([]int, nodes*share)); err != nil {
			t.Fatal(err)
		}
		for k := range started {
			if n := started[k].Load(); n < share/2 {
				t.Errorf("node %d has started %d calls, and its share is %d", k, n, share)
			}
		}
	})
}
