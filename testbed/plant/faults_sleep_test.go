package plant

// sleepFaults are about commands that outlive their home (steal/core/sleep.go).
var sleepFaults = []fault{
	{
		name: "a lease that has ended goes on when the home has ended, too",
		file: "steal/core/sleep.go",
		old:  `l != nil && ev.Since < l.until`,
		new:  `l != nil`,
		test: coreTest("TestCommandsRunOnWhenTheirHomeHasEnded"),
		says: "without an acknowledgement",
	},
	{
		name: "the journal names peers that the home has given up",
		file: "steal/core/granted.go",
		old:  `d.holder()) && !c.namesLost(j)`,
		new:  `d.holder())`,
		test: coreTest("TestARestartedHomeTakesNoOutdatedCommand"),
		says: "the outdated command goes on",
	},
	{
		name: "a restarted home takes what another peer has got since",
		file: "steal/core/home.go",
		old:  `forged || j.outdated(d)`,
		new:  `forged`,
		test: coreTest("TestARestartedHomeTakesNoOutdatedCommand"),
		says: "the outdated command goes on",
	},
	{
		name: "commands that sleep keep their cores",
		file: "steal/core/sleep.go",
		old:  `u.lendAsleep(l, true)`,
		new:  `u.lendAsleep(l, false)`,
		test: coreTest("TestCommandsSleepWhileTheirHomeIsAway"),
		says: "cores are busy",
	},
	{
		name: "a command wakes before it ends",
		file: "exec/proc/leash.go",
		old:  "\tif l.ends == nil {\n\t\tl.count()\n\t\tl.move(until)",
		new:  "\tif l.frozen = l.frozen && l.ends == nil; true {\n\t\tl.count()\n\t\tl.move(until)",
		test: check{folder: "exec/proc", run: "^TestACommandSleepsUntilItsLeashMoves$"},
		says: "want cancelled, by the leash",
	},
	{
		name: "what a command has started does not sleep with it",
		file: "exec/proc/leash_linux.go",
		old:  `!r.still && s.forking.TryLock()`,
		new:  `r.still && s.forking.TryLock()`,
		test: check{folder: "exec/proc", run: "^TestACommandSleepsUntilItsLeashMoves$"},
		says: "gave up waiting until all processes of the command are stopped",
	},
	{
		name: "what others have started sleeps, too",
		file: "exec/proc/leash_linux.go",
		old:  `s.running[p.group] != nil && p.group != pid`,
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
