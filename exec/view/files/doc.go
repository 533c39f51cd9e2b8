// Package files shows the files of another machine, the home, as a file system that cannot be written (FUSE). Package tree decides what is in it.
//
//	caller   mounts /dev/fuse, and gives it to Serve
//	Begin    asks the home what has changed, and returns a Moment for one command
//	Layers   are folders of the mount. The caller makes an overlay of them, with a layer on top for what the command writes
//	Offer    gives the kernel contents that a command will read, so that it does not ask for them
//	Find     tells what a path was, to compare that layer with
//	End      after the command has ended and its overlay is unmounted
//
// # What a command sees
//
// It sees what the home had when it began. That holds for each folder that any command had looked into by then: others are as they were at the first
// look. The time of a folder is exact if it was looked into.
//
// Contents come at the first read, and large ones while they are read. If the file has changed at home by then, they cannot come any more. This and all else that a command waits for in
// vain goes to Needs, before the program gets an error: so a command is ended and runs elsewhere, and does not take a lost home for a missing file.
// To look at a pipe, a socket or a withheld file is no need, to open it is one.
//
// Times are those that the Home returns. If its clock differs from the node's, the Home has to convert them: make compares them with those of files
// that the command writes.
//
// Extended attributes, access control lists and capabilities of files are not shown. Locks hold on this node only.
//
// # The kernel
//
//   - It keeps names, attributes, lists and contents until it is told otherwise. A second command makes hardly any request.
//   - The overlay asks before it creates or copies up a file, which shows how a command opens that file (writes_linux.go).
//   - It opens pipes, sockets and devices without a request. So it may not keep their names, and each look-up sees in /proc/PID/syscall whether the thread opens them.
//     Programs for 32-bit processors have other numbers for their calls: with these an open is not seen, and waits.
//   - It reports only the first signal of a thread that waits. From then on the Server looks for SIGKILL. All other signals wait, as with a local disk.
//     It reports none while it reads ahead: so a file that began to come goes on to, though its reader was killed.
//   - If a process that an ended command left has a folder open, the kernel keeps the names in it, though it was told to forget the folder. It uses them again if a look-up
//     returns the same number. So a folder that takes the place of another one has a new number. Else deleted files come back: with READDIRPLUS also those that no program looked up.
//   - If a folder's list that it keeps is empty, it does not notice that the list was dropped. So each list has "." and "..".
//   - A mount lives on in copies of its namespace. So Close does not wait for the end of the mount.
//
// # Rejected
//
//   - Package fs of go-fuse: it has a tree of its own, in which a folder that was deleted and made again with the same inode number keeps its number.
//   - Holes for files that do not travel: programs read zeros.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package files
