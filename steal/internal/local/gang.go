package local

import (
	"slices"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/internal/proto"
)

// OfferedResources returns freeNamedResources plus the cores available to gang members from the given home node. These
// are the free cores, if there are any. Otherwise members start beside the running tasks, and may use all cores except
// the cores of that home node's other members. No cores are offered then while members from another home node wait,
// since their gang may give up.
func (m *Machine) OfferedResources(home proto.PeerID) []task.Need {
	free := m.freeNamedResources()
	if !slices.Contains(m.Config.Kinds, task.KindProc) {
		return free
	}
	cores := m.resources[ResCores].capacity - m.coresInUse() - m.reservedAmount(ResCores)
	if cores <= 0 {
		cores = m.resources[ResCores].capacity
		for p, r := range m.runs {
			switch {
			case r.isGangMember && p.Job.Home == home:
				cores -= r.cores
			case r.runAwaitingGang != nil:
				cores = 0
			}
		}
	}
	return append(free, task.Need{Name: proto.GangCoresResource, Amount: 1 + max(0, cores)})
}

// StartRunAwaitingGang passes a gang member that has been waiting for the rest of its gang to the engine.
func (m *Machine) StartRunAwaitingGang(p proto.Piece, hosts []proto.PeerID) {
	r := m.runs[p]
	if r == nil || r.runAwaitingGang == nil || r.halted || r.preempted {
		return
	}
	e := *r.runAwaitingGang
	e.Hosts, r.runAwaitingGang, r.startedAt = hosts, nil, m.Now
	m.Emit(e)
}

// IsWaitingForGang reports whether a piece holds its resources and is waiting for the rest of its gang.
func (m *Machine) IsWaitingForGang(p proto.Piece) bool {
	r := m.runs[p]
	return r != nil && r.runAwaitingGang != nil
}

// abortRunAwaitingGang ends a gang member that holds its resources but was never passed to the engine. Package core
// reports the end later.
func (m *Machine) abortRunAwaitingGang(p proto.Piece) {
	m.abortedRuns = append(m.abortedRuns, p)
	m.WakeAt(m.Now)
}

// JobsWaitingForGang returns the jobs of the gang members that hold resources on this machine while they wait, perhaps
// for a long time, for the rest of their gang.
func (m *Machine) JobsWaitingForGang() (jobs []proto.JobID) {
	for p, r := range m.runs {
		if r.runAwaitingGang != nil {
			jobs = append(jobs, p.Job)
		}
	}
	return jobs
}

// PopAbortedRun removes and returns the next gang member that was stopped before it reached the engine.
func (m *Machine) PopAbortedRun() (p proto.Piece, ok bool) {
	if len(m.abortedRuns) == 0 {
		return p, false
	}
	p, m.abortedRuns = m.abortedRuns[0], m.abortedRuns[1:]
	return p, true
}
