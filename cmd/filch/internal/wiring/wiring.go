//lint:file-ignore SA1019 These names are deprecated for other programs, but not for the filch command.

// Package wiring gives the filch command the names of package node that no other program should use. Do not add to
// them: new wiring belongs in a package that is not stable API.
//
// This package is internal and is not stable API.
package wiring

import (
	"context"
	"net"

	"github.com/filchsched/filch/node"
)

// Settings holds a node's settings by name.
type Settings = node.Settings

// Package node documents these limits.
const MaxJobs, MaxTasks = node.MaxJobs, node.MaxTasks

// Package node documents these functions and this error.
var (
	ChangeOver          = node.ChangeOver
	Ending              = (*node.Node).Ending
	EnvironmentSettings = node.EnvironmentSettings
	ErrCopied           = node.ErrCopied
	PrivateListen       = node.PrivateListen
	FileSettings        = node.FileSettings
	InvitedTo           = node.InvitedTo
)

// Session returns the function with which n serves the session of a run.
func Session(n *node.Node) func(context.Context, net.Conn) error { return n.Session }

// Files returns the function with which n connects a run to the peers that ask for its files.
func Files(n *node.Node) func(context.Context, net.Conn) error { return n.Files }
