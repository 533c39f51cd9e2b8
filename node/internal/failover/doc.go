// Package failover lets a job outlive its home node.
//
// Other members, called keepers, store replicas of the job's log (package copies). The home node runs the job only
// while it can reach a majority of the replicas. If the home node does not come back, any node can take the job over:
// it ends the old log, creates a new job from the log's records, and proposes that job as the successor (takeover.go).
// Package quorum decides which proposal wins.
//
// This package is internal and is not stable API.
package failover
