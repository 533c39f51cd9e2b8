package plant

// sleepFaults are about commands that outlive their home (steal/core/suspend.go).
var sleepFaults = []fault{
	{
		name: "a lease that has ended goes on when the home has ended, too",
		file: "steal/core/suspend.go",
		old:  `l != nil && ev.Since < l.expiresAt`,
		new:  `l != nil`,
		test: coreTest("TestCommandsRunOnWhenTheirHomeHasEnded"),
		says: "without an acknowledgement",
	},
	{
		name: "the journal names peers that the home has given up",
		file: "steal/core/grantmark.go",
		old:  `d.holder()) && !c.journalListsLostHolder(j)`,
		new:  `d.holder())`,
		test: coreTest("TestARestartedHomeTakesNoOutdatedCommand"),
		says: "the outdated command goes on",
	},
	{
		name: "a restarted home takes what another peer has got since",
		file: "steal/core/homeclaims.go",
		old:  `forged || j.isOutdatedHolder(d)`,
		new:  `forged`,
		test: coreTest("TestARestartedHomeTakesNoOutdatedCommand"),
		says: "the outdated command goes on",
	},
	{
		name: "commands that sleep keep their cores",
		file: "steal/core/suspend.go",
		old:  `u.lendSuspendedCores(l, true)`,
		new:  `u.lendSuspendedCores(l, false)`,
		test: coreTest("TestCommandsSleepWhileTheirHomeIsAway"),
		says: "cores are busy",
	},
	{
		name: "a command wakes before it ends",
		file: "exec/proc/leash.go",
		old:  "\tif l.endCause == nil {\n\t\tl.updateSlept()\n\t\tl.setDeadline(until)",
		new:  "\tif l.frozen = l.frozen && l.endCause == nil; true {\n\t\tl.updateSlept()\n\t\tl.setDeadline(until)",
		test: check{folder: "exec/proc", run: "^TestACommandSleepsUntilItsLeashMoves$"},
		says: "want cancelled, by the leash",
	},
	{
		name: "what a command has started does not sleep with it",
		file: "exec/proc/leash_linux.go",
		old:  `!r.orphansSuspended && s.forking.TryLock()`,
		new:  `r.orphansSuspended && s.forking.TryLock()`,
		test: check{folder: "exec/proc", run: "^TestACommandSleepsUntilItsLeashMoves$"},
		says: "gave up waiting until all processes of the command are stopped",
	},
	{
		name: "what others have started sleeps, too",
		file: "exec/proc/leash_linux.go",
		old:  `s.running[p.pgid] != nil && p.pgid != pid`,
		new:  `false`,
		test: check{folder: "exec/proc", run: "^TestOtherCommandsRunWhileOneSleeps$"},
		says: "what another command has started is stopped",
	},
	{
		name: "a firewall says that a peer has ended",
		file: "gossip/host/portclosed_linux.go",
		old:  `bad == nil && info.Segs_in > 0`,
		new:  `bad == nil`,
		test: check{folder: "gossip/host", run: "^TestAFirewallIsNoMachine$"},
		says: "counts as the machine",
	},
}

func init() { faults["sleep"] = sleepFaults }
