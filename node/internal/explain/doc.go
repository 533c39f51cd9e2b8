// Package explain finds out where a task is and what has happened to it.
//
// The home node of the task gives its own account, and asks each node that has held the task for another one. Package story
// puts the accounts into words. A node that is asked about another node's task passes the question to that task's home node.
package explain
