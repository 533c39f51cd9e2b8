// Package history remembers what a node runs and ran, for views of the cluster. It is pure: the node holds the lock, brings the time, and stores
// what has changed.
//
//	Log       the last minutes, core by core; in memory only
//	Day       a day, by job
//	Accounts  two months of core-seconds and GPU-seconds, by tenant and user
//
// # Bounds
//
// A Day has at most 1,536 spans and 256 jobs for each of 25 hours, about 4 MiB. When an hour is full, its shortest attempts are summed up by job
// and outcome, so counts and core-seconds stay exact. Accounts have 257 rows for each of 62 days.
//
// A Log has room for Capacity attempts and their jobs, together at most 232 KiB. So that fast tasks do not push the last two minutes out, attempts on one
// core that are too short to be seen are summed up: how short that is follows from the number of cores. Failures are never summed up with successes.
//
// # Cores
//
// An attempt gets the lowest free rows of the picture, one beside the other if there is such a gap. A row stands for a core, but not for a certain CPU: the
// kernel moves commands as it likes.
package history
