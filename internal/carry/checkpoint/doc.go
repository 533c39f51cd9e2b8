// Package checkpoint lets some files and directories of a carried command outlive the attempt that wrote them.
//
// # Design
//
// A checkpoint passes through three places:
//
//  1. On the peer, a [Watcher] notices each complete [Version] that the command saves, and holds on to its files. A version
//     has only what the attempt has changed.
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
// They cannot be used if they refer to a version that has been replaced: if the attempt has appended to a checkpoint file without
// reading it, or has kept the version that it started from under another name.
//
// # Complete versions
//
// A Watcher lists the checkpoint many times a second (listing.go), and a judge decides from the differences whether the command
// is in the middle of a save (judge.go). Renames and appends count at once. Anything else counts when no file is being
// rewritten, and the save either has written the same names as the previous one, or is followed by a pause. Killing a process
// closes its files, so once a command is being stopped, only the way in which it ends can show that it has finished a save.
//
// A second listing shows that nothing but the length of logs has changed while a version was taken, so the command need not be
// paused.
//
// # Limits
//
//   - If a program starts slowly and then saves often, its saves may not count for about a minute, or until it deletes an old
//     save, because the judge has not yet learned the time between two saves.
//   - A file that has not changed is not sent again, but a file that has grown is sent whole.
//   - Only a node that runs as root can rename a directory of an earlier attempt.
//   - With replicas, each interruption adds one copy of the checkpoint to the snapshot until the results have been fetched.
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
