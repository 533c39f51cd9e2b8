// Package checkpoint lets one file or directory of a carried command outlive the attempt that wrote it.
//
// # Design
//
// A checkpoint passes through three places:
//
//  1. On the peer, a [Watcher] notices each complete [Version] that the command saves, and holds its files open.
//  2. An [Outbox] sends the latest version home at intervals, and once more after the command has been stopped. That last
//     transfer runs in the background, so the command's resources are free at once.
//  3. At home, an [Inbox] stores the version beside the job's files, in place of the previous one. It installs the version
//     among these files only between two attempts: when the sender has been stopped, or when the next attempt begins.
//
// The job's files therefore never change under a running attempt. The next attempt reads the checkpoint like any other
// file, on any node, and the attempt that finishes returns it with its other results. The rules for conflicts need no
// exception, and a stored version is simply dropped when its task has an outcome.
//
// # Order of attempts
//
// Every attempt announces itself before it starts. The Inbox then waits for the last version of the previous attempt,
// unless that attempt stays silent, and accepts no version of an earlier attempt from then on. It stores the current
// attempt on disk, because commands survive a restart of their home node.
//
// With --idempotent or --cut-off keep, an earlier attempt may still be running. It saves nothing more, but it may finish
// first. Its results are then rebased onto the installed version, and no attempt begins while they are being committed.
//
// # Complete versions
//
// A file or directory is complete if the command has renamed it into place from the same directory, and has not changed
// it since. A single file is also complete if it was seen closed before anything tried to kill the command. Killing a
// process closes its files, so a file that is found closed afterwards proves nothing.
//
// # Rejected alternatives
//
//   - Writing each version into the job's files as it arrives: the command's own results would conflict with it, and a
//     snapshot with replicas would have to keep every version.
//   - Bringing home all files of a stopped command: any of them may be half written.
//   - Stopping the command for a moment to copy its files: that does not make them complete.
//
// This package is internal and is not stable API.
package checkpoint
