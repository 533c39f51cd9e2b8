// Package recorder keeps track of the tasks that a node is running and has run.
//
// A [Tally] wraps the node's executor and counts every piece (a range of a job's tasks) as it starts and ends,
// whichever node is its home (tally.go, accounting.go). That is the only part on the path of a task.
//
// A [Recorder] has one goroutine, which no task waits for. It measures the gauge, a summary of the node's load that
// gossip announces (gauges.go). It also collects the jobs that had failures (failures.go), and stores the history,
// the list of former members (roster.go) and the node's crashes (crashes.go) in the data directory. The pure packages
// history and gauge define the data, and package shelf writes the files.
//
// This package is internal and is not stable API.
package recorder
