// Package speed estimates how fast a program runs on each node, relative to the other nodes. The scheduler (steal/core)
// uses it to decide which node should get the last tasks of a job, and node/internal/gauge uses it for the speeds that users see.
// The package is pure; the current time is passed as an argument.
//
// # Evidence
//
// Only tasks of one job are known to be comparable, and even they differ in size. A Job therefore compares each task
// with the tasks of neighbouring indices that ran on a reference node, which is the node that finishes most tasks. Inputs
// that are sorted by size then do no harm. The scatter among neighbouring tasks shows how much of a difference chance
// can explain. If the sizes of the tasks' input files reduce that scatter, tasks are compared by their time per byte.
//
// An Estimate moves only a little for evidence that chance can explain, and adopts any other evidence at once. It thus
// follows a machine that is throttled within two tasks. A single odd task never overturns a measured speed, because the
// task may just be large. It does decide about a node that was never measured, but only for a quarter of an hour, for one
// program, and until a job shows that tasks of that size exist.
//
// The benchmark behind an announced speed misses whatever else slows a machine down. Several tasks that make a new node
// seem slow therefore count even if chance might explain them, by the probability that the benchmark has overrated it.
//
// In a short job, all tasks of one node may precede all tasks of another. Sizes and speeds cannot be told apart then, so
// an unexpected result is remembered like that of a single task, and not at all if the tasks visibly differ in size.
//
// # Memory
//
// A job starts from the Table, which has the speeds that earlier jobs of the same program showed. For a new program it
// has the node's average over other programs, and for a new node the speed that the node has announced. Records expire
// after a week, so that a node which seemed slow is eventually tried again.
//
// # Where the scheduler gets no evidence
//
// The first carried commands of a program on a node wait for files, so they do not count. A node that seems slow is
// measured again in every long job, and about once a minute it gets a task that may run twice, which costs the job
// nothing. When tasks keep arriving, as in a build, a slow node joins in once it has been idle for ten times as long as
// it could delay the end. A slower peer gets a spawned call only while many are queued. From 64 nodes on, most tasks
// reach a node through other nodes, each of which compares the thief only with itself.
//
// A job of one task and a call that spawns calls teach nothing. If a home node is slower than its benchmark says and runs
// all tasks of a job itself, nothing shows that it is slow.
//
// # Rejected alternatives
//
//   - Comparing the mean run time of each node. A slow node's tasks are older than a fast node's latest tasks, so any
//     trend in the sizes of tasks looks like a difference in speed.
//   - The model of steal/cost. It predicts the run time of a call from the size of its argument, and treats all calls of
//     a function as comparable. Many commands have no such size, and the program of most commands is a shell.
//   - CPU time instead of run time. It hides CPU quotas and slow disks, which delay a job just as much.
//
// This package exists for filch itself, and is not recommended for other programs.
package speed
