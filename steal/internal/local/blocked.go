package local

import "github.com/filchsched/filch/exec/task"

// This file reuses the cores of blocked runs. A function that waits for children on other nodes leaves its core to the
// engine, which may have no work for it. The driver reports such cores (Slack), and they count as free: local work
// starts on them, and peers are asked for more. Slack is reported after the fact, so a task that starts on it counts as
// busy at once, and more tasks start only if more slack is reported.
//
// Every blocked run keeps a goroutine and its stack, and its replacement may block too. Runs may therefore hold at most
// MaxBlockedRunsPerCore extra cores per real core. Children (Terms.Child), the tasks that local runs may be waiting
// for, are exempt from this limit and start before other local jobs. An awaited task can thus always run, and the
// number of blocked runs falls again.

// MaxBlockedRunsPerCore limits how many tasks may start in place of functions that are blocked. It bounds the extra
// cores that started tasks hold, as a multiple of the machine's cores. It only protects the node's memory; the driver
// decides how fast blocked functions are replaced.
const MaxBlockedRunsPerCore = 1024

// SetBlockedCores records how many cores are idle because the functions that hold them are blocked.
func (m *Machine) SetBlockedCores(cores int) {
	m.blockedCores = task.Count(max(0, cores))
	m.clampBlockedCores()
}

// clampBlockedCores limits the count of idle cores of blocked tasks to the cores that functions hold. A command never
// counts as blocked: its core would count as free twice when the command is frozen or suspended.
func (m *Machine) clampBlockedCores() {
	m.blockedCores = min(m.blockedCores, m.functionCores, m.AllocatedCores())
}

// AllocatedCores returns how many cores the started tasks hold, including the idle cores of blocked functions.
func (m *Machine) AllocatedCores() task.Amount { return m.resources[ResCores].used }

// coresInUse returns how many cores the started tasks actually use, excluding the idle cores of blocked functions.
func (m *Machine) coresInUse() task.Amount { return m.AllocatedCores() - m.blockedCores }

// HasNoFreeCore reports whether less than a core is free.
func (m *Machine) HasNoFreeCore() bool { return m.coresInUse() > task.Count(m.cores-1) }

// TooManyBlockedRuns reports whether so many tasks have started in place of blocked functions that only child tasks,
// for which those functions may be waiting, may start now.
func (m *Machine) TooManyBlockedRuns() bool {
	return m.blockedCores > 0 && m.AllocatedCores() >= task.Count((1+MaxBlockedRunsPerCore)*m.cores)
}

// FreeCores returns how many cores are free for any task, rounded up.
func (m *Machine) FreeCores() int {
	if m.TooManyBlockedRuns() {
		return 0
	}
	return max(0, m.resources[ResCores].capacity-m.coresInUse()-m.reservedAmount(ResCores)).Ceil()
}

// startChildFirst starts a spawned task (a child) in place of x's next task if x is a local job without such tasks, and
// reports whether it did. Peers' work keeps its turn.
func (m *Machine) startChildFirst(x *Tenant) bool {
	return x.isLocal && !x.terms.Child && m.provider.StartChild()
}
