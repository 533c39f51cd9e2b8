package core

import (
	"fmt"

	"github.com/filchsched/filch/exec/task"
)

// This file counts cluster-wide resources such as licences (cluster:licence in Config.Has). The node that has the
// resource is the home node of all jobs that need it. It grants a task only while enough is left, and the task's lease
// doubles as the lease on the licence. Every task that may still be running is counted, and a holder that is cut off
// stops its command before the lease expires on the home node. Usage therefore never exceeds the supply, even during a
// network partition.
//
// A restarted node does not know its predecessor's grants, so it grants nothing for one lease period. Callers must
// ensure that such jobs are commands that stop when their lease expires (node/commandjob.go).
//
// Letting other home nodes lease licences for their own jobs was rejected. A licence would depend on two nested leases,
// of which the outer must outlast the inner, and idle licences would have to be recalled.

// initClusterResources creates a line for each cluster-wide resource.
func (c *home) initClusterResources() {
	c.clusterResourceLines = make(map[string]*limitLine)
	for _, s := range c.step.Config.Has {
		if task.IsClusterWide(s.Name) {
			l := &limitLine{need: func(t *Terms) task.Amount { return t.Needs.Of(s.Name) }}
			l.unused = func() task.Amount {
				has, used := c.clusterResourceUse(s.Name)
				return has - used
			}
			l.hasRoom = func(n task.Amount) bool { return n <= l.unused() && c.step.Now >= c.leases.StartTime()+LeaseTTL }
			c.clusterResourceLines[s.Name], c.limitLines = l, append(c.limitLines, l)
		}
	}
}

// allowedByClusterResources returns how many more tasks of a job the cluster-wide resources allow.
func (c *home) allowedByClusterResources(j *job) uint64 {
	n := uint64(unlimited)
	for _, need := range j.terms.Needs.Named {
		if !task.IsClusterWide(need.Name) {
			continue
		}
		if at := c.leases.StartTime() + LeaseTTL; c.step.Now < at {
			c.step.ServeOffersAt(at)
			return 0
		}
		has, used := c.clusterResourceUse(need.Name)
		used += c.clusterResourceLines[need.Name].reservedAgainst(j)
		n = min(n, uint64(max(0, has-used)/max(1, need.Amount)))
	}
	return n
}

// allowedByClusterLimits returns how many more tasks of a local job the cluster-wide resources and its tenant's
// resource limits allow.
func (c *home) allowedByClusterLimits(j *job) uint64 {
	return min(c.allowedByClusterResources(j), c.allowedByCeilings(j))
}

// clusterResourceUse returns the supply of a cluster-wide resource, and how much of it tasks on any node may be using.
func (c *home) clusterResourceUse(name string) (has, used task.Amount) {
	for _, s := range c.step.Config.Has {
		if s.Name == name {
			has = s.Amount
		}
	}
	for _, j := range c.allJobs {
		if n := j.ConcurrentTasks(); len(j.terms.Needs.Named) > 0 && n > 0 {
			used += j.terms.Needs.Of(name) * task.Amount(n)
		}
	}
	return has, used
}

// clusterResourceWaitReason describes the cluster-wide resource that a job is waiting for, or returns "" if there is
// none.
func (c *Core) clusterResourceWaitReason(j *job) string {
	if c.allowedByClusterResources(j) > 0 {
		return ""
	}
	if c.step.Now < c.leases.StartTime()+LeaseTTL {
		return fmt.Sprintf("%s has just started, and resources that it assigned earlier may stay in use for %v", c.machine.OwnName(), LeaseTTL)
	}
	for _, need := range j.terms.Needs.ClusterWide() {
		l := c.clusterResourceLines[need.Name]
		if has, used := c.clusterResourceUse(need.Name); has-used-l.reservedAgainst(j) < need.Amount {
			return fmt.Sprintf("%s: %v of %v in use", need.Name, used, has) + c.describeLimitLine(l, j)
		}
	}
	return ""
}
