// Package thief decides whom this node asks for work. chooseVictim in victim.go is the whole choice, and [Thief.Search] in
// thief.go is the loop around it. The [Node] decides how many tasks an offer asks for, and sends it.
//
// A node with room asks one victim at a time. A peer that has invited it comes first. Otherwise it picks two random peers
// from the nearest level that it believes to have surplus work, and asks the better one. After a failed try, it ignores the
// few tasks that other thieves have prefetched, provided that some peer has a lot of work. Its beliefs come from gossip,
// grants, refusals and invitations (candidates.go).
//
// After three failed tries, the thief stops asking and leaves a standing offer at a few fixed peers at each distance, its
// lifelines (lifelines.go; Saraswat et al., PPoPP 2011). The first grant consumes the offer. In a recursion, work appears
// and disappears faster than gossip spreads, so a thief that has recently seen a child turns to its lifelines at once.
//
// In a large cluster, a thief asks a member that is nearer than the source of the work, and that member asks on behalf
// of all thieves that wait for it (relay.go). A home node with a million tasks is thus dialled by dozens of nodes
// instead of thousands.
//
// If several home nodes compete, the thief first makes a conditional offer to the one that seems furthest behind
// (rivals.go). An overloaded node asks less often (lag.go).
//
// # Rejected alternatives
//
//   - Relying on redirects (NoWork.Ask) to relieve a home node that every thief asks. The redirect comes after the
//     connection that it should have saved, and all thieves then ask the peer that it names.
//   - Asking for more tasks than the waiting peers want, on the grounds that they will ask again. The demand of two
//     nodes that ask each other would grow without limit.
//   - Announcing service in load news. It would arrive seconds late, and send all thieves to the same home node.
//   - Letting thieves choose by their own, possibly stale, information, without a condition in the offer. Traffic
//     across racks tripled.
package thief
