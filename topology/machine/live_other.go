//go:build !linux

package machine

// readLive returns nothing: there are no files to read outside Linux. Read falls back to the
// processor's own description.
func readLive() (*Topology, error) { return nil, nil }

// WorkersNow returns 0, because this system does not report changes in the number of usable CPUs.
func WorkersNow() int { return 0 }
