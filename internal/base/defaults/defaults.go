// Package defaults holds the constants that two packages need, such as a help text and the code that it describes, so that
// the two cannot disagree. A constant belongs here only if neither package can import the other.
//
// This package is pure and imports only the standard library, so that every layer can use it.
package defaults

import "time"

const (
	// CrashLimit is how often a started task may be lost with its node before it fails. HyperQueue has the same default.
	CrashLimit = 5
	// LendCheckInterval is the time from one answer of --lend-while to its next start.
	LendCheckInterval = 2 * time.Second
	// LendHandBackDelay is how long commands stay frozen before they go back to their home nodes. A short interruption
	// loses no work, and a long one delays a job only briefly.
	LendHandBackDelay = 30 * time.Second
	// GrowAfter is how long tasks wait for cores before a node runs its --grow command, and GrowMax limits the machines.
	GrowAfter, GrowMax = 30 * time.Second, 4
	// MaxOutputBytes caps the default limit on a node's stored output, which is a tenth of the disk.
	MaxOutputBytes = 10 << 30
	// UsageDays is the period that "filch usage" covers.
	UsageDays = 30
	// MaxJobWait is the longest that one request waits for a job.
	MaxJobWait = 25 * time.Second
)

// These limits of a node's job table are also checked by the control API, before it decodes a request.
const (
	MaxJobTasks  = 1 << 20 // tasks of one job
	MaxNodeTasks = 1 << 22 // tasks of all jobs that a node remembers, at about 80 bytes each
	MaxNodeJobs  = 4096    // unfinished jobs
)
