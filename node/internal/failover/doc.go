// Package failover lets a job outlive its home node.
//
// Other members keep replicas of the job's records (package copies). The home node runs the job only while a majority of
// the replicas can be reached. If the home node does not come back, any node can take the job over: it ends the old log,
// makes a new job of its records, and proposes that job as the successor (takeover.go). Package quorum decides which
// proposal wins.
package failover
