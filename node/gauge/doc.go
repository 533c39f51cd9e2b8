// Package gauge is what a node announces of its machine for views of the cluster: load, CPU, memory, disk, holders of devices, speed, and its
// jobs. Gossip carries a Reading to all members as a few dozen bytes, so a viewer asks none of them. The package is pure: the node measures, and
// brings the time.
//
// # Cost
//
// Each reading costs every member some hundred bytes. So a node announces one only when it differs notably from the last, and the larger the
// cluster, the less often (Due). A reader takes the last one for the present.
//
// # Speed
//
// Tasks of one job are alike, and nothing else is known to be. A node announces how long those of its latest jobs took there, and a reader
// compares members that ran the same job (Speeds).
//
// # Rejected
//
//   - The speeds of steal/cost: only the home of a job has them, and they begin with a guess from the clock rate.
//   - A history of the load at each reader: a new member would have none.
package gauge
