// Command filch runs many commands at once, on one machine or on several.
//
// This package assembles the command line (root.go) and holds the verbs that only start a node or query one, each in a
// file of its own. Larger features are in the packages under internal: run has "filch run", "exec" and "submit", hosts
// adds and removes machines, and top is the live view. They share the packages cli and render.
package main

import (
	"os"

	"github.com/filchsched/filch/exec/proc"
	_ "github.com/filchsched/filch/exec/wasm" // WebAssembly programs run as commands
)

func main() {
	code := runCommandLine(os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
	proc.EndEarly()
	os.Exit(code)
}
