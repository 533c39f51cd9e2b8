package plant

// tenantWorlds are simulated clusters in which running commands are frozen and taken back.
var tenantWorlds = check{folder: "testbed/sim", run: "^TestThemes$/^tenants$"}

// shortMemory are the tests of what ends before the kernel has to kill.
var shortMemory = check{folder: "steal/core", run: "^TestShortMemory"}

// yieldFaults are of what running commands give back to tenants that lack their share.
var yieldFaults = []fault{
	{
		name: "what is taken back counts as free before it is",
		file: "steal/core/yield.go",
		old:  "	r.taken, r.why = true, why\n",
		new:  "	r.taken, r.why = true, why\n	c.unhold(r)\n	r.holds = nil\n",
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
		file: "steal/core/yield.go",
		old:  "	if at == j.cfg.ID {\n",
		new:  "	j.charge(p.Lo, func(n *Note) bool { return n.fail(255) })\n	if at == j.cfg.ID {\n",
		test: tenantWorlds,
		says: "uncharged: ",
	},
	{
		name: "what was taken back is lost",
		file: "steal/core/home.go",
		old:  "\t\t\tj.tookBack(ev.Piece, c.cfg.ID, ev.Ran, r.takenFor())\n",
		new:  "\t\t\tj.tookBack(ev.Piece, c.cfg.ID, ev.Ran, r.takenFor())\n\t\t\treturn\n",
		test: tenantWorlds,
		says: "ends: ",
	},
	{
		name: "frozen commands do not go on when cores are free",
		file: "steal/core/tenants.go",
		old:  "	c.thawIdle()\n",
		new:  "",
		test: coreTest("TestAFrozenCommandGoesOnWhereACoreWouldBeIdle"),
		says: "is frozen beside an idle core",
	},
	{
		name: "a core is kept for the next task of a tenant whose commands are frozen",
		file: "steal/core/yield.go",
		old:  `if len(x.frozen) > 0 && x.asked() == 0 {`,
		new:  `if false {`,
		test: keptSeeds,
		says: "frozen: ",
	},
	{
		name: "a job takes from itself",
		file: "steal/core/yield.go",
		old:  `if p.Job != x.id && r.yields`,
		new:  `if r.yields`,
		test: tenantWorlds,
		says: "below: ",
	},
	{
		name: "commands that may not be ended are",
		file: "steal/core/yield.go",
		old:  `return r.yield == task.YieldRequeue && `,
		new:  `return `,
		test: tenantWorlds,
		says: "yield: ",
	},
	{
		name: "a tenant waits ten times as long for its share",
		file: "steal/core/yield.go",
		old:  `c.now-x.lacks < takeAfter`,
		new:  `c.now-x.lacks < 10*takeAfter`,
		test: check{folder: "testbed/sim", run: "^TestATenantBelowItsShareStartsSoon$"},
		says: "starved: ",
	},
	{
		name: "a reservation keeps a device from a tenant below its share",
		file: "steal/core/yield.go",
		old:  `!x.leaf.Precedes(k, keeper.leaf)`,
		new:  `true`,
		test: coreTest("TestAReservationYieldsToATenantBelowItsShare"),
		says: "of the other tenant run, want one",
	},
	{
		name: "a node fetches work that a ceiling keeps from starting",
		file: "steal/core/thief.go",
		old:  "	room = min(room, c.belowCeilings().Ceil())\n",
		new:  "",
		test: coreTest("TestNoWorkIsFetchedAboveACeiling"),
		says: "are here, want 1",
	},
	{
		name: "when memory is short the next command ends before the first has",
		file: "steal/core/pressure.go",
		old:  "		if r.taken {\n			return",
		new:  "		if false {\n			return",
		test: shortMemory,
		says: "end at once, want 1",
	},
	{
		name: "when memory is short the firmest promises are broken first",
		file: "steal/core/pressure.go",
		old:  `cmp.Compare(x.class, y.class)`,
		new:  `cmp.Compare(y.class, x.class)`,
		test: shortMemory,
		says: "ended: ",
	},
	{
		name: "what ended for want of memory starts again at once",
		file: "steal/core/pressure.go",
		old:  `return t.Yield == task.YieldRequeue && c.scarce()`,
		new:  `return false`,
		test: shortMemory,
		says: "before memory has been enough",
	},
	{
		name: "a node fetches work while its memory is short",
		file: "steal/core/closed.go",
		old:  `case c.scarce():`,
		new:  `case false:`,
		test: shortMemory,
		says: "tasks of others are still held",
	},
	{
		name: "a frozen command stays so while others wait for what it holds",
		file: "steal/core/waited.go",
		old:  `return c.goOn(p)`,
		new:  `return p.Lo > p.Hi`,
		test: coreTest("TestAFrozenCommandGoesOnForTheTenantThatWaitsForIt"),
		says: "it stays frozen",
	},
	{
		name: "a command is frozen while others wait for what it holds",
		file: "steal/core/waited.go",
		old:  `!= enough && c.owed(x)`,
		new:  `!= enough && false`,
		test: coreTest("TestAFrozenCommandGoesOnForTheTenantThatWaitsForIt"),
		says: "it is frozen again",
	},
}

func init() { faults["yield"] = yieldFaults }
