// Package follower keeps the scheduler informed about the cluster. It turns the state of gossip into events for
// steal/core: which members exist, how far away they are, and which of them have work to give away.
//
// This package is internal and is not stable API.
package follower
