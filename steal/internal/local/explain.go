package local

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/steal/internal/proto"
)

// NoRoomReasons returns the reasons why this machine has no room for a task, or nil if it has room. x may be nil.
// node is what the reasons call this node.
func (m *Machine) NoRoomReasons(t *proto.Terms, x *Tenant, node string) []string {
	switch {
	case m.cores == 0:
		return []string{"this process has no cores for tasks"}
	case m.TooManyBlockedRuns() && !t.Child:
		return []string{fmt.Sprintf("tasks on %s are blocked on other tasks, and %v extra cores are already in use in their place", node, -m.unallocatedCores())}
	case m.waitsForMemory(t):
		return []string{cause.LowMemory.String()}
	case m.IsHeldBack(x):
		return []string{m.describeHoldBack(x, node)}
	case m.BlockingScheduledTenant(t) != nil:
		x := m.BlockingScheduledTenant(t)
		return []string{fmt.Sprintf("%s is reserving room for job %v, which starts in %v, and this task may take up to %v", node, m.JobName(x.jobID), max(0, x.startsAt-m.Now).Round(time.Second), m.pessimisticRunTime(t).Round(time.Second))}
	case x != nil && x.CappingGroup() != nil:
		return []string{m.describeBlockingCeiling(x.CappingGroup(), x, node)}
	case m.blockingReserver(t) != nil:
		r := m.blockingReserver(t)
		return []string{fmt.Sprintf("%s is reserving freed resources for a task of job %v, which needs %v", node, m.JobName(r.jobID), r.terms.Needs)}
	case !m.Fits(t):
		return []string{m.describeResourceUse(m.lackingResource(t, 1, ResCores), x, node)}
	case x != nil && x.isBehindWideTask:
		return []string{node + " is reserving freed resources for a larger task that is ahead in line"}
	}
	return nil
}

// describeBlockingCeiling describes the resource limit of tenant group g that blocks the next task of tenant x.
func (m *Machine) describeBlockingCeiling(g *fair.Group, x *Tenant, node string) string {
	for k, need := range x.needs {
		most := g.Ceiling(k)
		if need == 0 || most < 0 || g.Held(k)+need <= most {
			continue
		}
		name := m.resources[k].name
		has := FormatAmount(name, task.Amount(most))
		by := make(map[proto.JobID]task.Amount)
		for _, r := range slices.AppendSeq(slices.Clone(m.keptRooms), maps.Values(m.runs)) {
			if r.tenant != nil && r.tenant.leaf.IsIn(g) {
				by[r.tenant.jobID] += m.resourceNeed(r.tenant.terms, k)
			}
		}
		return fmt.Sprintf("%s: tenant %s is using %s, and its ceiling on %s is %s, held by %s", name, g.Name(), FormatAmount(name, task.Amount(g.Held(k))), node, has, m.DescribeHolders(by, x.jobID))
	}
	return fmt.Sprintf("the room under the ceiling of tenant %s on %s is reserved for another job", g.Name(), node)
}

// describeResourceUse describes how much of resource k is in use on this node, and which job holds most of it. x is the
// tenant that waits for it, or nil.
func (m *Machine) describeResourceUse(k int, x *Tenant, node string) string {
	r := &m.resources[k]
	used, has := r.used.String(), r.capacity.String()
	switch k {
	case ResCores:
		used = m.coresInUse().String()
	case ResMemory:
		used, has = fmt.Sprint(int64(r.used)>>20), fmt.Sprintf("%d MiB", int64(r.capacity)>>20)
	}
	by := make(map[proto.JobID]task.Amount)
	for p, run := range m.runs {
		if k == ResCores {
			by[p.Job] += run.cores
		}
		for _, h := range run.resources {
			if h.resourceIndex == k {
				by[p.Job] += h.amount
			}
		}
	}
	for _, room := range m.keptRooms {
		by[room.tenant.jobID] += m.resourceNeed(room.tenant.terms, k)
	}
	text := fmt.Sprintf("%s: %s of %s on %s in use", r.name, used, has, node)
	var waiting proto.JobID
	if x != nil {
		waiting = x.jobID
	}
	if holders := m.DescribeHolders(by, waiting); holders != "" {
		text += " by " + holders
	}
	return text
}

// DescribeHolders names the job that holds the largest amount, and counts the others. It returns "" if none holds any.
// waiting is the job that the text is about.
func (m *Machine) DescribeHolders(by map[proto.JobID]task.Amount, waiting proto.JobID) string {
	maps.DeleteFunc(by, func(_ proto.JobID, n task.Amount) bool { return n == 0 })
	if len(by) == 0 {
		return ""
	}
	most := slices.MinFunc(slices.Collect(maps.Keys(by)), func(a, b proto.JobID) int {
		return cmp.Or(cmp.Compare(by[b], by[a]), cmp.Compare(a.Home, b.Home), cmp.Compare(a.Seq, b.Seq))
	})
	text := m.JobName(most)
	if most == waiting {
		text = "this job's other tasks"
	} else if as := m.tenantPathOf(most); as != "" {
		text = as + ", " + text
	}
	if len(by) > 1 {
		text += fmt.Sprintf(" and %d more", len(by)-1)
	}
	return text
}

// OwnName returns the name of this node for explanations, which are also read on other nodes. Outside a cluster there is
// no name, and it returns "this node".
func (m *Machine) OwnName() string {
	self, _ := m.Cluster.Find(m.Config.ID)
	return cmp.Or(self.Name, "this node")
}

// JobName returns the ID of a job as users write it, with the name of its home node.
func (m *Machine) JobName(id proto.JobID) string {
	return proto.JobID{Home: proto.PeerID(m.NameOf(id.Home)), Seq: id.Seq}.String()
}

// tenantPathOf returns Terms.As of a job that has running tasks, or "".
func (m *Machine) tenantPathOf(id proto.JobID) string {
	for p, r := range m.runs {
		if p.Job == id && r.tenant != nil {
			return r.tenant.terms.As
		}
	}
	return ""
}

// FormatAmount formats an amount of a resource.
func FormatAmount(name string, n task.Amount) string {
	if name == task.Memory {
		return fmt.Sprintf("%d MiB", int64(n)>>20)
	}
	return n.String()
}
