// Package tree caches what a node knows about the files of another machine, the home node, and tracks how they change
// while commands use them. It is pure: a Tree returns questions for the home node, and the caller supplies the answers.
//
// # Layers
//
// A command sees the home node's files through an overlay. An overlay misbehaves if its lower layers change, and the
// kernel caches every name that it has looked up. The files are therefore served in layers that do not change while
// they are in use:
//
//	base1  the files as of a time when no command ran; all commands share it, along with the kernel's cache of it
//	g2     a delta: the files that differed when a later command started, whiteouts, and their parent directories
//
// While no command is running, the base is updated to match the home node, and the kernel is told which names are
// stale. If commands run without a pause, a new base replaces the old one once that differs too much.
//
// # Versions
//
// Each directory has versions, which share their unchanged subdirectories. Two moments (snapshots) thus differ only
// where their pointers do, and a delta layer needs no list of changes. A directory is listed when a command first
// accesses it. That listing is valid for all versions of the tree that share the directory, because no command has seen
// a different one. It can be newer than the other listings of a version, which TakeLateAnswers tells the caller. A
// directory that was deleted before its first access is empty.
//
// A directory with a different device or inode than its predecessor at the same path is new, and its contents are
// unknown. The home node need not report them.
//
// # Rejected
//
//   - A separate tree of names for each command. The kernel would look up some 600 names for every start of Python.
//   - Storing changes as lists of paths and searching them by prefix. Each rename then had to examine all known
//     directories.
//
// This package exists for filch itself, and is not recommended for other programs.
package tree
