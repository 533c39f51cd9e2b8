package plant

var (
	clusterTags    = check{folder: "gossip", run: "TestForgedTagsAreNotBelieved|TestReplayedTagsAreRefused|TestMetaHasOneForm"}
	clusterKey     = check{folder: "gossip", run: "TestWrongKeyDoesNotGetIn|TestFloodOfGarbageCausesNoFailure"}
	clusterOther   = check{folder: "gossip", run: "TestJoiningAnotherClusterSaysSo"}
	clusterGoodbye = check{folder: "gossip", run: "TestVitals|TestGoodbyeIsNoFailure"}
	clusterTrips   = check{folder: "gossip", run: "TestRoundTripsAreMeasured|TestTheShortestOfTheLastTripsCounts"}
	clusterSeal    = check{folder: "gossip/transport", run: "TestSealBindsKeyPurposeAndReceiver"}
	clusterQueue   = check{folder: "gossip/transport", run: "TestPacketQueueIsBounded"}
)

var gossipFaults = []fault{
	{
		name: "a tag needs no signature",
		file: "gossip/tags.go",
		old:  `if !identity.VerifySignature(v.id`,
		new:  `if false && !identity.VerifySignature(v.id`,
		test: clusterTags,
		says: `is believed by node`,
	},
	{
		name: "a replayed tag is let through",
		file: "gossip/tags.go",
		old:  `if err := core.Follow(v.tag, tag); err != nil {`,
		new:  `if err := core.Follow(v.tag, tag); err != nil && len(meta) == 0 {`,
		test: clusterTags,
		says: `--- FAIL: TestReplayedTagsAreRefused`,
	},
	{
		name: "tags may announce another length",
		file: "gossip/tags.go",
		old:  ` || int(rest[0])<<8|int(rest[1]) != len(rest)-2 {`,
		new:  ` {`,
		test: clusterTags,
		says: `passes`,
	},
	{
		name: "every key opens",
		file: "gossip/transport/conn.go",
		old:  `aes.NewCipher(k)`,
		new:  `aes.NewCipher(make([]byte, len(k)))`,
		test: clusterKey,
		says: `--- FAIL: TestWrongKeyDoesNotGetIn`,
	},
	{
		name: "garbage is not counted",
		file: "gossip/transport/transport.go",
		old:  `t.refusals.record("packet without this cluster's key", from.String(), err)`,
		new:  `_ = err`,
		test: clusterKey,
		says: `of 1200`,
	},
	{
		name: "a replayed packet is good for everybody",
		file: "gossip/transport/conn.go",
		old:  `return append(b, to...)`,
		new:  `return b`,
		test: clusterSeal,
		says: `--- FAIL: TestSealBinds`,
	},
	{
		name: "the queue of packets is long",
		file: "gossip/transport/transport.go",
		old:  `packetQueueLen = 1024`,
		new:  `packetQueueLen = 1 << 16`,
		test: clusterQueue,
		says: `--- FAIL: TestPacketQueueIsBounded`,
	},
	{
		name: "anybody may say goodbye for a member",
		file: "gossip/liveness.go",
		old:  `x.announcedLeave = x.announcedLeave || p.From == p.Node && p.Incarnation`,
		new:  `x.announcedLeave = x.announcedLeave || p.Incarnation`,
		test: clusterGoodbye,
		says: `--- FAIL: TestGoodbyeIsNoFailure`,
	},
	{
		name: "who has said goodbye has failed",
		file: "gossip/liveness.go",
		old:  `x != nil && x.announcedLeave {`,
		new:  `x != nil && !x.announcedLeave {`,
		test: clusterGoodbye,
		says: `--- FAIL: Test`,
	},
	{
		name: "any cluster is ours",
		file: "gossip/host/admission.go",
		old:  `if err := ring.Admit(id, shown, a.now()); err != nil {`,
		new:  `if err := ring.Admit(id, shown, a.now()); err != nil && len(shown) == 0 {`,
		test: clusterOther,
		says: `--- FAIL: TestJoining`,
	},
	{
		name: "the longest of the last trips counts",
		file: "gossip/rtt.go",
		old:  `shortest = min(shortest, x)`,
		new:  `shortest = max(shortest, x)`,
		test: clusterTrips,
		says: `is told, want`,
	},
	{
		name: "probes measure nothing",
		file: "gossip/rtt.go",
		old:  `t.add(max(rtt, time.Nanosecond))`,
		new:  `t.add(0)`,
		test: clusterTrips,
		says: `do not see all round trips`,
	},
}
