//go:build system && nightly

package main

import (
	"syscall"
	"testing"
)

// TestACheckpointLeavesWithItsNode: a node that shuts down sends the last version first. It has only seconds for that, so
// the test needs a quiet machine.
func TestACheckpointLeavesWithItsNode(t *testing.T) {
	h := newTraining(t, 1, "rename")
	h.verb(h.laptop, "cordon")
	job := h.start()
	h.awaitSteps("1")
	h.must(h.nodes[0].Process.Signal(syscall.SIGTERM))
	_ = h.nodes[0].waited()
	h.verb(h.laptop, "uncordon")
	h.awaitSteps("1", "2")
	h.write(h.gate, "")
	h.verb(h.laptop, "wait", job)
	h.expectLast("2")
}
