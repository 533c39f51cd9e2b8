// Package shell chooses the shell that runs the user's commands, and turns a command line into a process that does what
// that shell would do, on this machine or on another one. Where it is safe, the program is started without the shell.
//
// This package is internal to the filch command and is not stable API.
package shell
