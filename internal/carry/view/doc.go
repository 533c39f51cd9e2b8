// Package view runs a command so that it sees the files of another machine, the home node, with their paths, owners,
// permissions and times. The command's changes are collected separately, and the caller copies them back.
//
//	v, err := view.New(dir, home, owner, user)   // errors.ErrUnsupported if this machine has no views
//	res := v.Run(ctx, runner, command)           // the directory, program and environment are the home node's
//	// send res.Changes to the home node
//	res.Close()
//
// The package knows nothing of networks and jobs. Package files serves the home node's files, and the caller answers
// its requests. Commands run under package proc, with its supervisor, limits, leash and output handling.
//
// # How it works
//
// A helper process, the mount holder, has the home node's files mounted in its own namespaces (package holder). Each
// command gets its own root: an overlay of these files with an upper layer, in which the kernel stores the command's
// changes. From the local machine, a command sees /proc, /sys, /dev, the network, the files that configure host names,
// and the driver of an NVIDIA GPU (gpudriver_linux.go). The command enters the namespaces between fork and exec, and
// only then looks up its program (proc.Watch), because only inside them do symbolic links resolve as they do on the
// home node. Lookups of users and groups with nscd or systemd are relayed to the home node (namerelay_linux.go).
//
// WithLocalDirs adds further directories of the local machine (localdirs_linux.go). A command can move files out of
// them, so WithLastingLayer puts its upper layer into a directory that outlives the View.
//
// If a command needs a file that the home node does not provide, it is killed, and Result.Needs gives the reason. The
// mount namespace of a thread tells which command it belongs to.
//
// When the command has ended, its upper layer is scanned once (changes_linux.go). Contents that the home node already
// has are not sent back: every file that the overlay has copied up is compared with the original (sources_linux.go). A
// file counts as appended to if the command first opened it with O_APPEND, which package files can tell from the
// overlay's requests, and has neither looked at it nor used it in a way that may rewrite it (rewrites_linux.go). In an
// ordinary directory, a seccomp filter reports the opens (appends_linux.go). A large file is not fetched for an append
// (hollow_linux.go).
// The same requests reveal names that the command creates and removes again (creations_linux.go). The calls that claim a
// name, such as mkdir, are reported by the seccomp filter, and an Arbiter decides who is first (claims_linux.go). The
// Arbiter also takes the command's locks on the home node (holds_linux.go).
//
// After View.At, commands see the local machine instead, with one directory of the home node mounted into it. If the
// mount point does not exist, its deepest existing ancestor is replaced by a read-only tmpfs into which all of the
// ancestor's entries are bind-mounted, as bubblewrap does (holder/hostroot_linux.go). In /tmp, real empty directories
// are created instead, and they are not removed. A command that an overlay cannot support can also run in an ordinary
// local directory, if the caller fetches all files first (View.RunPlain).
//
// # Which user
//
// If this process runs as root, commands run with the user and group IDs of the home node's user, and all files have
// their true owners. Otherwise, and if the node chooses the user, a user namespace maps the local user to the ID of the
// home node's user. That namespace has no other user, so files of other users appear to belong to this user, with the
// permissions that the user has on the home node. Read-only system files retain their modes and belong to the overflow
// user. Changing the mode of another user's file fails, as it does on the home node (files/foreign_linux.go).
//
// Root in a container uses such a namespace, too, if it may not mount or if the container lacks one of the user's IDs
// (rights_linux.go). In an unprivileged container, its overlays have the limits of an ordinary user's in either case.
//
// # Invariants
//
//   - Nothing is mounted in the machine's own namespace. Mounts and processes end with the View, and with this process,
//     however it ends. This process therefore never opens a path in the view itself (holder/open_linux.go).
//   - A command sees neither the changes of other commands nor changes on the home node while it runs, except that
//     an Arbiter may show it a new directory, without the entries. With a Rechecker, and inside a lock, it is aborted
//     if it uses a file that has changed.
//   - Processes that a command leaves behind may go on working for half a minute, and are killed once they are idle. As
//     a result, the changes are complete, and no server keeps running with outdated files.
//
// # Limits
//
//   - If the node runs as an ordinary user, a command that renames one of the home node's directories has to run on the
//     home node, because the kernel refuses that in an unprivileged overlay. If the node runs as root, a command
//     that moves a directory with a path longer than 256 bytes has to restart (deepmoves_linux.go). So does a
//     command that writes into such a directory, because a later attempt to move it could not be observed.
//   - A signal handler that does not restart system calls can make a copy-up fail with EINTR. So can any call that the
//     seccomp filter reports, which sets Result.MayHaveBeenInterrupted.
//   - Rewriting or appending to a file also updates the time of its directory, which it would not do on the home node.
//   - Directories show their birth times only from Linux 6.6 on, and only until the command writes below them. Otherwise
//     "uv run" builds an unchanged project again.
//   - A change to a file with several hard links would not show under its other names, so the command has to run on the
//     home node.
//   - If the node runs as an ordinary user, renaming a new hard link onto the file that it was made from fails with
//     ESTALE. A command that fails on such a node after it has linked a file therefore runs on the home node.
//   - A rewrite after an append goes unnoticed if it uses neither the file's name nor ftruncate, and leaves the original
//     contents in place. That is the case if the command clears O_APPEND, or reopens the descriptor through /proc.
//   - Probe tries extended attributes only for this process's user. If root runs commands as another user in a
//     directory on tmpfs before Linux 6.6, their appends count as ordinary changes, and they cannot replace directories.
//   - Commands see the machine's real process IDs. A PID namespace was rejected because its first process cannot be
//     killed from within (kill -9 $$), and package proc would see none of the other processes.
//   - Pipes, sockets and devices are not transferred. Neither are owners, ACLs and extended attributes: a command that
//     sets them has to run on the home node. The seccomp filter reports the attempts that fail in a view
//     (attributecalls_linux.go), except for the removal of an ACL.
//
// This package exists for filch itself, and is not recommended for other programs.
package view
