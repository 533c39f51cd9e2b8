package core

import (
	"fmt"
	"slices"
)

// This file keeps a carried job from nodes of other platforms on which its commands fail. Such a node uses its own
// programs, which may lack a module that the home node has. Commands that fail quickly would otherwise draw the whole job
// to that node. The failed commands keep their outcomes, because they may have had effects.

// maxForeignFailures is how many commands of a job must fail on a node of another platform, without a success, before the
// job avoids that node. A single failure is more likely to be due to its input.
const maxForeignFailures = 2

// platformFailures records where the commands of a carried job have failed.
type platformFailures struct {
	byForeignNode map[PeerID]int // the failures on each node of another platform that has had no success
	succeededOn   map[PeerID]bool
	// failsElsewhere is set once a command has failed on a node with the home node's platform, or on a node on which others
	// have succeeded. The job then does not fail only because of a node's programs.
	failsElsewhere bool
}

// failingNodes returns the nodes of other platforms on which the job fails, provided that it fails nowhere else.
func (f *platformFailures) failingNodes() (nodes []PeerID) {
	for node, failures := range f.byForeignNode {
		if failures >= maxForeignFailures && !f.failsElsewhere {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// hasOtherPlatform reports whether a node is known to differ from this node in its operating system or architecture.
func (c *Core) hasOtherPlatform(node PeerID) bool {
	for _, key := range [...]string{"os", "arch"} {
		own, _ := labelValue(c.step.Config.Labels, key)
		if other, _ := labelValue(c.step.LabelsOf(node), key); other != "" && other != own {
			return true
		}
	}
	return false
}

// recordPlatformSuccess records that a command of the job has succeeded on a node.
func (c *Core) recordPlatformSuccess(j *job, node PeerID) {
	f := &j.failures.platforms
	if !j.terms.Carries || f.succeededOn[node] {
		return
	}
	if f.succeededOn == nil {
		f.succeededOn = make(map[PeerID]bool)
	}
	f.succeededOn[node] = true
	if f.byForeignNode[node] > 0 {
		f.byForeignNode[node] = 0
		c.step.RecheckStartFailuresSoon()
	}
}

// recordPlatformFailure records that a command of the job has started on a node, and has failed.
func (c *Core) recordPlatformFailure(j *job, node PeerID) {
	f := &j.failures.platforms
	if !j.terms.Carries || f.failsElsewhere {
		return
	}
	if f.succeededOn[node] || !c.hasOtherPlatform(node) {
		f.failsElsewhere = true
		if len(f.byForeignNode) > 0 {
			c.step.RecheckStartFailuresSoon()
		}
		return
	}
	if f.byForeignNode == nil {
		f.byForeignNode = make(map[PeerID]int)
	}
	f.byForeignNode[node]++
	if f.byForeignNode[node] != maxForeignFailures {
		return
	}
	c.recheckJobStartFailures(j) // at once, because the node's next offer may come with this outcome
	if slices.Contains(j.failures.avoidedNodes, node) {
		j.notice = fmt.Sprintf("%s gets no more commands, because they fail only there, and it uses its own programs", c.step.NameOf(node))
		if c.step.Config.Warn != nil {
			c.step.Config.Warn(fmt.Sprintf("job %s: %s", c.machine.JobName(j.id), j.notice))
		}
	}
}
