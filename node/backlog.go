package node

import (
	"fmt"
	"math"
	"os"
	"slices"

	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/store"
)

// This file reports that the node takes no work of others, since too many outputs of their tasks wait here (steal/core/cordon.go).

// freeTempBytes is how many bytes are free where outputs wait that do not fit into memory.
func freeTempBytes() int64 {
	_, free, err := store.DiskOf(os.TempDir())
	if err != nil {
		return math.MaxInt64
	}
	return free
}

// reportBacklog logs a change, and has the others hear of it: such a node has no free cores for them.
func (w *work) reportBacklog(n *Node, on bool) {
	w.load.Stir()
	if !on {
		n.log.Info("this node accepts tasks from other nodes again")
		return
	}
	w.goTracked(func() { // the driver waits for this call
		if p := n.backlogProblem(); p != "" {
			n.log.Warn(p)
		}
	})
}

// backlogProblem returns what filch doctor reports of outputs that wait; "": nothing.
func (n *Node) backlogProblem() string {
	size, homes := n.work.driver.Waiting()
	if len(homes) == 0 {
		return ""
	}
	members := n.Members()
	var names []string
	for _, id := range homes {
		names = append(names, apiview.NameAmong(members, string(id)))
	}
	slices.Sort(names)
	return fmt.Sprintf("outputs: this node has stopped taking tasks from other nodes, because %d MB of output is waiting to be delivered to %s; it resumes after delivery: start those nodes, or free up space on their disks",
		size/1e6, apiview.ListSome(slices.Compact(names)))
}
