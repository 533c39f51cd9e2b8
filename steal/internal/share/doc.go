// Package share measures how well a home node's jobs and tenants are served in the whole cluster. A home node knows how many
// cores its jobs hold anywhere, and that number divided by their weight is their service. Package core orders its grants
// by these figures.
//
// A home node weighs as much as its heaviest job, but never more than a job of nice 0. A tenant that the nodes declare
// has its weight once, however many home nodes have its jobs (accounts.go). Only the top level of tenants and only
// cores are shared in this way; each machine divides its other resources by the same weights. No grant depends on the
// estimate of a fair share that users see (divide.go).
//
// Counting only leases as service was rejected. Short tasks are prefetched and mostly wait, so their jobs got almost no
// cores. Some history helps even for long tasks: without it, the job with the longest tasks keeps every chance gain.
package share
