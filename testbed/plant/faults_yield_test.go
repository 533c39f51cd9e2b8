package plant

// tenantWorlds are simulated clusters in which running commands are frozen and taken back.
var tenantWorlds = check{folder: "testbed/sim", run: "^TestThemes$/^tenants$"}

// shortMemory are the tests of what ends before the kernel has to kill.
var shortMemory = check{folder: "steal/core", run: "^TestShortMemory"}

// yieldFaults are of what running commands give back to tenants that lack their share.
var yieldFaults = []fault{
	{
		name: "what is taken back counts as free before it is",
		file: "steal/core/preempt.go",
		old:  "\tr.preempted, r.preemptReason = true, why\n",
		new:  "\tr.preempted, r.preemptReason = true, why\n\tc.releaseResources(r)\n\tr.resources = nil\n",
		test: tenantWorlds,
		says: "with n", // memory or devices
	},
	{
		name: "a tenant is left with less than its share",
		file: "exec/fair/preempt.go",
		old:  `float64(b.amountHeld(r)-x.need(r)) < b.entitlement(r)`,
		new:  `float64(b.amountHeld(r)) < b.entitlement(r)`,
		test: tenantWorlds,
		says: "below: ",
	},
	{
		name: "what was taken back counts as a failure",
		file: "steal/core/preempt.go",
		old:  "	if at == j.cfg.ID {\n",
		new:  "\tj.updateNote(p.Lo, func(n *Note) bool { return n.countFailure(255) })\n\tif at == j.cfg.ID {\n",
		test: tenantWorlds,
		says: "uncharged: ",
	},
	{
		name: "what was taken back is lost",
		file: "steal/core/home.go",
		old:  "\t\t\tj.recordPreemption(ev.Piece, c.cfg.ID, ev.Ran, r.preemptionReason())\n",
		new:  "\t\t\tj.recordPreemption(ev.Piece, c.cfg.ID, ev.Ran, r.preemptionReason())\n\t\t\treturn\n",
		test: tenantWorlds,
		says: "ends: ",
	},
	{
		name: "frozen commands do not go on when cores are free",
		file: "steal/core/tenants.go",
		old:  "\tc.thawOnIdleCores()\n",
		new:  "",
		test: coreTest("TestAFrozenCommandGoesOnWhereACoreWouldBeIdle"),
		says: "is frozen beside an idle core",
	},
	{
		name: "a core is kept for the next task of a tenant whose commands are frozen",
		file: "steal/core/preempt.go",
		old:  `if len(x.frozenRuns) > 0 && x.pendingStartAsks() == 0 {`,
		new:  `if false {`,
		test: keptSeeds,
		says: "frozen: ",
	},
	{
		name: "a job takes from itself",
		file: "steal/core/preempt.go",
		old:  `if p.Job != x.jobID && r.isPreemptible`,
		new:  `if r.isPreemptible`,
		test: tenantWorlds,
		says: "below: ",
	},
	{
		name: "commands that may not be ended are",
		file: "steal/core/preempt.go",
		old:  `return r.yieldPolicy == task.YieldRequeue && `,
		new:  `return `,
		test: tenantWorlds,
		says: "yield: ",
	},
	{
		name: "a tenant waits ten times as long for its share",
		file: "steal/core/preempt.go",
		old:  `c.now-x.lackingSince < preemptDelay`,
		new:  `c.now-x.lackingSince < 10*preemptDelay`,
		test: check{folder: "testbed/sim", run: "^TestATenantBelowItsShareStartsSoon$"},
		says: "starved: ",
	},
	{
		name: "a reservation keeps a device from a tenant below its share",
		file: "steal/core/preempt.go",
		old:  `!x.leaf.Precedes(k, keeper.leaf)`,
		new:  `true`,
		test: coreTest("TestAReservationYieldsToATenantBelowItsShare"),
		says: "of the other tenant run, want one",
	},
	{
		name: "a node fetches work that a ceiling keeps from starting",
		file: "steal/core/thief.go",
		old:  "\troom = min(room, c.coresAllowedForPeers().Ceil())\n",
		new:  "",
		test: coreTest("TestNoWorkIsFetchedAboveACeiling"),
		says: "are here, want 1",
	},
	{
		name: "when memory is short the next command ends before the first has",
		file: "steal/core/pressure.go",
		old:  "\t\tif r.preempted {\n\t\t\treturn",
		new:  "		if false {\n			return",
		test: shortMemory,
		says: "end at once, want 1",
	},
	{
		name: "when memory is short the firmest promises are broken first",
		file: "steal/core/pressure.go",
		old:  `cmp.Compare(x.memClass, y.memClass)`,
		new:  `cmp.Compare(y.memClass, x.memClass)`,
		test: shortMemory,
		says: "ended: ",
	},
	{
		name: "what ended for want of memory starts again at once",
		file: "steal/core/pressure.go",
		old:  `return t.Yield == task.YieldRequeue && c.isMemoryLow()`,
		new:  `return false`,
		test: shortMemory,
		says: "before memory has been enough",
	},
	{
		name: "a node fetches work while its memory is short",
		file: "steal/core/cordon.go",
		old:  `case c.isMemoryLow():`,
		new:  `case false:`,
		test: shortMemory,
		says: "tasks of others are still held",
	},
	{
		name: "a frozen command stays so while others wait for what it holds",
		file: "steal/core/inheritance.go",
		old:  `return c.thawRun(p, false)`,
		new:  `return p.Lo > p.Hi`,
		test: coreTest("TestAFrozenCommandGoesOnForTheTenantThatWaitsForIt"),
		says: "it stays frozen",
	},
	{
		name: "a command is frozen while others wait for what it holds",
		file: "steal/core/inheritance.go",
		old:  `!= noShortage && c.isOwedRun(x)`,
		new:  `!= noShortage && false`,
		test: coreTest("TestAFrozenCommandGoesOnForTheTenantThatWaitsForIt"),
		says: "it is frozen again",
	},
}

func init() { faults["yield"] = yieldFaults }
