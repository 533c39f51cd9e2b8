// Package gossip is one node's view of the cluster: the members, their addresses, distances
// and loads, and which ones have just left or failed.
//
// # Sources
//
// Serf (over memberlist) keeps the list of members and detects failures. Each member has
// one small tag, which is broadcast when it changes: the position and the hash of its
// record, signed by the member. The record itself, a few hundred bytes of addresses,
// labels, cores and kinds, is fetched by its hash from any member that has it. Load changes too
// fast for either and travels as news: about once a second a datagram from each member to
// one other.
//
// Package gossip/core, which is pure, decides what to announce, what to send to which member, what to fetch and
// what to accept. This package turns what happens into its events and carries
// its effects out: it signs and verifies, seals datagrams, moves records, makes Serf
// broadcast and exchange state, dials seeds.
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
package gossip
