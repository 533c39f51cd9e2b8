package local

import (
	"testing"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/testbed/steady"
)

// This file gives the tests of package local_test access to private state.

func TestMain(m *testing.M) { steady.Tests(m).Run() }

func (m *Machine) BlockedCores() task.Amount { return m.blockedCores }

func (r *ActiveRun) AdvanceCharge() *fair.Turn { return &r.advanceCharge }

func (m *Machine) FreeNamedResources() (free []task.Need) { return m.freeNamedResources() }

func (m *Machine) UsedMemory() task.Amount { return m.resources[ResMemory].used }

func (x *Tenant) Leaf() *fair.Job { return x.leaf }
