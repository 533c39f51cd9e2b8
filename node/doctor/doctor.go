// Package doctor finds out why a node does not work as it should: ports, UDP, clock,
// cgroups, multicast, quotas, permissions. Each check reports what it found and, where that is
// wrong, what to do. Nothing is changed, and nothing is sent beyond this machine but one
// multicast packet to its own local network. A running node runs one short command.
//
// Measuring and judging are separate: functions that read the machine return facts, and
// other functions turn facts into findings, so that tests can supply the facts.
package doctor

import (
	"context"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/node/control"
)

// A Status is the severity of a finding.
type Status string

// The statuses, from good to bad; Skipped is a check that was not possible.
const (
	OK      Status = "ok"
	Skipped Status = "skipped"
	Warning Status = "warning" // works, and could be better
	Wrong   Status = "wrong"   // does not work
)

// A Finding is the result of one check.
type Finding struct {
	Check  string `json:"check"`
	Status Status `json:"status"`
	Found  string `json:"found"`        // the observed facts
	Do     string `json:"do,omitempty"` // what to do about it
}

// A Patient is the machine and node to examine.
type Patient struct {
	DataDir string
	Socket  string          // where the node's control socket should be
	Client  *control.Client // of the node; nil if none runs
	Absent  error           // why there is no Client; may name nodes of other users
	Listen  []string        // where a node would listen, if none runs
}

// Examine makes all checks, in a fixed order. It takes a few seconds at most.
func Examine(ctx context.Context, p Patient) []Finding {
	node, running := askNode(ctx, p)
	all := running
	all = append(all, checkDataDir(p.DataDir)...)
	all = append(all, checkSocket(p.Socket))
	if node != nil {
		all = append(all, checkHeld(node.Listen))
		members := askMembers(ctx, p)
		all = append(all, judgePeers(members)...)
		all = append(all, judgeGauges(members)...)
		all = append(all, judgeJobs(askJobs(ctx, p))...)
	} else {
		all = append(all, checkPorts(p.Listen))
	}
	return append(all,
		checkUDP(),
		checkMulticast(),
		checkClock(),
		checkCgroups(ctx, p),
		checkQuota(),
		judgeMemory(new(proc.Pressure).Short(0)),
		checkDisk(p.DataDir),
		checkFiles(),
		checkBuffers(),
	)
}

// Healthy reports whether nothing is wrong; warnings do not count.
func Healthy(all []Finding) bool {
	for _, f := range all {
		if f.Status == Wrong {
			return false
		}
	}
	return true
}
