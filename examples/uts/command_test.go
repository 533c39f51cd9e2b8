//go:build system

package main

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
	"github.com/filchsched/filch/testbed/uts"
)

// TestTheCountIsExactWhenNodesAreKilledAndAdded midway: a node is killed during its first part, and another one joins.
func TestTheCountIsExactWhenNodesAreKilledAndAdded(t *testing.T) {
	c := nodetest.Start(t, 3, nodetest.Unencoded)
	tree, _ := uts.Published("T1")
	if testing.Short() {
		tree.Flags = "-t1 -a3 -d9 -b4 -r19"
		whole, _ := uts.Parse(tree.Flags)
		tree.Count = whole.Search()
	}
	p, _ := uts.ParseParams(tree.Flags)
	victim, begun := c.Node(1).ID(), make(chan struct{})
	once := sync.OnceFunc(func() { close(begun) })
	tell := func(n *node.Node) {
		if n.ID() == victim {
			once()
		}
	}
	began.Store(&tell)
	defer began.Store(nil)
	type result struct {
		Found
		err error
	}
	done := make(chan result, 1)
	go func() {
		f, err := searchAll(t.Context(), c.Node(0), p)
		done <- result{f, err}
	}()
	select {
	case <-begun:
		c.Kill(1)
		c.Add()
	case r := <-done:
		t.Fatalf("the tree was searched before node 1 had a part: %+v", r)
	}
	if r := <-done; r.err != nil || r.Count != tree.Count {
		t.Errorf("%+v, want %+v", r, tree.Count)
	}
}

// TestTheLastLine has the documented format, over nodes with ports.
func TestTheLastLine(t *testing.T) {
	for _, nodes := range []int{1, 2} {
		var out, log strings.Builder
		if err := run(t.Context(), []string{"-t1", "-a3", "-d5", "-b4", "-r19", "-nodes", fmt.Sprint(nodes)}, &out, &log); err != nil {
			t.Fatalf("%v\n%s", err, log.String())
		}
		lines := strings.Split(strings.TrimSuffix(out.String(), "\n"), "\n")
		if last := lines[len(lines)-1]; last != "nodes=3987 depth=5 leaves=3232" {
			t.Errorf("on %d nodes: %q", nodes, last)
		}
	}
}
