// Package tree is what a node knows of the files of another machine, the home, and how that changes while commands use it. It is pure: a Tree returns
// questions for the home, and takes the answers.
//
// # Layers
//
// A command sees the home as an overlay. An overlay fails if the files under it change, and the kernel keeps each name that it was told. So there are layers:
//
//	base1  what the home had when no command ran. All commands share it, and what the kernel keeps of it
//	g2     what the home had otherwise when a later command began: changed files, devices that hide names, and the folders on the way to these
//
// When no command runs, the base follows the home, and the kernel is told which names are stale. If commands run all the time, a new base replaces
// one that differs too much.
//
// # Versions
//
// Each folder has versions, which share the folders in them that are the same. So two moments differ only where their pointers do, and a layer
// between them needs no list of changes. A folder is listed when a command looks into it. The list holds for all versions of the tree that have this
// folder: no command has seen another one. A folder that was deleted before the first look is empty.
//
// A folder that takes the path of another one, by its device and inode, is new, and all in it is unknown. The home need not report it.
//
// # Rejected
//
//   - A tree of names for each command: the kernel would look up some 600 names for a start of Python each time.
//   - Changes as lists of paths that are searched for what lies below a folder: each rename took a look at all known folders.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package tree
