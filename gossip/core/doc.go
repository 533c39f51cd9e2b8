// Package core is one node's part of the membership, as a pure state machine. It decides
// what to announce and when, which peers get news, which news count and for how long, how
// near a peer is, where to fetch a record, when to compare two
// views, and which peers to dial when none is left. Step takes an Event and returns
// Effects; time, randomness and verified signatures come from outside. The driver,
// package gossip, carries effects out. It needs one lock and one timer, for NextWake.
//
// # Sources
//
//	data                 source                         checked by
//	members              Serf: MemberSeen, MemberGone   failure detection; the driver has the key
//	a member's Tag       with the name, through Serf    the member's signature; positions only rise
//	a member's Record    its owner, or any peer by hash the hash and the position in the tag
//	a member's News      a datagram a second            the sequence number alone
//
// Tags are broadcast: they change rarely and have some hundred bytes. A record,
// ten times as large, is sent by its owner to each member (introduce.go), or else fetched from any other (fetch.go). Load
// changes all the time and is never broadcast: at each turn a node sends one
// random peer, half of the time one of its rack, its own load and the freshest
// surplus and starved entries that it has (news.go, belief.go).
//
// # Cost and speed of news
//
// A datagram has 10 bytes of header and 21 per entry, at most eight of them, and
// 28 for the seal. Turns come every second while anything changes and every three after
// ten seconds without a change. So a node sends and receives together, at any number of
// members, 67 B/s idle and 412 B/s when all kinds of entries abound (news.go;
// TestIdleCostIsTheModels, TestCostUnderChangesIsTheModels and
// TestCostAtTenThousand compare that with simulated clusters).
//
// While members use amounts that all share, such as those below a ceiling, turns come every second, and a datagram has up to
// eight lines of 38 bytes about these uses (uses.go).
//
// Whether a member is cordoned, and whether it is the home of jobs, all have to know, also of members whose entries are not passed on. Up to 24 marks
// of 11 bytes say so, while there are any (marks.go).
//
// Each member has a gauge, up to 255 bytes that all others get (gauges.go). It is passed on only when it has changed, ln N + 2 times by each node,
// in a second datagram if need be. So a node sends at most twice 512 bytes at each turn, and an answer to a member that lacks gauges every 2 s.
//
// With one datagram a second, news would take eight seconds to reach 50 nodes. So
// the first surplus after a quiet time goes to four peers at once, and each node
// that receives it for the first time does the same. That is a broadcast. So it is
// limited to receivers with less than two nodes with surplus in their news, which is all that a thief
// needs, and by a bucket: UrgentEvery bounds the long run whatever the load
// does and whatever members forge.
//
// News is a hint. Where every node's load changes every five seconds, the
// freshest two of a node's candidates are some three seconds old at 50 to 300
// nodes, and a quarter to two fifths of them no longer have surplus; exact load
// travels in steal messages. News never decides which members are alive.
//
// # What is refused
//
//   - A tag before one that was seen, by (incarnation, sequence): a replay. The tags
//     of gone members are kept for that (MaxGone). A node that sees a newer tag of itself than
//     its own has lost its incarnation (a restored backup) and raises it.
//   - A second tag for one position: two nodes run with one identity.
//   - A record with another hash, owner or position than the tag.
//   - A datagram from a sender that is no present member, or with a number that is not above that
//     sender's last one. The driver seals datagrams with the receiver's ID as associated data,
//     so a captured one cannot be sent to other members either.
//   - An entry that is not newer than the stored one, of another incarnation than
//     the tag's, older than MaxAge, or about an ID that is no member.
//
// A member with the cluster's key can send false news about any member.
// The victim receives it and continues above the forged number; a member that receives nothing from
// the victim drops the false entry after MaxAge. A datagram forged in a
// member's name can make one receiver refuse the member's own ones as replays until its
// next incarnation; entries about it still arrive through others.
//
// # Invariants
//
//   - Memory: one peer per member, at most MaxMembers; beliefs, wants and levels are
//     parts of a peer; MaxSeeds; MaxCached. No message makes a peer, only Serf does.
//   - The digest is that of the present members with their tags, whatever the
//     order of events. Suspicion does not change it.
//   - At most one fetch and one sync are in progress, and both end without an answer.
//   - After a Step, NextWake lies in the future: no event makes the machine spin.
//   - Equal seeds and events give equal effects; no map is ranged over where its
//     order could show.
//
// TestInvariantsHoldWhateverHappens checks these after every step of random lives,
// TestStepsFollowFromTheSeed the last.
//
// # Rejected
//
//   - Load in Serf's tags: 100 nodes that set theirs every five seconds blocked each
//     other. User events: one a second for the whole cluster costs more than all this.
//   - Peer IDs in entries: 38 bytes where 8 do (member.go).
//   - Signed entries: 64 bytes each, and a member could still send false news about itself.
//   - Only the turns, or a shorter interval, instead of urgent news: two seconds at
//     50 nodes need five datagrams a second, idle or not.
//   - Stirring at every change in received news: in a large cluster the first news of some member
//     is always arriving, and it would never become quiet.
//   - memberlist's periodic push/pull: its cost per node grows with the members.
//     Digests travel in the news (reconcile.go), and only a lasting difference starts an exchange.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package core
