//go:build system

package node

import (
	"testing"
	"time"
)

// TestANodeThatLeavesWaitsForItsJobs, also for tasks that run at a peer when nothing runs here any more.
func TestANodeThatLeavesWaitsForItsJobs(t *testing.T) {
	t.Parallel()
	here, began, goOn := gated()
	there, beganThere, goOnThere := gated()
	nodes := cluster(t, here, there)
	j := submitWaits(t, nodes[0], "", 2)
	<-began
	<-beganThere
	close(goOn)
	for range j.Results(t.Context()) {
		break // the one that ran here
	}
	time.AfterFunc(20*time.Millisecond, func() { close(goOnThere) })
	if lost := nodes[0].awaitJobs(t.Context()); len(lost) > 0 || j.Counts().Done != 2 {
		t.Errorf("%d jobs are given up, %+v", len(lost), j.Counts())
	}
}
