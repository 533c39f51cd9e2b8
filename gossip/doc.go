// Package gossip is one node's view of the cluster: the members, their addresses, distances
// and loads, and which ones have just left or failed.
//
// # Sources
//
// Serf (over memberlist) keeps the list of members and detects failures. Each member has
// one small tag, which is broadcast when it changes: the position and the hash of its
// record, signed by the member. The record itself, a few hundred bytes of addresses,
// labels, cores and kinds, comes from its owner, or by its hash from any member that has it. Load changes too
// fast for either and travels as news: about once a second a datagram from each member to
// one other.
//
// Package gossip/core, which is pure, decides what to announce, what to send to which member, what to fetch and
// what to accept. This package turns what happens into its events and carries
// its effects out: it signs and verifies, seals datagrams, moves records, makes Serf
// broadcast and exchange state, dials seeds.
//
// # Large clusters and slow nodes
//
// When a rack boots, every node is short of CPU time at once. Gossip must then get cheaper, or delay causes suspicion,
// suspicion causes handshakes, and handshakes cause more delay. Four rules prevent that.
//
// Membership needs no connection per member. A newcomer connects with one member, and gets the member list and all
// records from it. It then sends its own tag and record to each member as datagrams, and members do not repeat a tag that
// reached them in this way. A node that misses a record asks the peers with which it is connected anyway, before it dials
// any. See core/introduce.go and transport/introduce.go.
//
// Connections are for stealing. An idle node has about a dozen, and the host closes the surplus within seconds. It also
// limits the dials in flight, and backs off after one has timed out (host/dials.go).
//
// A slow node waits longer and does less. Package internal/lag turns late timers and late answers into a patience, which
// is zero on a healthy node. While it is not zero, the node waits that much longer for the answer to a probe, and neither
// asks others to probe nor dials the peer. If it lags badly, it ignores what others suspect (transport/patience.go).
// It also sends rounds of gossip less often, and gives up
// on UDP later. A killed peer sends no late answers, so a healthy node detects it in the usual time.
//
// Member lists are compared when a wave of joins is over, and not during it (core/reconcile.go).
//
// memberlist has its own protection for slow nodes, Lifeguard (Dadgar et al. 2018), but that is not enough here. It
// lengthens only the interval between probes, and only after a probe has failed and the suspicion is out. The half second
// after which memberlist sends indirect probes and dials the peer stays the same, and a dial that is cheap over plain TCP is
// a TLS handshake here. Every answered probe lowers the score again. Finally, Lifeguard shortens a suspicion to a sixth
// when two members confirm it, which is no evidence when all are slow, while the refutation waits in the same queue as
// the announcements of all newcomers.
//
// # Checks
//
// A member's name is its peer ID and its address follows from the name, so neither can be
// forged. A tag is verified before memberlist accepts the member as
// alive. That happens under memberlist's lock and some hundred times more often than tags change, so
// verified tags are cached per member and compared. A tag older than one already
// seen is refused even with a valid signature: it is a replay. A record counts only if
// its hash is in the tag, and its certificate is of this cluster and for that member.
//
// A member can still announce a false capacity for itself, and claim that another is suspect,
// dead or leaving; a live member refutes that within a second or two.
//
// # Parts of Serf that are not used
//
// User events and queries (the transport refuses them), snapshots (gossip/host keeps an
// address book), name conflicts (a name is a key), coalescing (it never forgets,
// serf#555), and periodic push/pull, which grows with the square of the cluster: members
// compare digests in the news instead, and exchange state when digests keep differing.
// A node also exchanges state with a stranger that keeps probing it, which is how a node that has restarted without its
// address book finds the cluster again. Together these rules give the invariant that the simulation checks
// (agreement_test.go): any two nodes that exchange packets end up with the same member list.
// A member that stays suspect is asked by push/pull, too: memberlist sends a refutation to some
// random members and answers each suspicion once, so a live member could stay suspect at
// members that the refutation does not reach.
//
// # What it costs
//
// "make gossip-sim" measures this code on a network in memory. Payload that a node sends and receives, in bytes a second,
// while nothing happens, and while the load of every node changes about every 10 s; and in all for one changed record:
//
//	nodes   idle: mean, busiest, model   changing: measured, model   one record: measured, model
//	    10       805      816      805              1112   1157                 5571    5800
//	    50       805      836      805              1187   1150                 5637    5800
//	   100       805      863      805              1188   1150                 7416    8200
//	   300       805      874      805              1189   1150                 7671    8200
//	 1,000                         805                     1356                         10600
//	10,000                         805                     1356                         13000
//
// The model multiplies the sizes of messages by how often they are sent. The simulation fails if an idle node is further
// than 5 % from the model, a changing one further than 15 %, or any idle node above 1,000 B/s. No cluster of the last two
// sizes was run; for "changing" they assume that every node sends all urgent news that it may.
//
// Gauges (SetGauge) are not in that table. While none changes they add 4 B/s, and each changed one costs every member up to a kilobyte
// (TestGaugesReachAllMembers in gossip/core).
//
// Seconds until every node sees a change, one run of each size (burst: all start within a second and know one of them;
// partition: each half takes the other for failed; restart: all stop at once and find each other by remembered peers):
//
//	nodes   burst   crash of half, seen by half, by all   leave   partition   healed   restart of all
//	   50     5.7                     8.2           8.4     2.1        26.4      9.5             12.2
//	  300    16.6                    12.7          13.0     2.6        77.4     34.3            122.0
//
// Of 50 nodes, 90 % have the news of one node's surplus after 5 ms (median and worst of 20 trials; latency below 3 ms).
// With 5 % of all packets lost, 50 nodes declare no live member failed in 30 virtual minutes, with each of 20 seeds.
//
// About half of an idle node's CPU time is spent in the kernel, mostly on threads of the Go runtime that sleep and wake; 17 %
// is under memberlist's timers (a probe a second, gossip five times a second), 7 % sends packets. Gossip twice a second
// costs a third less CPU time (0.29 % of a core, not 0.44 %), and news travel more slowly, so it stays at five.
//
// # Locks
//
// Cluster.mu guards the machine, and is held while its effects are started; none of them
// waits. Calls from the transport may take Cluster.mu, so no method of
// memberlist or Serf is called while it is held: they hold their own locks while they wait for
// EventCh. tags.mu is a leaf under memberlist's lock.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package gossip
