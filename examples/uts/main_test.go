//go:build system

package main

import (
	"flag"
	"io"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/filchsched/filch/node/nodetest"
	"github.com/filchsched/filch/testbed/steady"
	"github.com/filchsched/filch/testbed/uts"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(steady.Tests(m)) }

func TestFlagsAreTheReferences(t *testing.T) {
	t1, err := uts.ParseParams("T1")
	if err != nil {
		t.Fatal(err)
	}
	for _, args := range []string{"T1", "-t1 -a3 -d10 -b4 -r19", "-t 1 -a 3 -d 10 -b 4 -r 19 -nodes 2", "-nodes 2 T1", "T1 -nodes=2", "-t=1 -a=3 -d=10 -r=19"} {
		if o, err := parse(strings.Fields(args), io.Discard); err != nil || o.tree != t1 {
			t.Errorf("%s: %v, %v", args, o.tree, err)
		}
	}
	for args, says := range map[string]string{"-t9": "-t 9", "T9": "published tree", "T1 -d5": "either", "-x": "not defined", "T1 T3": "either", "-r -1": "-r -1"} {
		if _, err := parse(strings.Fields(args), io.Discard); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", args, err)
		}
	}
}

// long adds T1L, of 102 M nodes, to the tests.
var long = flag.Bool("long", false, "search T1L too")

// trees returns the trees that the tests search; with -short not the published ones.
func trees(t *testing.T) []uts.PublishedTree {
	var all []uts.PublishedTree
	for _, flags := range []string{"-t1 -a3 -d7 -b4 -r19", "-t0 -b200 -q0.12 -m8 -r42", "-t1 -b0"} {
		tree, err := uts.Parse(flags)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, uts.PublishedTree{Name: flags, Flags: flags, Count: tree.Search()})
	}
	if !testing.Short() {
		// TestTheCountIsExactWhenNodesAreKilledAndAdded always searches T1.
		for _, name := range []string{"T1", "T3", "T1L"}[steady.Rounds(1, 0):] {
			if tree, ok := uts.Published(name); ok && (name != "T1L" || *long) {
				all = append(all, tree)
			}
		}
	}
	return all
}

// TestTheCountIsExact on 1, 2 and 4 nodes.
func TestTheCountIsExact(t *testing.T) {
	for _, nodes := range []int{1, 2, 4} {
		c := nodetest.Start(t, nodes, nodetest.Unencoded)
		for _, tree := range trees(t) {
			p, _ := uts.ParseParams(tree.Flags)
			start := time.Now()
			f, err := searchAll(t.Context(), c.Node(0), p)
			t.Logf("%s on %d nodes: %.2f s", tree.Name, nodes, time.Since(start).Seconds())
			if err != nil || f.Count != tree.Count {
				t.Errorf("%s on %d nodes: %+v, %v; want %+v", tree.Name, nodes, f, err, tree.Count)
			}
		}
	}
}
