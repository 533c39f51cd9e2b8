// Package run implements the commands that start work: "filch run", "filch exec" and "filch submit", together with
// "filch decide" and "filch fetch", which share their flags and their files.
//
// A run passes through three stages, and each stage knows only the one before it.
//
//  1. runOptions (runflags.go) hold the user's wishes as plain values. "filch run" fills them from its flags, which the
//     files with "flags" in their names register. "filch exec --carry" fills them directly (exec.go).
//  2. A runPlan (plan.go) holds the parsed and checked values, so that mistakes are reported before any command starts.
//  3. An execution (execution.go) reads the inputs as rows (inputs.go), runs one command for each row, and prints and
//     records the results (task.go).
//
// The execution does not decide when a command starts. Its client (client.go) gives the rows to a home, which is the
// local node or a scheduler in this process, and starts a command when the home has a core for it. Each connection to a
// home is a post (homesession.go). If other nodes may run commands, a spread (spread.go) describes the commands to them
// and takes in their outcomes (outcomes.go) and files (carried.go, conflicts.go).
//
// "filch submit" (submit.go, submitfile.go) reads inputs in the same way, but hands the commands to the node and returns.
//
// This package is internal to the filch command and is not stable API.
package run
