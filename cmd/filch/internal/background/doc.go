// Package background starts this machine's node as a process that outlives the command, for "filch add" and "filch up
// --detach".
//
// A node that "filch add" started has no service manager, so it is gone after a reboot. [StartAndRemember] therefore
// leaves a record with the node's settings in the data directory, and [Restart] uses it when a later command finds no
// node. [Forget] deletes the record when the user ends the node with "filch leave", or takes charge of it with "filch
// up".
//
// Every start holds a lock in the data directory until the node is usable. Of several commands that find no node, one
// starts it and the others wait. A command that finds a node calls [Await], because a node answers on its socket before
// it has met its peers.
//
// Installing a systemd unit for the user was rejected: many laptops have no systemd, and a node that starts at every
// login uses the network on days when the user does not need it.
//
// This package is internal to the filch command and is not stable API.
package background
