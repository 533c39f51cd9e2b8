package plant

func init() { faults["decide"] = decideFaults }

var (
	decideRight  = check{folder: "testbed/decide", run: "TestDecidesWithinTenPercent"}
	decideHonest = check{folder: "testbed/decide", run: "TestEstimatesAreHonest"}
)

var decideFaults = []fault{
	{
		name: "old samples weigh as much as new ones",
		file: "steal/cost/function.go",
		old:  `t.samples = min(t.samples+1, maxEffectiveSamples)`,
		new:  `t.samples, t.outlierStreak = t.samples+1, 0`,
		test: decideRight,
		says: "right: ",
	},
	{
		name: "the age of what a peer said is ignored",
		file: "steal/cost/peer.go",
		old:  `keep := float64(staleLoadAge) / (float64(staleLoadAge) + age)`,
		new:  `keep := float64(staleLoadAge) / (float64(staleLoadAge) + 0*age)`,
		test: decideHonest,
		says: "ninety: ",
	},
	{
		name: "the transfer counts twice",
		file: "steal/cost/estimate.go",
		old:  `e.queue.Add(e.transfer)`,
		new:  `e.queue.Add(e.transfer).Add(e.transfer)`,
		test: decideHonest,
		says: "bias: ",
	},
	{
		name: "each way takes a whole round trip",
		file: "steal/cost/peer.go",
		old:  `half := uncertainDist(float64(rtt)/2, sure)`,
		new:  `half := uncertainDist(float64(rtt), sure)`,
		test: check{folder: "steal/cost", run: "TestEveryPartCountsOnce"},
		says: "counted once the parts are",
	},
	{
		name: "who has said nothing for long is no candidate",
		file: "steal/cost/choose.go",
		old:  `	case p.Away != "":`,
		new: `	case p.Load.Heard && p.Load.Queued > time.Second:
		return "busy"
	case p.Away != "":`,
		test: check{folder: "steal/cost", run: "TestStaleLoadWidensAndNeverRejects"},
		says: "old: rejected, since it busy",
	},
	{
		name: "what was sent to a peer is forgotten until it says so",
		file: "steal/cost/choose.go",
		old:  `m.peers[c.Chosen.slot].recordPlacement(now, c.Chosen.Run.Mean)`,
		new:  `_ = m.peers[c.Chosen.slot].recordPlacement`,
		test: check{folder: "steal/cost", run: "TestNextOneKnowsOfTheLast"},
		says: "they went to map[a:8]",
	},
	{
		name: "all move at once to what is a little better",
		file: "steal/cost/move.go",
		old:  `need, sure = max(share*from.score, float64(minRTTsGainedToLeave*s.best.RTT)), minConfidenceToLeave`,
		new:  `need, sure = 0*share, 0.5`,
		test: check{folder: "steal/cost", run: "TestMovesOnlyIfItGains"},
		says: "100ms here, 92ms there",
	},
	{
		name: "trials cost nothing",
		file: "steal/cost/explore.go",
		old:  `	s.fn.trialCredit -= price`,
		new:  `	s.fn.trialCredit = maxTrialCredit`,
		test: check{folder: "steal/cost", run: "TestTrialsHaveABudget"},
		says: "trials took",
	},
	{
		name: "data leave their zone",
		file: "steal/cost/choose.go",
		old:  `a.Zones != nil && !slices.Contains(a.Zones, p.Zone)`,
		new:  `a.Zones != nil && p.Zone != "" && len(a.Zones) == 0`,
		test: check{folder: "steal/cost", run: "TestConstraints"},
		says: "outside the allowed zones",
	},
	{
		name: "a call counts against its node only when it has ended",
		file: "steal/cost/overdue.go",
		old:  `calls, bound = calls+1, max(bound, now-fl.Began)`,
		new:  `calls++`,
		test: check{folder: "steal/cost", run: "TestAnOverdueCallCountsAtOnce"},
		says: "although its call is overdue",
	},
	{
		name: "the intervals between probes do not grow",
		file: "steal/cost/probe.go",
		old:  `min(s.backoffLevel+1, maxBackoffLevel)`,
		new:  `0`,
		test: check{folder: "steal/cost", run: "TestProbesBecomeRarer"},
		says: "probes are sent after",
	},
	{
		name: "duplicates on other nodes cost nothing",
		file: "steal/cost/race.go",
		old:  "\tb.spent++\n\treturn e\n",
		new:  "\treturn e\n",
		test: check{folder: "node/nodetest", run: "TestOffloadHasABudgetForDuplicates"},
		says: "want the reserve of ten",
	},
}
