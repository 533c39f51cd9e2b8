// Package recorder keeps track of what a node runs and has run.
//
// A [Tally] wraps the node's executor and counts every piece of work as it starts and ends, whichever node is its home
// (tally.go, accounting.go). That is the only part on the path of a task.
//
// A [Recorder] has one goroutine, which no task waits for. It measures the gauge that the node announces (gauges.go),
// collects the jobs that had failures (failures.go), and stores both the history and the list of former members (roster.go)
// in the data directory. The pure packages history and gauge define the data, and package shelf writes the files.
package recorder
