package plant

var (
	hostStrangers = check{folder: "gossip/host", run: "TestAnotherProtocolOnTheUDPPort|TestDialsGivenUpAreNoAlarm"}
	hostSilence   = check{folder: "gossip/host", run: "TestSilentConnectionIsClosed|TestSilenceOfQUICWhereAMemberIs"}
	hostDoor      = check{folder: "gossip/host", run: "TestDoor|TestSieveKeepsMembersApart"}
	hostPeer      = check{folder: "gossip/host", run: "TestAnotherMemberAtTheAddressIsRefused"}
	hostStreams   = check{folder: "gossip/host", run: "TestResetsOfStreams"}
	hostBook      = check{folder: "gossip/host", run: "TestBookIsBounded|TestAKilledNodeRemembersPeers"}
	hostBookPace  = check{folder: "gossip/host", run: "TestBookIsSavedSoonAndNotTooOften"}
	hostSummons   = check{folder: "gossip/host", run: "Summon"}
	hostBothDial  = check{folder: "gossip/host", run: "TestBothDialAtAnyDistance"}
	hostGivenUp   = check{folder: "gossip/host", run: "TestDialThatIsGivenUpDoesNotCount"}
	hostTaken     = check{folder: "gossip/host", run: "TestAnotherNodeAtAPeersAddress"}
	hostAddrs     = check{folder: "gossip/host", run: "TestAnnouncementLeadsToTheMachine|TestWhereANodeListens|TestRenumbered"}
	hostPort      = check{folder: "gossip/host", run: "TestPortZeroIsOneNumberEverywhere"}
)

var hostFaults = []fault{
	{
		name: "addresses of container bridges are announced first",
		file: "gossip/host/interfaces.go",
		old:  `cmp.Compare(boolToInt(a.isInternal), boolToInt(b.isInternal)),`,
		new:  ``,
		test: hostAddrs,
		says: `ten docker bridges`,
	},
	{
		name: "a node opens a port on a public address by itself",
		file: "gossip/host/interfaces.go",
		old:  `case ip.IsPrivate() || carrierGradeNAT.Contains(ip):`,
		new:  `case ip.IsGlobalUnicast():`,
		test: hostAddrs,
		says: `public address alone`,
	},
	{
		name: "one address takes all room before the door",
		file: "gossip/host/limits.go",
		old:  `if len(r.byAddr[addr]) >= maxHandshakesPerAddr {`,
		new:  `if len(r.byAddr[addr]) >= maxHandshakes {`,
		test: hostDoor,
		says: `--- FAIL: TestDoor`,
	},
	{
		name: "another protocol on TCP is no stranger",
		file: "gossip/host/tcp.go",
		old:  `c.mismatch.Store(true)`,
		new:  `c.mismatch.Store(false)`,
		test: hostStrangers,
		says: `no line with`,
	},
	{
		name: "another protocol on QUIC is no stranger",
		file: "gossip/host/quic.go",
		old:  "\t\treturn Abandoned\n\t}\n\treturn NotFilch\n",
		new:  "\t\treturn Abandoned\n\t}\n\treturn Abandoned\n",
		test: hostStrangers,
		says: `no line with`,
	},
	{
		name: "a dial that was given up is an alarm",
		file: "gossip/host/tcp.go",
		old:  `refusals.recordBenign(Abandoned,`,
		new:  `refusals.recordRefusal(Abandoned,`,
		test: hostStrangers,
		says: `level=WARN`,
	},
	{
		name: "what is no TLS goes for a dial that was given up",
		file: "gossip/host/tcp.go",
		old:  `if !isConnectionLost(err) {`,
		new:  `if isConnectionLost(err) && !isConnectionLost(err) {`,
		test: hostStrangers,
		says: `no line with`,
	},
	{
		name: "silent connections stay",
		file: "gossip/host/tcp.go",
		old:  `acceptTimeout = 5 * time.Second`,
		new:  `acceptTimeout = 60 * time.Second`,
		test: hostSilence,
		says: `the connection was not closed`,
	},
	{
		name: "silence of QUIC is no stranger anywhere",
		file: "gossip/host/quic.go",
		old:  `why == Silent && t.isMemberAddr(from)`,
		new:  `why == Silent`,
		test: hostSilence,
		says: `logged`,
	},
	{
		name: "members share the bucket of strangers",
		file: "gossip/host/limits.go",
		old:  `if b := s.members[from]; b != nil {`,
		new:  `if b := s.members[from]; b != nil && b.spent < 0 {`,
		test: hostDoor,
		says: `--- FAIL: TestSieve`,
	},
	{
		name: "another member may answer at the address",
		file: "gossip/host/admission.go",
		old:  `id.ConfigForPeer(remote)`,
		new:  `id.ConfigForPeer("")`,
		test: hostPeer,
		says: `--- FAIL: TestAnotherMember`,
	},
	{
		name: "a reset does not reach the reader",
		file: "gossip/host/quic.go",
		old:  "\ts.Stream.CancelWrite(quic.StreamErrorCode(code))\n",
		new:  ``,
		test: hostStreams,
		says: `--- FAIL: TestResets`,
	},
	{
		name: "the book has no bound",
		file: "gossip/host/addressbook.go",
		old:  `if len(b.peers) >= maxBookPeers {`,
		new:  `if len(b.peers) >= maxBookPeers<<9 {`,
		test: hostBook,
		says: `--- FAIL: TestBookIsBounded`,
	},
	{
		name: "the book waits for the next round",
		file: "gossip/host/host.go",
		old:  "\th.wg.Go(h.saveBookLoop)\n",
		new:  ``,
		test: hostBook,
		says: `does not know the other`,
	},
	{
		name: "an old acquaintance is news",
		file: "gossip/host/addressbook.go",
		old:  `if len(p.addrs) == 0 || !p.addrs[0].Equal(at) {`,
		new:  `if len(p.addrs) == 0 || at != nil {`,
		test: hostBookPace,
		says: `met again`,
	},
	{
		name: "port zero is another number for TCP",
		file: "gossip/host/listen.go",
		old:  `quic, tcp := e.multiaddrs(port)`,
		new:  "quic, _ := e.multiaddrs(port)\n\t\t_, tcp := e.multiaddrs(e.port)",
		test: hostPort,
		says: `--- FAIL: TestPortZero`,
	},
	{
		name: "where its datagrams come from, a peer is not summoned",
		file: "gossip/host/dialback.go",
		old:  `asked = p.sendDialBackDatagram(id, q.marshal(p.currentProbeKey()))`,
		new:  ``,
		test: hostSummons,
		says: `--- FAIL: TestPeerThatNobodyCanDialIsSummoned`,
	},
	{
		name: "a summons is not passed on over a stream",
		file: "gossip/host/dialback.go",
		old:  "p.streams.send(to, b)\n\t\t} else {",
		new:  "p.sendDialBackDatagram(to, b)\n\t\t} else {",
		test: hostSummons,
		says: `--- FAIL: TestPeerWithoutUDPIsSummonedOverAMember`,
	},
	{
		name: "a peer that summons again is called again",
		file: "gossip/host/dialback.go",
		old:  `again || len(last) >= maxConcurrentDialBacks`,
		new:  `again && len(last) >= maxConcurrentDialBacks`,
		test: hostSummons,
		says: `calls for summonses that came together`,
	},
	{
		name: "who dials at the same time closes what the other has chosen",
		file: "gossip/host/dialback.go",
		old:  `case h.conns.hasHello(c) || ctx.Err() != nil && time.Since(c.Stat().Opened) < helloTimeout:`,
		new:  `case h.conns.hasHello(c):`,
		test: hostBothDial,
		says: `0s later`,
	},
	{
		name: "a connection counts before there was a hello",
		file: "gossip/host/connections.go",
		old:  `return c.IsClosed() || !h.conns.hasHello(c)`,
		new:  `return c.IsClosed()`,
		test: hostGivenUp,
		says: `counts before there was a hello`,
	},
	{
		name: "a dead connection with a peer that has moved is kept",
		file: "gossip/host/host.go",
		old:  `if fresh && slices`,
		new:  `if false && slices`,
		test: check{folder: "gossip/host", run: "^TestAPeerThatReturnsElsewhereIsReachedAtOnce$"},
		says: `the dead connection was not tested`,
	},
	{
		name: "where another node answers a peer is dialled on",
		file: "gossip/host/addressbook.go",
		old:  `t.peers[id][key] = addrBackoff{now.Add(pause), pause}`,
		new:  `t.peers[id][key] = addrBackoff{now, pause}`,
		test: hostTaken,
		says: `the other node was dialled 10 times`,
	},
}
