//go:build system

package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/testbed/steady"
)

// TestALaterJobBeginsWithTheFilesThatANodeHas lets one node read two files and write two, in two runs. Later jobs name these
// files last, and the node must still get them early. The first two tasks may be granted before the others are known.
func TestALaterJobBeginsWithTheFilesThatANodeHas(t *testing.T) {
	steady.Needs(t, steady.Facility("views", view.Probe(t.TempDir())))
	c := newCarrier(t, nil)
	must := func(args ...string) string {
		t.Helper()
		out, errs, code := c.filch(args...)
		if code != 0 {
			t.Fatalf("%v: exit %d: %s", args, code, errs)
		}
		return out
	}
	var inputs []string
	for i := range 12 {
		inputs = append(inputs, fmt.Sprint("new", i))
	}
	inputs = append(inputs, "old-input1", "old-input2", "old-result1", "old-result2")
	for _, name := range inputs[:14] {
		c.write("data/"+name, name+strings.Repeat("x", 300<<10)) // too large to be read ahead
	}
	must("run", "--carry", "--on", "n1", "cksum data/{}", ":::", "old-input1", "old-input2")
	must("run", "--carry", "--on", "n1", "head -c 200000 /dev/urandom >data/{}", ":::", "old-result1", "old-result2")

	order := strings.Fields(must(append([]string{"run", "--carry", "--on", "n1", "test -s data/{} && echo {}", ":::"}, inputs...)...))
	if first := strings.Join(order[:6], " "); strings.Count(first, "old") != 4 {
		t.Errorf("the tasks ran in the order %v", order)
	}

	c.write("data/new11", strings.Repeat("y", 300<<10)) // a version that no node has
	job := strings.TrimSpace(must(append([]string{"submit", "--carry", "--on", "n1", "--", "test -s data/{}; true", ":::"}, inputs...)...))
	must("wait", job)
	for task, isPlacedForData := range map[int]bool{11: false, 15: true} {
		story := must("explain", fmt.Sprint(job, "/", task))
		if strings.Contains(story, "and the input files") != isPlacedForData {
			t.Errorf("task %d:\n%s", task, story)
		}
	}
}
