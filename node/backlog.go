package node

import (
	"fmt"
	"math"
	"os"
	"slices"

	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/store"
)

// This file reports when the node stops taking tasks from other nodes because too much of their output is waiting to be
// delivered. See steal/core/cordon.go.

// freeTempBytes returns the free space in the temporary directory, where output that does not fit in memory is stored.
func freeTempBytes() int64 {
	_, free, err := store.DiskOf(os.TempDir())
	if err != nil {
		return math.MaxInt64
	}
	return free
}

// reportBacklog logs that a backlog has begun or ended. It also triggers a load report, because a node with a backlog
// announces no free cores.
func (w *work) reportBacklog(n *Node, on bool) {
	w.load.Stir()
	if !on {
		n.log.Info("this node accepts tasks from other nodes again")
		return
	}
	w.goTracked(func() { // backlogProblem must not run on the driver's goroutine, which is waiting for this call
		if p := n.backlogProblem(); p != "" {
			n.log.Warn(p)
		}
	})
}

// backlogProblem describes the undelivered output for "filch doctor". It returns "" if there is no backlog.
func (n *Node) backlogProblem() string {
	size, homes := n.work.driver.Waiting()
	if len(homes) == 0 {
		return ""
	}
	members := n.Members()
	var names []string
	for _, id := range homes {
		names = append(names, apiview.MemberName(members, string(id)))
	}
	slices.Sort(names)
	return fmt.Sprintf("outputs: this node has stopped taking tasks from other nodes, because %d MB of output is waiting to be delivered to %s; it resumes after delivery: start those nodes, or free up space on their disks",
		size/1e6, apiview.JoinTruncated(slices.Compact(names)))
}
