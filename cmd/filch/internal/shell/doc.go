// Package shell chooses the shell that runs the user's commands, and turns a command line into a process that behaves
// as that shell would, on this machine or on another node. Where it is safe, the program is started directly, bypassing
// the shell.
//
// This package is internal to the filch command and is not stable API.
package shell
