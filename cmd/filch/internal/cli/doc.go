// Package cli holds the code that several verbs of filch share: the flags that select a node and an output format,
// shell completion, messages about invalid flags, exit codes, signal handling, and a few queries to the local node.
//
// Code that only one package needs belongs in that package.
//
// This package is internal to the filch command and is not stable API.
package cli
