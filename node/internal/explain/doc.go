// Package explain finds out where a task is and what has happened to it, for filch explain.
//
// An account is one node's record of the events of a task. The task's home node gives its own account, and collects one
// from each node that has held the task. Package story puts the accounts into words. A node that is asked about another
// node's task forwards the question to that task's home node.
//
// This package is internal and is not stable API.
package explain
